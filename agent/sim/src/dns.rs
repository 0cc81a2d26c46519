//! SRV queries at any agent: the real DNS code and client cache, without the socket.

use super::host::SimHost;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_api::cache::dns::{DnsLookup, DnsRows};
use lictor_api::cache::lookup::Staleness;
use lictor_api::host::Host as _;
use lictor_catalog::{Scope, Status, Store, query};
use lictor_dns::message::{self, Client, Needs, Outcome, Transport};
use lictor_dns::{NoDatacenter, Settings, Source, Unavailable};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

/// The node and port of each healthy instance.
pub(super) type Instances = BTreeSet<(String, u16)>;

struct CacheSource {
    host: Arc<SimHost>,
    max_age: Duration,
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

    fn now_unix(&self) -> u32 {
        u32::try_from(self.host.unix_ms() / 1000).unwrap_or(u32::MAX)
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
    let name = Name::from_ascii(name).expect("a valid name");
    let settings = Settings { datacenter: host.facts().config.datacenter.clone(), ..Settings::default() };
    let mut request = Message::new(1, MessageType::Query, OpCode::Query);
    request.add_query(Query::query(name, RecordType::SRV));
    let request = request.to_vec().expect("a valid query");
    let source = CacheSource { max_age: Staleness::of(&host.facts().config.dns_config).max_age(), host };
    let client = Client { address: Some(Ipv4Addr::LOCALHOST.into()), ..Transport::Tcp.into() };
    let mut response = Vec::new();
    let outcome = message::respond(&request, client, &settings, &source, &mut |_| 0, &mut response);
    if let Outcome::Waits(mut question, Needs::Part(scope)) = outcome {
        let resolved =
            message::resolve(&mut question, scope, &settings, &source, async {}, &mut |_| 0, &mut response).await;
        resolved.expect("no recursors are configured");
    }
    let response = Message::from_vec(&response).expect("the agent's own response");
    let instance = |record: &Record| match &record.data {
        RData::SRV(srv) => Some((String::from_utf8_lossy(srv.target.iter().next()?).into_owned(), srv.port)),
        _ => None,
    };
    (response.metadata.response_code != ResponseCode::ServFail)
        .then(|| response.answers.iter().filter_map(instance).collect())
}

/// What a look-up in this catalog must return.
pub(super) fn expected(store: &Store, service: &str) -> Instances {
    let healthy = query::instances(store, service)
        .filter(|instance| instance.status() <= Status::Warning || instance.is_retained());
    healthy.map(|instance| (instance.node.name.to_string(), instance.service.port)).collect()
}
