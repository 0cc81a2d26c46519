//! A verdict on a node or on one of its services.

use super::{CheckId, Index, NodeName, ServiceId, ServiceName, folded};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The check by which gossip says whether a node lives (Consul's `structs.SerfCheckID`).
pub const SERF_HEALTH: &str = "serfHealth";
/// The check that says that a node is in maintenance (Consul's `structs.NodeMaint`).
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// Before the id of an instance, the check that says that it is in maintenance (Consul's `structs.ServiceMaintPrefix`).
const SERVICE_MAINTENANCE: &str = "_service_maintenance:";
/// The end of the reason by which an agent shows, as maintenance, the failure of a check that it may not register.
const UNLISTED_FAILURE: &str =
    "is critical, and cannot be registered. To end this, repair it or replace the instance's token.";

impl CheckId {
    /// The check that says that this instance is in maintenance; that the node is, when the id is empty.
    #[must_use]
    pub fn maintenance_of(service_id: &str) -> Self {
        if service_id.is_empty() {
            return NODE_MAINTENANCE.into();
        }
        format!("{SERVICE_MAINTENANCE}{service_id}").into()
    }

    /// If a check of this instance would occupy the ID for the maintenance of another: the name in that ID, which is
    /// empty for the node.
    #[doc(hidden)]
    pub fn foreign_maintenance(&self, service_id: &str) -> Option<&str> {
        let name = self.split_once(':').map_or("", |(_, name)| name);
        let is_maintenance = Self::from(&*folded(self)).is_maintenance();
        (is_maintenance && folded(name) != folded(service_id)).then_some(name)
    }

    /// Whether it says that something is in maintenance.
    #[must_use]
    pub fn is_maintenance(&self) -> bool {
        **self == *NODE_MAINTENANCE || self.starts_with(SERVICE_MAINTENANCE)
    }
}

/// The verdict of one check. A node check has an empty `service_id`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// Where it is.
    pub node: NodeName,
    /// Unique on its node.
    pub id: CheckId,
    /// Its name for people.
    pub name: String,
    /// The verdict.
    pub status: Status,
    /// Notes for people.
    pub notes: String,
    /// The output of its last run.
    pub output: String,
    /// The instance it checks; empty for the node.
    pub service_id: ServiceId,
    /// That instance's service, filled in by the store.
    pub service_name: ServiceName,
    /// That instance's tags, filled in by the store.
    pub service_tags: Vec<String>,
    /// `http`, `tcp`, `ttl`, …; empty when nothing says how it is run.
    pub kind: String,
    /// Time between two runs.
    pub interval: Duration,
    /// Time after which a run has failed.
    pub timeout: Duration,
    /// The port at which a proxy lets the check through; 0 for none.
    pub exposed_port: u16,
    /// How an external monitor would run it. Catalog registrations only; never run by the servers.
    pub definition: Option<Box<CheckDefinition>>,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl Check {
    /// This check with the status, the output and the typed result of another.
    #[doc(hidden)]
    #[must_use]
    pub fn with_result_of(&self, other: &Self) -> Self {
        Self { status: other.status, output: other.output.clone(), ..self.clone() }.with_contact(other.typed_contact())
    }

    /// Compares two versions of one check, apart from their results.
    pub(crate) fn has_definition_of(&self, other: &Self) -> bool {
        self.with_result_of(other).equals_except_output(other)
    }

    /// Compares two versions of one check, apart from the output and what the store fills in.
    #[doc(hidden)]
    pub fn equals_except_output(&self, other: &Self) -> bool {
        let Self {
            node: _,
            id: _,
            name,
            status,
            notes,
            output: _,
            service_id,
            service_name: _,
            service_tags: _,
            kind,
            interval,
            timeout,
            exposed_port,
            definition,
            create_index: _,
            modify_index: _,
        } = self;
        *name == other.name
            && *status == other.status
            && *notes == other.notes
            && folded(service_id) == folded(&other.service_id)
            && *kind == other.kind
            && *interval == other.interval
            && *timeout == other.timeout
            && *exposed_port == other.exposed_port
            && *definition == other.definition
    }

    /// The critical check that puts an instance into maintenance, or the node if the id is empty.
    #[must_use]
    pub fn maintenance(service_id: &ServiceId, reason: &str) -> Self {
        let name = if service_id.is_empty() { "Node Maintenance Mode" } else { "Service Maintenance Mode" };
        Self {
            id: CheckId::maintenance_of(service_id),
            name: name.to_owned(),
            status: Status::Critical,
            notes: reason.to_owned(),
            service_id: service_id.clone(),
            kind: "maintenance".to_owned(),
            ..Self::default()
        }
    }

    /// Shows the failure of a check that its agent may not register. The agent's token may add only maintenance.
    #[doc(hidden)]
    pub fn unlisted_failure(failure: &Self) -> Self {
        let reason = format!("The check {:?} {UNLISTED_FAILURE}", &*failure.id);
        Self { node: failure.node.clone(), ..Self::maintenance(&failure.service_id, &reason) }
    }

    /// Whether it is maintenance, other than an [unlisted failure](Self::unlisted_failure).
    pub fn is_planned_maintenance(&self) -> bool {
        self.id.is_maintenance() && !self.notes.ends_with(UNLISTED_FAILURE)
    }

    /// Whether it is the check that shows whether a node's agent is alive.
    #[doc(hidden)]
    pub fn is_serf_health(&self) -> bool {
        self.id.eq_ignore_ascii_case(SERF_HEALTH)
    }

    /// The check that shows whether a node's agent is alive.
    #[doc(hidden)]
    pub fn serf_health(node: &NodeName, status: Status) -> Self {
        let output =
            if status == Status::Passing { "Agent alive and reachable" } else { "Agent not live or unreachable" };
        Self {
            node: node.clone(),
            id: CheckId::from(SERF_HEALTH),
            name: "Serf Health Status".to_owned(),
            status,
            output: output.to_owned(),
            ..Self::default()
        }
    }
}

/// A change of a check's status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    /// When, in ms since 1970.
    pub unix_ms: u64,
    /// The status from then on.
    pub status: Status,
    /// The beginning of the output that came with it.
    pub output: Arc<str>,
}

/// Worst last, so that the worst of several is their maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Status {
    /// All is well.
    Passing,
    /// Still serving, but needs attention.
    Warning,
    /// Not serving; also the status of a check before its first verdict.
    #[default]
    Critical,
}

impl Status {
    /// The word used on the wire.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// The status that `word` names, if any.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Passing, Self::Warning, Self::Critical].into_iter().find(|status| status.as_str() == word)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// How an external monitor would run a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckDefinition {
    /// URL to ask.
    pub http: String,
    /// Headers of the request.
    pub header: BTreeMap<String, Vec<String>>,
    /// Its method.
    pub method: String,
    /// Its body.
    pub body: String,
    /// The name expected in the certificate.
    pub tls_server_name: String,
    /// Take any certificate.
    pub tls_skip_verify: bool,
    /// `host:port` to connect to.
    pub tcp: String,
    /// Connect with TLS.
    pub tcp_use_tls: bool,
    /// `host:port` to send to.
    pub udp: String,
    /// `host:port/service` to ask.
    pub grpc: String,
    /// Ask with TLS.
    pub grpc_use_tls: bool,
    /// Service of the operating system to look at.
    pub os_service: String,
    /// Time between two runs.
    pub interval: Duration,
    /// Time after which a run has failed.
    pub timeout: Duration,
    /// How long it may be critical before its service is deregistered; 0 forever.
    pub deregister_after: Duration,
}
