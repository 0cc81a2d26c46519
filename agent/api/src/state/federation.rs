//! What an agent knows about other datacenters: their servers, which of them respond, and how replication goes.
//!
//! Gossip only says where the servers are. Whether one responds is found by probes on the connection that requests use
//! (`tasks::wan`), which notice a frozen server within seconds.

use super::sent_rows::SentRows;
use crate::http::wan::{ReplicationStatus, WanStatus};
use crate::http::wire::rfc3339;
use crate::rpc::Failed;
use crate::rpc::wan::WanError;
use lictor_base::time::Instant;
use lictor_config::WanConfig;
use lictor_core::server::tags::ServerTags;
use lictor_core::view::WanView;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// How long a server may leave probes unanswered before its requests are given up.
pub const SILENCE_MAX: Duration = Duration::from_millis(3500);

/// See the module documentation.
#[derive(Debug, Default)]
pub struct Federation {
    translates: AtomicBool,
    joins: AtomicBool,
    /// Whether there are any `servers`. Every request reads it.
    has_others: AtomicBool,
    state: Mutex<State>,
    replication: Mutex<ReplicationStatus>,
    pub(crate) sent: SentRows,
}

#[derive(Debug, Default)]
struct State {
    view: Arc<WanView>,
    /// Of other datacenters, by the address of their server port.
    servers: BTreeMap<SocketAddr, Server>,
}

#[derive(Debug)]
struct Server {
    datacenter: String,
    /// Until then it counts as responding.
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

    /// The median over its servers.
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
        self.joins.store(!config.join.is_empty(), Ordering::Relaxed);
    }

    /// `translate_wan_addrs`
    pub fn translates(&self) -> bool {
        self.translates.load(Ordering::Relaxed)
    }

    /// Whether this server is configured to join other datacenters.
    pub(crate) fn joins(&self) -> bool {
        self.joins.load(Ordering::Relaxed)
    }

    /// Whether this server knows another datacenter.
    pub fn has_others(&self) -> bool {
        self.has_others.load(Ordering::Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn replication(&self) -> MutexGuard<'_, ReplicationStatus> {
        self.replication.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a new view of the pool. Returns whether the servers of other datacenters have changed.
    pub fn publish(&self, view: Arc<WanView>, own_datacenter: &str, now: Instant) -> bool {
        let mut members: Vec<_> = view.remote_servers(own_datacenter).collect();
        // A live server has the address that a failed one had before.
        members.sort_by_key(|member| member.is_live());
        let listed: BTreeMap<_, _> =
            (members.into_iter().filter_map(ServerTags::of)).map(|tags| (tags.rpc, tags.datacenter)).collect();
        let mut state = self.state();
        state.view = view;
        if listed.iter().eq(state.servers.iter().map(|(address, server)| (address, &server.datacenter))) {
            return false;
        }
        state.servers.retain(|address, server| listed.get(address) == Some(&server.datacenter));
        for (address, datacenter) in listed {
            let new = || Server { datacenter, silent_at: now + SILENCE_MAX, contact: None, failure: None };
            state.servers.entry(address).or_insert_with(new);
        }
        self.has_others.store(!state.servers.is_empty(), Ordering::Relaxed);
        true
    }

    /// The server ports of all other datacenters.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.state().servers.keys().copied().collect()
    }

    pub fn datacenter_at(&self, address: SocketAddr) -> Option<String> {
        self.state().servers.get(&address).map(|server| server.datacenter.clone())
    }

    pub(crate) fn knows(&self, datacenter: &str) -> bool {
        self.has_others() && self.state().of(datacenter).next().is_some()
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
            (server.contact, server.silent_at) = (Some(contact), now + SILENCE_MAX);
        }
    }

    /// When a server counts as silent, unless it responds to a probe before.
    pub(crate) fn silent_at(&self, address: SocketAddr) -> Instant {
        self.state().servers.get(&address).map(|server| server.silent_at).unwrap_or_default()
    }

    /// The servers of a datacenter that respond, its leader first.
    ///
    /// # Errors
    /// [`WanError::Unknown`] or [`WanError::Unreachable`].
    pub fn servers(&self, datacenter: &str, now: Instant) -> Result<Vec<SocketAddr>, WanError> {
        let state = self.state();
        state.of(datacenter).next().ok_or(WanError::Unknown)?;
        let mut responding: Vec<_> = state.of(datacenter).filter(|(_, server)| now < server.silent_at).collect();
        responding
            .sort_by_key(|(_, server)| (server.failure.is_some(), !server.contact.is_some_and(|last| last.leads)));
        match responding.is_empty() {
            true => Err(state.unreachable(datacenter)),
            false => Ok(responding.into_iter().map(|(address, _)| *address).collect()),
        }
    }

    /// The error for a datacenter of which no server has taken a request.
    pub fn unreachable(&self, datacenter: &str) -> WanError {
        self.state().unreachable(datacenter)
    }

    /// The other datacenters, the nearest first. Those that have never responded come last.
    pub(crate) fn by_distance(&self) -> Vec<String> {
        let state = self.state();
        let names: BTreeSet<_> = state.servers.values().map(|server| server.datacenter.clone()).collect();
        let mut names = Vec::from_iter(names);
        names.sort_by_cached_key(|name| state.round_trip(name).unwrap_or(Duration::MAX));
        names
    }

    pub fn status(&self, now: Instant) -> WanStatus {
        let with_error = |name: String| {
            let error = self.servers(&name, now).err().map(|error| error.to_string());
            (name, error)
        };
        let datacenters = self.by_distance().into_iter().map(with_error).collect();
        let view = Arc::clone(&self.state().view);
        WanStatus { view, datacenters, replication: self.replication().clone() }
    }
}
