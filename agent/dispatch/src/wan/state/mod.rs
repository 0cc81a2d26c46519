//! What an agent knows about other datacenters: their servers, which of them respond, and how replication goes.
//!
//! Gossip only says where the servers are. Whether one responds is found by probes on the connection that requests use
//! (`wan::probes`), which notice a frozen server within seconds.

mod sent_rows;

use lictor_api::http::wan::{ReplicationStatus, SecondaryStatus, WanStatus};
use lictor_api::http::wire::rfc3339;
use lictor_api::rpc::Failed;
use lictor_api::rpc::wan::WanError;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_config::WanConfig;
use lictor_core::server::tags::ServerTags;
use lictor_core::view::WanView;
use sent_rows::SentRows;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// How long a server may send nothing, although it is probed, before its requests are given up.
pub const SILENCE_MAX: Duration = Duration::from_millis(3500);

/// The known datacenters, and the reachability of their servers.
#[derive(Debug, Default)]
pub struct Federation {
    translates: AtomicBool,
    joins: AtomicBool,
    names_primary: AtomicBool,
    has_lost_peers: AtomicBool,
    /// Whether another datacenter is known. Every request reads it.
    has_others: AtomicBool,
    state: Mutex<State>,
    replication: Mutex<ReplicationStatus>,
    pub(crate) sent: SentRows,
}

#[derive(Debug, Default)]
struct State {
    view: Arc<WanView>,
    /// The servers of other datacenters, by the address of their server port.
    servers: BTreeMap<SocketAddr, Server>,
    secondaries: Vec<SecondaryStatus>,
}

#[derive(Debug)]
struct Server {
    datacenter: String,
    /// The time from which the server counts as silent, unless it sends something before.
    silent_at: Instant,
    contact: Option<Contact>,
    /// Why the last probe failed.
    failure: Option<Failed>,
}

/// The last response to a probe.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contact {
    pub(crate) unix_ms: u64,
    pub(crate) round_trip: Duration,
    pub(crate) leads: bool,
}

impl State {
    fn of<'a>(&'a self, datacenter: &'a str) -> impl Iterator<Item = (&'a SocketAddr, &'a Server)> {
        self.servers.iter().filter(move |(_, server)| server.datacenter == datacenter)
    }

    fn knows(&self, datacenter: &str) -> bool {
        self.of(datacenter).next().is_some() || self.view.unlisted.contains(datacenter)
    }

    /// The median round-trip time to the servers of a datacenter.
    fn round_trip(&self, datacenter: &str) -> Option<Duration> {
        let mut all: Vec<_> = self.of(datacenter).filter_map(|(_, server)| Some(server.contact?.round_trip)).collect();
        all.sort_unstable();
        all.get(all.len() / 2).copied()
    }

    fn unreachable(&self, datacenter: &str) -> WanError {
        let last = self.of(datacenter).filter_map(|(_, server)| Some(server.contact?.unix_ms)).max();
        let mut cause = match last {
            Some(unix_ms) => format!("the last contact was at {}", rfc3339(unix_ms)),
            None => "none of its servers has responded yet".to_owned(),
        };
        let refusal = self.of(datacenter).find_map(|(_, server)| match &server.failure {
            Some(Failed::Refused(reason)) => Some(reason),
            _ => None,
        });
        cause.extend(refusal.map(|reason| format!("; {reason}")));
        WanError::Unreachable { datacenter: datacenter.to_owned(), cause }
    }
}

impl Federation {
    pub fn configure(&self, config: &WanConfig) {
        self.translates.store(config.translate, Ordering::Relaxed);
        self.names_primary.store(config.names_primary, Ordering::Relaxed);
        self.joins.store(!config.join.is_empty(), Ordering::Relaxed);
    }

    /// `translate_wan_addrs`
    pub(crate) fn translates(&self) -> bool {
        self.translates.load(Ordering::Relaxed)
    }

    /// Whether this server is configured to join other datacenters.
    pub(crate) fn joins(&self) -> bool {
        self.joins.load(Ordering::Relaxed)
    }

    /// Notes that the WAN peers saved by the last run cannot be read.
    pub fn lose_peers(&self) {
        self.has_lost_peers.store(true, Ordering::Relaxed);
    }

    /// Whether other datacenters may exist although none is known, because the saved peers were lost.
    pub(crate) fn has_lost_peers(&self) -> bool {
        self.has_lost_peers.load(Ordering::Relaxed) && !self.has_others()
    }

    /// Whether this server knows another datacenter.
    pub(crate) fn has_others(&self) -> bool {
        self.has_others.load(Ordering::Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    pub(crate) fn replication(&self) -> MutexGuard<'_, ReplicationStatus> {
        lock(&self.replication)
    }

    /// Takes a new view of the pool. Returns whether the servers of other datacenters have changed.
    pub fn publish(&self, view: Arc<WanView>, own_datacenter: &str, now: Instant) -> bool {
        let mut members: Vec<_> = view.remote_servers(own_datacenter).collect();
        // Live members sort last, so that they win an address that a failed member also had.
        members.sort_by_key(|member| member.is_live());
        let listed: BTreeMap<_, _> =
            (members.into_iter().filter_map(ServerTags::of)).map(|tags| (tags.rpc, tags.datacenter)).collect();
        let mut state = self.state();
        self.has_others.store(!listed.is_empty() || !view.unlisted.is_empty(), Ordering::Relaxed);
        state.view = view;
        if listed.iter().eq(state.servers.iter().map(|(address, server)| (address, &server.datacenter))) {
            return false;
        }
        self.has_lost_peers.store(false, Ordering::Relaxed);
        state.servers.retain(|address, server| listed.get(address) == Some(&server.datacenter));
        for (address, datacenter) in listed {
            let new = || Server { datacenter, silent_at: now + SILENCE_MAX, contact: None, failure: None };
            state.servers.entry(address).or_insert_with(new);
        }
        true
    }

    /// The server ports of all other datacenters.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.state().servers.keys().copied().collect()
    }

    pub fn datacenter_at(&self, address: SocketAddr) -> Option<String> {
        self.state().servers.get(&address).map(|server| server.datacenter.clone())
    }

    /// Whether all live servers of a datacenter can read the rows of this feature level. While none is known to live, as
    /// after a partition, the others decide.
    pub(crate) fn supports(&self, datacenter: &str, level: u32) -> bool {
        let view = Arc::clone(&self.state().view);
        let servers = view.members.iter().filter_map(|member| Some((!member.is_live(), ServerTags::of(member)?)));
        let levels = servers
            .filter(|(_, server)| server.datacenter == datacenter)
            .map(|(is_down, server)| (is_down, server.level));
        levels.min().is_some_and(|(_, lowest)| lowest >= level)
    }

    pub(crate) fn knows(&self, datacenter: &str) -> bool {
        self.has_others() && self.state().knows(datacenter)
    }

    pub(crate) fn probed(&self, address: SocketAddr, result: Result<Contact, Failed>, now: Instant) {
        let mut state = self.state();
        let Some(server) = state.servers.get_mut(&address) else { return };
        server.failure = result.as_ref().err().cloned();
        if let Ok(mut contact) = result {
            // A new connection or a busy moment says nothing about the distance, so the estimate rises slowly.
            if let Some(last) = server.contact {
                contact.round_trip = contact.round_trip.min(last.round_trip + last.round_trip / 8);
            }
            server.contact = Some(contact);
            server.silent_at = now + SILENCE_MAX;
        }
    }

    /// Notes that part of a response has arrived, so the server is alive even if a probe is queued behind it.
    pub fn received_from(&self, address: SocketAddr, now: Instant) {
        if let Some(server) = self.state().servers.get_mut(&address) {
            server.silent_at = now + SILENCE_MAX;
        }
    }

    /// When a server counts as silent, unless it sends something before.
    pub(crate) fn silent_at(&self, address: SocketAddr) -> Instant {
        self.state().servers.get(&address).map(|server| server.silent_at).unwrap_or_default()
    }

    /// The servers of a datacenter that respond, its leader first.
    ///
    /// # Errors
    /// [`WanError::Unknown`] or [`WanError::Unreachable`].
    pub fn servers(&self, datacenter: &str, now: Instant) -> Result<Vec<SocketAddr>, WanError> {
        let state = self.state();
        if !state.knows(datacenter) {
            return Err(WanError::Unknown);
        }
        let mut responding: Vec<_> = state.of(datacenter).filter(|(_, server)| now < server.silent_at).collect();
        responding
            .sort_by_key(|(_, server)| (server.failure.is_some(), !server.contact.is_some_and(|last| last.leads)));
        if responding.is_empty() {
            return Err(state.unreachable(datacenter));
        }
        Ok(responding.into_iter().map(|(address, _)| *address).collect())
    }

    /// The error for a datacenter of which no server has taken a request.
    pub fn unreachable(&self, datacenter: &str) -> WanError {
        self.state().unreachable(datacenter)
    }

    /// The other datacenters, the nearest first. Those that have never responded come last.
    pub(crate) fn by_distance(&self) -> Vec<String> {
        let state = self.state();
        let names: BTreeSet<_> =
            state.servers.values().map(|server| &server.datacenter).chain(&state.view.unlisted).cloned().collect();
        let mut names = Vec::from_iter(names);
        names.sort_by_cached_key(|name| state.round_trip(name).unwrap_or(Duration::MAX));
        names
    }

    pub(crate) fn set_secondaries(&self, secondaries: Vec<SecondaryStatus>) {
        self.state().secondaries = secondaries;
    }

    pub fn status(&self, now: Instant) -> WanStatus {
        let with_error = |name: String| {
            let error = self.servers(&name, now).err().map(|error| error.to_string());
            (name, error)
        };
        let datacenters = self.by_distance().into_iter().map(with_error).collect();
        let view = Arc::clone(&self.state().view);
        let leads = |server: &Server| now < server.silent_at && server.contact.is_some_and(|last| last.leads);
        let mut ambiguous = self.by_distance();
        ambiguous.retain(|name| self.state().of(name).filter(|(_, server)| leads(server)).count() > 1);
        let secondaries = self.state().secondaries.clone();
        let names_primary = self.names_primary.load(Ordering::Relaxed);
        WanStatus { ambiguous, view, datacenters, secondaries, names_primary, replication: self.replication().clone() }
    }
}
