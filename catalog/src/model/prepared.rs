//! Prepared queries: stored look-ups of a service that are run by name.

use super::{Index, Ttl};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// A prepared query. A template applies to every name that begins with its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedQuery {
    /// Chosen at random by the leader.
    pub id: Uuid,
    /// Unique regardless of case, and not the id of a query; empty for a query that is found by its id alone.
    pub name: String,
    /// The query is deleted when this session ends.
    pub session: Option<Uuid>,
    /// The token whose permissions apply when the query is run; empty for the caller's.
    pub token: String,
    /// Whether and how the strings of `service` are filled in from the requested name.
    pub template: Template,
    /// What is looked up.
    pub service: ServiceQuery,
    /// How long a DNS answer may be cached; empty: as long as any answer about the service.
    pub dns_ttl: Ttl,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl PreparedQuery {
    /// Maximum length in bytes of a name that is looked up. DNS names have at most a quarter of it.
    pub const NAME_MAX: usize = 1024;

    /// Whether it applies to every name that begins with its own.
    pub const fn is_template(&self) -> bool {
        self.template.prefix_match
    }
}

/// How a query's strings are filled in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Template {
    /// Whether the template's type is `name_prefix_match`, the only type. Otherwise nothing is filled in, and the other
    /// fields are only stored and returned.
    pub prefix_match: bool,
    /// Matched against the whole name that is asked for, for `${match(N)}`; empty for none.
    pub regexp: String,
    /// Whether tags that are empty after interpolation are dropped from the query.
    pub remove_empty_tags: bool,
}

/// The criteria by which a prepared query selects the instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceQuery {
    /// The service's name.
    pub service: String,
    /// Where else to look when no instance is left here.
    pub failover: Failover,
    /// Leave out instances in warning too, not only critical ones.
    pub only_passing: bool,
    /// Checks whose status is ignored.
    pub ignore_checks: Vec<String>,
    /// Sort by distance from this node, from `_agent` (the agent that was asked) or from `_ip` (the client); empty: in
    /// random order.
    pub near: String,
    /// Tags that instances must have, and, with a leading `!`, must not have.
    pub tags: Vec<String>,
    /// Metadata that the instances' nodes must have.
    pub node_meta: BTreeMap<String, String>,
    /// Metadata that the instances must have.
    pub service_meta: BTreeMap<String, String>,
    /// Only proxies and native instances of the mesh.
    pub connect: bool,
}

/// Where to fail over to: the nearest datacenters and then the named ones, or else the targets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// Number of nearest datacenters to try.
    pub nearest: u32,
    /// Datacenters, in this order. Unknown ones are ignored.
    pub datacenters: Vec<String>,
    /// An ordered list of targets, as an alternative to `nearest` and `datacenters`.
    pub targets: Vec<FailoverTarget>,
}

/// One destination of a failover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverTarget {
    /// A peer of the cluster.
    pub peer: String,
    /// A datacenter.
    pub datacenter: String,
}
