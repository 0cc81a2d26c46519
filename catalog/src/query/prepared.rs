//! Reads of prepared queries, and running them.

use super::acl::without_token;
use super::order::Ranked as _;
use super::secrets::redact_checks;
use super::{Candidate, Instance, Origin, candidates, health, may_read_instance, services, shows_all_instances};
use crate::acl::{AllowAll, Authorizer};
use crate::model::{Failover, Index, PreparedQuery, Service, ServiceQuery, Status, Ttl, folded};
use crate::splitmix::SplitMix64;
use crate::store::Store;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use uuid::Uuid;

/// A request to run a prepared query. Equal requests to equal stores have equal answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Execution {
    /// The query's name or id.
    pub name: String,
    /// From where distances are measured, as in [`ServiceQuery::near`]; empty: as the query says.
    pub near: String,
    /// The node of the agent that was asked (`_agent`).
    pub agent: String,
    /// The address of the client (`_ip`).
    pub source: Option<IpAddr>,
    /// Whether to return the service's mesh endpoints (proxies and native instances), even if the query does not.
    pub connect: bool,
    /// Maximum number of instances; 0 is no limit.
    pub limit: usize,
    /// Seed for the order of instances that are equally near: the caller chooses a new one each time, to spread the
    /// load.
    pub seed: u64,
}

/// What a prepared query found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    /// The service that was looked up.
    pub service: String,
    /// The instances of the service, in the order in which they should be tried.
    pub instances: Vec<Instance>,
    /// How long a DNS answer may be cached; empty: as long as any answer about the service.
    pub dns_ttl: Ttl,
}

/// One prepared query, with its modify index. If it does not exist, the index is that of the table.
pub(super) fn one(store: &Store, id: Uuid, permissions: &dyn Authorizer) -> (Index, Vec<Arc<PreparedQuery>>) {
    match store.prepared.get(id) {
        Some(query) => (query.modify_index, readable(std::iter::once(query), permissions)),
        None => (store.prepared.index, Vec::new()),
    }
}

pub(super) fn all(store: &Store, permissions: &dyn Authorizer) -> (Index, Vec<Arc<PreparedQuery>>) {
    // An unnamed query is protected only by its id, so only callers with `acl:write` may list it.
    let known = store.prepared.rows().values().filter(|query| query.has_rights() || permissions.acl_write());
    (store.prepared.index, readable(known, permissions))
}

/// The query that would be run, with its template rendered.
pub(super) fn explain(store: &Store, name: &str, permissions: &dyn Authorizer) -> (Index, Vec<Arc<PreparedQuery>>) {
    let found = resolve(store, name).map(Arc::new);
    (store.prepared.index, readable(found.iter(), permissions))
}

fn readable<'a>(
    queries: impl Iterator<Item = &'a Arc<PreparedQuery>>,
    permissions: &dyn Authorizer,
) -> Vec<Arc<PreparedQuery>> {
    let readable = |query: &&Arc<PreparedQuery>| !query.has_rights() || permissions.query_read(&query.name);
    queries.filter(readable).map(|query| without_token(query, permissions)).collect()
}

/// The query that this name or id refers to, with its template rendered.
pub fn resolve(store: &Store, name: &str) -> Option<PreparedQuery> {
    // A template that cannot be rendered is refused before it is proposed.
    store.prepared.resolve(name)?.rendered(name).ok()
}

/// Runs a query; `None`: there is none of this name. Failover is the caller's job: see [`failover`].
pub fn execute(store: &Store, execution: &Execution, permissions: &dyn Authorizer) -> Option<Executed> {
    let PreparedQuery { service: wanted, dns_ttl, .. } = resolve(store, &execution.name)?;
    let instance = |service: &Arc<Service>| Some(health::instance(store, store.node(&service.node)?, service));
    let selected = select(store, &wanted, execution, permissions, &AllowAll);
    let mut instances = Vec::from_iter(selected.iter().map(Candidate::service).filter_map(instance));
    redact_checks(instances.iter_mut().flat_map(|instance| &mut instance.checks), permissions);
    Some(Executed { service: wanted.service, instances, dns_ttl })
}

/// The instances that a query finds, in the order in which they should be tried. `near=_ip` finds only a node that
/// `source_permissions` may read.
pub fn select<'a>(
    store: &'a Store,
    wanted: &ServiceQuery,
    execution: &Execution,
    permissions: &'a dyn Authorizer,
    source_permissions: &dyn Authorizer,
) -> Vec<Candidate<'a>> {
    let is_usable = |instance: &Candidate<'_>| is_healthy(instance, wanted) || instance.is_retained();
    let mut instances = Vec::from_iter(matching(store, wanted, execution, permissions).filter(is_usable));
    let mut random = SplitMix64::new(execution.seed);
    Candidate::shuffle(&mut instances, &mut |below| random.below(below));
    let near = if execution.near.is_empty() { &wanted.near } else { &execution.near };
    if let Some(near) = near_node(store, execution, near, source_permissions) {
        Candidate::bring_near(store, &mut instances, near);
    }
    if execution.limit > 0 {
        instances.truncate(execution.limit);
    }
    instances
}

/// The instances with the query's tags and metadata, whatever their health.
fn matching<'a>(
    store: &'a Store,
    wanted: &ServiceQuery,
    execution: &Execution,
    permissions: &'a dyn Authorizer,
) -> impl Iterator<Item = Candidate<'a>> {
    let origin = (wanted.connect || execution.connect).then_some(Origin::Mesh);
    let shows_all = shows_all_instances(permissions);
    // Authorize after selecting, so that only instances which match the query count as filtered by ACLs.
    candidates(store, &wanted.service, origin, &AllowAll, move |service| wanted.selects(store, service))
        .filter(move |instance| shows_all || may_read_instance(permissions, instance.service()))
}

/// The query, if it finds no healthy instance in this store and names other datacenters to try.
pub fn failover(store: &Store, execution: &Execution, permissions: &dyn Authorizer) -> Option<PreparedQuery> {
    store.prepared.resolve(&execution.name).filter(|query| query.service.failover != Failover::default())?;
    let query = resolve(store, &execution.name)?;
    if finds_healthy(store, execution, permissions) { None } else { Some(query) }
}

/// Whether the query finds a healthy instance. Failing instances that are retained for a minimum do not count.
pub fn finds_healthy(store: &Store, execution: &Execution, permissions: &dyn Authorizer) -> bool {
    resolve(store, &execution.name).is_some_and(|PreparedQuery { service: wanted, .. }| {
        matching(store, &wanted, execution, permissions).any(|instance| is_healthy(&instance, &wanted))
    })
}

pub(super) fn execution_index(store: &Store, name: &str) -> Index {
    let service = resolve(store, name).map(|query| services::service_index(store, &query.service.service, true));
    store.prepared.index.max(service.unwrap_or_default())
}

/// The node that `near` means.
fn near_node<'a>(
    store: &'a Store,
    execution: &'a Execution,
    near: &'a str,
    permissions: &dyn Authorizer,
) -> Option<&'a str> {
    match near {
        "" => None,
        "_agent" => Some(&execution.agent),
        "_ip" => {
            store.nodes.at_address(execution.source?).map(|node| &*node.name).find(|node| permissions.node_read(node))
        }
        node => Some(node),
    }
}

impl ServiceQuery {
    /// Whether an instance has the tags and metadata that the query requires.
    pub(crate) fn selects(&self, store: &Store, service: &Service) -> bool {
        (self.node_meta.is_empty()
            || store.node(&service.node).is_some_and(|node| meta_match(&node.meta, &self.node_meta)))
            && meta_match(&service.meta, &self.service_meta)
            && tags_match(&service.tags, &self.tags)
    }
}

fn meta_match(meta: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> bool {
    wanted.iter().all(|(key, value)| meta.get(key) == Some(value))
}

/// All tags without `!` must be there, and none with `!`. Case is ignored.
fn tags_match(tags: &[String], wanted: &[String]) -> bool {
    let has = |wanted: &str| tags.iter().any(|tag| folded(tag) == folded(wanted));
    wanted.iter().all(|wanted| match wanted.strip_prefix('!') {
        Some(unwanted) => !has(unwanted),
        None => has(wanted),
    })
}

fn is_healthy(instance: &Candidate<'_>, wanted: &ServiceQuery) -> bool {
    let worst = if wanted.only_passing { Status::Passing } else { Status::Warning };
    let counts = |id: &str| !wanted.ignore_checks.iter().any(|ignored| ignored == id);
    instance.failing_checks().all(|check| check.status <= worst || !counts(&check.id))
}
