//! The shared node: a synthetic node for the instances that applications register at the servers' shared port.
//!
//! It has no agent, so the catalog is the only record of its instances. Its checks store their definitions, from which
//! monitors run them and the leader knows their TTLs. Readers never get these: a header may hold a secret.

use crate::model::{Check, CheckId, Index, Node, Service, ServiceId, ServiceName, Status};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The name of the node.
pub const SHARED_NODE: &str = "lictor-shared";
/// The shared node's placeholder address. Every instance has its own address, so nothing connects to this one.
const ADDRESS: &str = "shared.invalid";

pub const fn is_shared_node(name: &str) -> bool {
    name.eq_ignore_ascii_case(SHARED_NODE)
}

/// A write to the shared node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharedNodeCommand {
    /// A request of an application. It applies only to instances of this service, for which it was authorized.
    Change(ServiceName, InstanceChange),
    /// Check timeouts that the leader has detected. Each applies only while its check has this `modify_index`.
    Timeouts(Vec<(CheckId, Index, Timeout)>),
}

/// What an application asks for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InstanceChange {
    /// A registration from before feature level 17. It is no longer proposed, but stored logs may have it.
    Register {
        instance: Box<Service>,
        checks: Vec<Check>,
        /// Whether the other checks that the application has defined are removed.
        replaces_checks: bool,
    },
    Deregister(ServiceId),
    /// Registers a check. Maintenance also begins this way, with a maintenance check.
    RegisterCheck(Box<Check>),
    DeregisterCheck(CheckId),
    /// The status and the output of a TTL check.
    Heartbeat(CheckId, Status, String),
    /// Registers an instance and its checks, with the same semantics as a registration at an agent.
    Define {
        instance: Box<Service>,
        checks: Vec<Check>,
        replacement: CheckReplacement,
    },
}

/// Which of an instance's checks a registration removes, if it does not define them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckReplacement {
    None,
    /// The checks of the earlier definition, unless the new one has no checks.
    Embedded,
    /// The checks of the earlier definition, and those that were registered separately.
    All,
}

impl CheckReplacement {
    pub const fn removes(self, is_embedded: bool, has_new_checks: bool) -> bool {
        match self {
            Self::None => false,
            Self::Embedded => is_embedded && has_new_checks,
            Self::All => true,
        }
    }
}

/// The action when a check's TTL expires, or when the check has been critical for too long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timeout {
    /// The check becomes critical, with this output.
    Expiry(String),
    /// The check's instance is deregistered.
    Removal,
}

/// Why a write to the shared node is refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum SharedNodeRefusal {
    #[error(
        "the ID {0:?} belongs to an instance at {1}, which has not failed: give each instance its own ID (in Spring, set \
         spring.cloud.consul.discovery.include-hostname-in-instance-id), or deregister the other one"
    )]
    IdAtOtherAddress(String, String),
    #[error("the ID {0:?} belongs to an instance of another service: choose another ID, or deregister that instance")]
    IdOfOtherService(String),
    #[error(
        "the check ID {0:?} belongs to another instance, which is live or of another service: give each check its own CheckID"
    )]
    CheckOfOtherInstance(String),
    #[error("{0:?} was deregistered meanwhile: register it again")]
    Deregistered(String),
    #[error(
        "the node {SHARED_NODE} holds the instances of the shared port, so it cannot be changed, or removed before them: \
         register checks at that port, or use another node"
    )]
    Reserved,
}

impl InstanceChange {
    /// The checks that it registers.
    pub fn checks(&self) -> &[Check] {
        match self {
            Self::Register { checks, .. } | Self::Define { checks, .. } => checks,
            Self::RegisterCheck(check) => std::slice::from_ref(check),
            Self::Deregister(_) | Self::DeregisterCheck(_) | Self::Heartbeat(..) => &[],
        }
    }
}

impl Node {
    pub fn shared() -> Self {
        Self { name: SHARED_NODE.into(), address: ADDRESS.to_owned(), ..Self::default() }
    }
}

impl Check {
    /// The TTL in its definition.
    pub fn ttl(&self) -> Option<Duration> {
        self.definition.as_ref()?.extra().get("TTL")?.as_u64().map(Duration::from_nanos)
    }

    /// Whether an application defined this check at the shared port. Such a definition is hidden from readers.
    pub fn has_private_definition(&self) -> bool {
        self.definition.is_some() && is_shared_node(&self.node)
    }

    /// The check as readers and other agents get it: without its definition, if that comes from the shared port.
    pub(crate) fn published(self: &Arc<Self>) -> Arc<Self> {
        if !self.has_private_definition() {
            return Arc::clone(self);
        }
        Arc::new(Self { definition: None, ..Self::clone(self) }.with_contact(self.typed_contact()))
    }
}
