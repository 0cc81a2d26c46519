//! Finds the instances of a service with permissive mutual TLS that have no proxy, and are therefore called directly.
//!
//! An instance and its proxy reach the catalog in separate writes, and their two lists arrive in any order. So an instance that
//! seems to have no proxy is only a *candidate*, until new reads of both lists confirm it. A proxy that appears ends the direct
//! calls at once, whatever its health.

use crate::buckets::Buckets;
use crate::data::{Data, Extent, Instance};
use crate::resource::Resource;
use crate::watch::watch;
use futures_util::FutureExt as _;
use futures_util::stream::{self, Stream, StreamExt as _};
use lictor_catalog::mesh::{CentralDefaults, or};
use lictor_catalog::model::{ServiceKind, folded};
use lictor_client::rows::{HealthEntry, nullable};
use lictor_client::{Agent, ClientError, ProblemLog, Request, Response, race};
use serde::Deserialize;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

/// How long an agent gets for the second of the two writes that register or deregister an instance and its proxy.
const SETTLE_TIME: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout of the first confirmation, which delays the watch's first value and may need another datacenter.
const START_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a service's `MutualTLSMode` is `permissive`. Calls without TLS also need the `mesh` entry's consent.
pub fn has_permissive_mode(defaults: &CentralDefaults) -> bool {
    or(&defaults.service.mutual_tls_mode, &defaults.proxy.mutual_tls_mode) == "permissive"
}

/// Identifies one registration of an instance. A later one with the same ID may have a proxy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    node: String,
    id: String,
    create_index: u64,
}

/// An instance of a service, with what is needed to find its proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    key: Key,
    /// The host and port in its own datacenter.
    local_address: (String, u16),
    instance: Instance,
}

/// The instances of a service that have a proxy. A proxy without a destination ID covers all that match its port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxied {
    /// The instances, by node and service ID.
    ids: BTreeSet<(String, String)>,
    /// The instances, by node and port. Port 0 matches every port.
    ports: BTreeSet<(String, u16)>,
    /// The instances, by host and port.
    addresses: BTreeSet<(String, u16)>,
    /// Whether the service has a terminating gateway, which is the proxy of all its instances.
    has_gateway: bool,
}

/// The fields of a row that [`HealthEntry`] lacks.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    service: RowService,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RowService {
    create_index: u64,
    #[serde(deserialize_with = "nullable")]
    proxy: RowProxy,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RowProxy {
    #[serde(rename = "DestinationServiceID")]
    destination_service_id: String,
    local_service_address: String,
    local_service_port: u16,
}

fn rows(response: &Response) -> Result<impl Iterator<Item = (HealthEntry, Row)>, ClientError> {
    Ok(response.json::<Vec<HealthEntry>>()?.into_iter().zip(response.json::<Vec<Row>>()?))
}

/// Decodes the instances of a service. Proxies and gateways are left out, since they accept only TLS.
pub(crate) fn members(response: &Response, is_remote: bool) -> Result<Arc<[Member]>, ClientError> {
    let callable = rows(response)?.filter(|(entry, _)| {
        ServiceKind::parse(&entry.service.kind) == Some(ServiceKind::Typical) && entry.service.port != 0
    });
    let members = callable.map(|(entry, row)| Member {
        key: Key {
            node: entry.node.name.clone(),
            id: folded(&entry.service.id).into_owned(),
            create_index: row.service.create_index,
        },
        local_address: (entry.address().to_owned(), entry.service.port),
        instance: Instance::new(entry, is_remote),
    });
    Ok(members.collect())
}

impl Proxied {
    /// Decodes the proxies, native instances and terminating gateways of a service.
    pub(crate) fn decode(response: &Response) -> Result<Self, ClientError> {
        let mut proxied = Self::default();
        for (entry, row) in rows(response)? {
            let node = entry.node.name.clone();
            let RowProxy { destination_service_id: id, local_service_address, local_service_port: port } =
                row.service.proxy;
            match ServiceKind::parse(&entry.service.kind) {
                Some(ServiceKind::Typical) => _ = proxied.ids.insert((node, folded(&entry.service.id).into_owned())),
                Some(ServiceKind::ConnectProxy) if id.is_empty() => _ = proxied.ports.insert((node, port)),
                Some(ServiceKind::ConnectProxy) => _ = proxied.ids.insert((node, folded(&id).into_owned())),
                _ => proxied.has_gateway = true,
            }
            proxied.addresses.extend([(entry.address().to_owned(), port), (local_service_address, port)]);
        }
        Ok(proxied)
    }

    fn contains(&self, Member { key, local_address, .. }: &Member) -> bool {
        self.has_gateway
            || self.ids.contains(&(key.node.clone(), key.id.clone()))
            || [0, local_address.1].into_iter().any(|port| self.ports.contains(&(key.node.clone(), port)))
            || self.addresses.contains(local_address)
    }
}

/// The instances that seem to have no proxy, or why that is unknown.
fn candidates(members: &Data, proxies: &Data) -> Result<Vec<Member>, Arc<str>> {
    match (members, proxies) {
        (Data::Members(members), Data::Proxied(proxied, Extent::Whole)) => {
            Ok(members.iter().filter(|member| !proxied.contains(member)).cloned().collect())
        }
        (Data::Refused(reason) | Data::Unknown(reason), _) | (_, Data::Refused(reason) | Data::Unknown(reason)) => {
            Err(Arc::clone(reason))
        }
        _ => Err("the token may not read all proxies of the service and their nodes".into()),
    }
}

/// The two lists that a [`Resource::Direct`] is computed from.
#[derive(Clone)]
struct Sources {
    members: Resource,
    proxies: Resource,
}

impl Sources {
    fn new(members: Resource, service: &str) -> Self {
        Self { proxies: Resource::Proxies(service.to_owned(), members.remote().cloned()), members }
    }

    /// Reads the candidates from the leader. Proxies are read first, so that an instance that was deregistered together
    /// with its proxy is not taken for one without a proxy.
    async fn confirm(&self, agent: &impl Agent) -> Result<Vec<Member>, ClientError> {
        // `lictor-marked` makes the response show ACL filtering even to an anonymous caller, which a local token is in
        // other datacenters.
        let proxies = read(agent, &self.proxies, self.proxies.request().query("lictor-marked", "")).await?;
        let members = read(agent, &self.members, self.members.request()).await?;
        candidates(&members, &proxies).map_err(|reason| ClientError::Unavailable(reason.to_string()))
    }
}

async fn read(agent: &impl Agent, resource: &Resource, request: Request) -> Result<Data, ClientError> {
    let response = agent.send(request.query("consistent", "")).await?.success()?;
    resource.decode(&response, &mut Buckets::default())
}

/// Reads the candidates again after `delay`. The first read has no delay but a timeout, as the proxy waits for it.
async fn confirmation(
    agent: &impl Agent,
    sources: Sources,
    delay: Option<Duration>,
) -> Result<Vec<Member>, ClientError> {
    if let Some(delay) = delay {
        agent.sleep(delay).await;
        return sources.confirm(agent).await;
    }
    let timed_out = |()| Err(ClientError::Unavailable(format!("there is no response after {START_TIMEOUT:?}")));
    race(sources.confirm(agent), agent.sleep(START_TIMEOUT).map(timed_out)).await
}

/// The candidates, and how far each has been confirmed.
struct State {
    candidates: Result<Vec<Member>, Arc<str>>,
    /// The candidates that the running confirmation is about. Later ones need their own [`SETTLE_TIME`].
    pending: BTreeSet<Key>,
    confirmed: BTreeSet<Key>,
    /// The delay of the next confirmation. `None` before the first value.
    delay: Option<Duration>,
    problems: ProblemLog,
}

impl State {
    fn new() -> Self {
        Self {
            candidates: Ok(Vec::new()),
            pending: BTreeSet::new(),
            confirmed: BTreeSet::new(),
            delay: None,
            problems: ProblemLog::default(),
        }
    }

    fn keys(&self) -> BTreeSet<Key> {
        self.candidates.iter().flatten().map(|member| member.key.clone()).collect()
    }

    fn set_candidates(&mut self, candidates: Result<Vec<Member>, Arc<str>>) {
        self.candidates = candidates;
        let keys = self.keys();
        self.pending.retain(|key| keys.contains(key));
        self.confirmed.retain(|key| keys.contains(key));
    }

    /// Marks the unconfirmed candidates as pending. Returns whether there are any.
    fn begin_confirmation(&mut self) -> bool {
        self.pending = &self.keys() - &self.confirmed;
        if self.pending.is_empty() {
            self.delay = Some(SETTLE_TIME);
        }
        !self.pending.is_empty()
    }

    fn end_confirmation(&mut self, result: Result<Vec<Member>, ClientError>, resource: &Resource) {
        self.delay = Some(if result.is_ok() { SETTLE_TIME } else { RETRY_INTERVAL });
        match result {
            Ok(members) => {
                self.problems.clear();
                let keys = members.into_iter().map(|member| member.key);
                self.confirmed.extend(keys.filter(|key| self.pending.contains(key)));
            }
            Err(error) => {
                let rule = error.missing_rule().map(|rule| format!("; use a token with the rule {rule}"));
                let reason = format!("{}{}", error.reason(), rule.unwrap_or_default());
                if self.problems.set(&reason) {
                    tracing::warn!("confirming {resource} fails and is retried: {reason}");
                }
            }
        }
    }

    fn value(&self) -> Data {
        match &self.candidates {
            Ok(candidates) => {
                let confirmed = candidates.iter().filter(|member| self.confirmed.contains(&member.key));
                let mut instances = Vec::from_iter(confirmed.map(|member| member.instance.clone()));
                instances.sort();
                Data::Instances(instances.into(), Extent::Whole)
            }
            Err(reason) => Data::Refused(Arc::clone(reason)),
        }
    }
}

/// As [`watch`], for the [`Resource::Direct`] of this service. While the servers are unreachable, no instance is added.
pub fn watch_direct<'a, A: Agent>(
    agent: &'a A,
    service: &str,
    resource: Resource,
) -> impl Stream<Item = Data> + use<'a, A> {
    let sources = Sources::new(resource, service);
    let mut watches = [&sources.members, &sources.proxies].map(|source| (Box::pin(watch(agent, source.clone())), None));
    let mut state = State::new();
    let mut running = None;

    stream::poll_fn(move |context| {
        let mut has_changed = false;
        for (updates, list) in &mut watches {
            while let Poll::Ready(Some(data)) = updates.poll_next_unpin(context) {
                *list = Some(data);
                has_changed = true;
            }
        }
        let [(_, Some(members)), (_, Some(proxies))] = &watches else { return Poll::Pending };
        if has_changed {
            state.set_candidates(candidates(members, proxies));
        }

        loop {
            if running.is_none() && has_changed && state.begin_confirmation() {
                running = Some(Box::pin(confirmation(agent, sources.clone(), state.delay)));
            }
            let Some(Poll::Ready(result)) = running.as_mut().map(|running| running.poll_unpin(context)) else { break };
            running = None;
            state.end_confirmation(result, &sources.members);
            has_changed = true;
        }

        if has_changed && state.delay.is_some() { Poll::Ready(Some(state.value())) } else { Poll::Pending }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::HeaderMap;
    use serde_json::{Value, json};

    fn response(services: &[Value]) -> Response {
        let row = |service| json!({"Node": {"Node": "n1", "Address": "10.0.0.1"}, "Service": service});
        Response::new(200, HeaderMap::new(), Value::from_iter(services.iter().map(row)).to_string())
    }

    /// The instances `a` at port 1 and `b` at port 2.
    fn two_members(create_index: u64) -> Arc<[Member]> {
        let service = |id, port| json!({"ID": id, "Port": port, "CreateIndex": create_index, "Proxy": null});
        members(&response(&[service("a", 1), service("b", 2)]), false).unwrap()
    }

    #[test]
    fn a_proxy_counts_for_each_instance_that_it_may_mean() {
        let proxy = |proxy: Value| json!({"Kind": "connect-proxy", "Proxy": proxy});
        for (service, expected) in [
            (proxy(json!({"DestinationServiceID": "A"})), vec![2]),
            (proxy(json!({"DestinationServiceID": "other", "LocalServicePort": 2})), vec![1]),
            (proxy(json!({"LocalServicePort": 1})), vec![2]),
            (proxy(json!({})), vec![]),
            (json!({"ID": "b", "Connect": {"Native": true}}), vec![1]),
            (json!({"Kind": "terminating-gateway"}), vec![]),
        ] {
            let proxied = Proxied::decode(&response(std::slice::from_ref(&service))).unwrap();
            let found = candidates(&Data::Members(two_members(1)), &Data::Proxied(proxied.into(), Extent::Whole));
            assert_eq!(Vec::from_iter(found.unwrap().iter().map(|member| member.instance.port)), expected, "{service}");
        }
        assert!(candidates(&Data::Members(two_members(1)), &Data::Proxied(Arc::default(), Extent::Partial)).is_err());
    }

    #[test]
    fn only_a_registration_that_stays_a_candidate_is_confirmed() {
        let first = two_members(1);
        let confirmed = |lists: &[&[Member]], read: &[Member]| {
            let mut state = State::new();
            state.set_candidates(Ok(first.to_vec()));
            assert!(state.begin_confirmation());
            for list in lists {
                state.set_candidates(Ok(list.to_vec()));
            }
            state.end_confirmation(Ok(read.to_vec()), &Resource::Services);
            state.confirmed.len()
        };
        assert_eq!(confirmed(&[], &first), 2);
        assert_eq!(confirmed(&[], &first[..1]), 1);
        assert_eq!(confirmed(&[&first[..1], &first], &first), 1);
        assert_eq!(confirmed(&[], &two_members(2)), 0);
    }
}
