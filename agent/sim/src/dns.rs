//! DNS queries at any agent: the real DNS code and client cache, without the socket.

use super::applications;
use super::host::SimHost;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use lictor_base::sync::lock;
use lictor_catalog::shared_node::SHARED_NODE;
use lictor_catalog::{Authorizer, Scope, Status, Store, query};
use lictor_dispatch::cache::dns::{DnsLookup, DnsRows};
use lictor_dispatch::cache::lookup::Staleness;
use lictor_dispatch::host::{Clock as _, Host as _, StateMachine as _};
use lictor_dns::message::{self, Client, Needs, Outcome, Transport};
use lictor_dns::{NoDatacenter, Settings, Source, Unavailable};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The node and port of each healthy instance.
pub(super) type Instances = BTreeSet<(String, u16)>;

struct CacheSource {
    host: Arc<SimHost>,
    max_age: Duration,
    basis: Mutex<Basis>,
}

/// How current the data was from which a DNS response was built.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Basis {
    /// A state that a leader has confirmed lately.
    #[default]
    Current,
    /// A current state, with the agent's own registrations applied, since the state lacks one of their removals.
    Corrected,
    /// An outdated state, with the agent's own current registrations applied.
    Stale,
    /// Only the agent's own instances.
    Incomplete,
}

/// The response to an SRV query.
#[derive(Debug)]
pub(super) struct Resolution {
    pub(super) instances: Instances,
    pub(super) basis: Basis,
    targets: Vec<Name>,
}

impl CacheSource {
    fn lookup(&self) -> DnsLookup<'_, SimHost> {
        DnsLookup::new(&self.host, &self.host.state, self.max_age)
    }
}

impl Source for CacheSource {
    type Held = DnsRows;

    fn load(&self, scope: &Scope) -> Result<Option<DnsRows>, Unavailable> {
        self.lookup().load(scope)
    }

    async fn fetch(&self, scope: Scope) -> Result<DnsRows, Unavailable> {
        self.lookup().fetch(&scope).await
    }

    fn load_remote(&self, datacenter: &str, scope: &Scope) -> Result<Option<DnsRows>, NoDatacenter> {
        self.lookup().load_remote(datacenter, scope)
    }

    async fn fetch_remote(&self, datacenter: &str, scope: &Scope) -> Result<Option<DnsRows>, Unavailable> {
        self.lookup().fetch_remote(datacenter, scope).await
    }

    fn unfiltered<'a>(&self, rows: &'a DnsRows) -> Option<(&'a Store, &'a dyn Authorizer)> {
        rows.unfiltered()
    }

    fn is_stale(&self, rows: &DnsRows) -> bool {
        if rows.is_stale() {
            *lock(&self.basis) = if rows.is_incomplete() { Basis::Incomplete } else { Basis::Stale };
        } else if rows.fresh_version().is_none() {
            *lock(&self.basis) = Basis::Corrected;
        }
        rows.is_stale()
    }

    fn is_incomplete(&self, rows: &DnsRows) -> bool {
        rows.is_incomplete()
    }

    fn now_unix(&self) -> u32 {
        u32::try_from(self.host.unix_ms() / 1000).unwrap_or(u32::MAX)
    }

    fn missed(&self, client: IpAddr, service: &str) {
        self.host.dependencies.miss(&self.host.local(), client, service, self.host.now());
    }

    fn looked_up(&self, client: IpAddr, service: &str) {
        self.host.dependencies.ask(&self.host.local(), client, service, self.host.now());
    }
}

/// Looks up a service; `None` for SERVFAIL.
pub(super) async fn look_up(host: Arc<SimHost>, service: &str) -> Option<Instances> {
    look_up_name(host, &format!("{service}.service.consul.")).await
}

pub(super) async fn look_up_name(host: Arc<SimHost>, name: &str) -> Option<Instances> {
    Some(resolve(host, name).await?.instances)
}

/// Sends an SRV query; `None` for SERVFAIL.
pub(super) async fn resolve(host: Arc<SimHost>, name: &str) -> Option<Resolution> {
    let (response, basis) = query(host, Name::from_ascii(name).expect("a valid name"), RecordType::SRV).await;
    let records = response.answers.iter().filter_map(|record| match &record.data {
        RData::SRV(srv) => Some(srv),
        _ => None,
    });
    let instances = records.clone().map(|srv| (node_of(&srv.target), srv.port)).collect();
    let targets = records.map(|srv| srv.target.clone()).collect();
    (response.metadata.response_code != ResponseCode::ServFail).then_some(Resolution { instances, basis, targets })
}

/// The node of the instance that has this SRV target.
fn node_of(target: &Name) -> String {
    let label = String::from_utf8_lossy(target.iter().next().unwrap_or_default());
    let is_application = u32::from_str_radix(&label, 16) == Ok(u32::from_be_bytes(applications::ADDRESS));
    if is_application { SHARED_NODE.to_owned() } else { label.into_owned() }
}

/// An SRV target in `first` that has no A record, although the next response for `name` still lists it.
pub(super) async fn unresolved_target(
    host: Arc<SimHost>,
    name: &str,
    first: &Resolution,
) -> Option<(Name, ResponseCode)> {
    for target in &first.targets {
        let (response, _) = query(Arc::clone(&host), target.clone(), RecordType::A).await;
        if response.answers.is_empty() && resolve(Arc::clone(&host), name).await?.targets.contains(target) {
            return Some((target.clone(), response.metadata.response_code));
        }
    }
    None
}

pub(super) async fn query(host: Arc<SimHost>, name: Name, kind: RecordType) -> (Message, Basis) {
    let service_ttl = [("*".to_owned(), Duration::from_secs(30))].into();
    let settings = Settings { datacenter: host.facts().config.datacenter.clone(), service_ttl, ..Settings::default() };
    let mut request = Message::new(1, MessageType::Query, OpCode::Query);
    request.add_query(Query::query(name, kind));
    let request = request.to_vec().expect("a valid query");
    let max_age = Staleness::of(&host.facts().config.dns_config).max_age();
    let source = CacheSource { host, max_age, basis: Mutex::default() };
    let client = Client { address: Some(Ipv4Addr::LOCALHOST.into()), ..Transport::Tcp.into() };
    let mut response = Vec::new();
    let outcome = message::respond(&request, client, &settings, &source, &mut |_| 0, &mut response);
    if let Outcome::Waits(mut question, Needs::Part(scope)) = outcome {
        let resolved =
            message::resolve(&mut question, scope, &settings, &source, async {}, &mut |_| 0, &mut response).await;
        resolved.expect("no recursors are configured");
    }
    let basis = *lock(&source.basis);
    (Message::from_vec(&response).expect("the agent's own response"), basis)
}

/// What a look-up in this catalog must return.
pub(super) fn expected(store: &Store, service: &str) -> Instances {
    let healthy = query::instances(store, service)
        .filter(|instance| instance.status() <= Status::Warning || instance.is_retained());
    healthy.map(|instance| (instance.node.name.to_string(), instance.service.port)).collect()
}
