//! The data model of the catalog. Plain values; nothing here knows how they are stored, sent or shown.

mod acl;
mod authority;
mod autopilot;
mod check;
mod condition;
mod coordinate;
mod extension;
mod journal;
mod kv;
mod name;
mod node;
mod prepared;
mod service;
mod session;
mod template;

pub use acl::{
    AclPolicy, AclRole, AuthMethod, BindingRule, Grants, Holder, NodeIdentity, Secret, ServiceIdentity,
    TemplatedPolicy, Token, TokenSpelling,
};
pub use authority::{Authority, RetiredRoot, Rotation, Signing};
pub use autopilot::Autopilot;
pub use check::{Check, CheckDefinition, NODE_MAINTENANCE, SERF_HEALTH, Status, Transition};
pub use condition::{Condition, ConditionKind};
pub use coordinate::{Coordinate, DIMENSIONS, NodeCoordinate, NotFinite};
pub use extension::Extension;
pub use journal::{Attribution, Dependency, Event, EventKind, JournalEntry, ServerState, Turn};
pub use kv::{KvEntry, KvRow, LOCK_FLAGS, SEMAPHORE_FLAGS, is_in_folder};
pub use name::{CheckId, NodeName, ServiceId, ServiceName, folded, is_below};
pub use node::{EXTERNAL_SOURCE_KEY, GOSSIP_KEYS_META, HOST_NAME_META, NO_GOSSIP_META, Node, VERSION_META};
pub use prepared::{Failover, FailoverTarget, PreparedQuery, ServiceQuery, Template};
pub use service::{Connect, Locality, Service, ServiceAddress, ServiceKind, ServicePort, Weights};
pub use session::{
    Behavior, LOCK_DELAY_MAX, Sequencer, SequencerError, SequencerError as BadSequencer, ServiceCheck, Session, Ttl,
};
pub use template::{
    InterpolationError, InterpolationError as BadText, TemplateError, TemplateError as BadTemplate, interpolate,
};

use serde::{Deserialize, Serialize};
use std::fmt;

/// The ID and the name of the service that every server has.
#[doc(hidden)]
pub const SERVERS_SERVICE: &str = "consul";

/// A position in the replicated log, and what clients see as `X-Consul-Index`. Zero means "never".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Index(pub u64);

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
