//! Health features: a service's minimum of available instances, checks that monitors run, and callers' failure reports.
//!
//! While fewer instances pass than the minimum, the store *retains* failing ones: discovery still includes them. A read
//! adds a synthetic *marker* check to each, so partial stores carry the decision in a format that every release reads.

mod callers;
mod compat;
mod contact;
mod database;
mod groups;
mod settings;
mod target;

pub use compat::{REFUSALS, is_refusal};
pub use contact::Contact;
pub use database::{PRIMARY_SUFFIX, is_mysql_url};
pub use groups::{TargetGroup, TargetVersion};
pub(crate) use settings::Settings;
pub use settings::{MINIMUM, PROBE, REPORTERS};
pub use target::{PING_CHECK, Subject, Target, TargetBasis, Test};

use crate::command::{HEALTH_LEVEL, LIVENESS_LEVEL};
use crate::model::{Check, CheckDefinition, CheckId, Index, NodeName, Service, Status, folded};
use crate::query::Instance;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

const MARKER: &str = "_retained";
pub(crate) const REACHABLE: &str = "_reachable";
const CALLERS: &str = "_callers";
/// The header that holds the [extra fields](CheckDefinition::extra) as JSON. Earlier releases pass it on unchanged.
pub const EXTRA_HEADER: &str = "X-Lictor-Definition";

/// A health decision that the leader proposes to the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthCommand {
    /// Ends the retention of instances that have failed for too long.
    Expire,
    /// Applies the results that monitors and callers have voted on.
    Verdicts(Vec<Verdict>),
}

/// The outcome of the monitors' or callers' votes on one target. It is ignored if the target has changed since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    pub(crate) node: NodeName,
    pub(crate) subject: Subject,
    pub(crate) target: u64,
    pub(crate) decision: Decision,
}

/// What a [`Verdict`] changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decision {
    /// Sets the status and the output of the target's check.
    Status(Status, String),
    /// The check is removed, since it is no longer known whether the instance is reachable, or fails its callers.
    Unknown,
    /// Deregisters the instance, or the pinged node, because it has been critical for too long.
    Deregister,
    /// As [`Self::Status`] for a check that does not pass, with the state of the target's port.
    Failure(Status, String, Contact),
}

impl HealthCommand {
    pub(crate) fn level(&self) -> u32 {
        let is_new = |verdict: &Verdict| matches!(verdict.decision, Decision::Failure(..)) || verdict.is_of_callers();
        match self {
            Self::Verdicts(verdicts) if verdicts.iter().any(is_new) => LIVENESS_LEVEL,
            Self::Verdicts(_) | Self::Expire => HEALTH_LEVEL,
        }
    }
}

impl Verdict {
    pub(crate) const fn is_of_callers(&self) -> bool {
        matches!(self.subject, Subject::Callers(_))
    }
}

impl Decision {
    /// The status, output and port state that this decision gives the check; `None` if it removes something instead.
    pub(crate) fn result(&self) -> Option<(Status, &str, Option<Contact>)> {
        match self {
            Self::Status(status, output) => Some((*status, output, None)),
            Self::Failure(status, output, contact) => Some((*status, output, Some(*contact))),
            Self::Unknown | Self::Deregister => None,
        }
    }
}

impl Check {
    pub(crate) fn marker(instance: &Service, index: Index) -> Self {
        Self {
            node: instance.node.clone(),
            id: format!("{MARKER}:{}", instance.id).into(),
            name: "Retained".to_owned(),
            status: Status::Passing,
            service_id: instance.id.clone(),
            service_name: instance.name.clone(),
            kind: MARKER.to_owned(),
            create_index: index,
            modify_index: index,
            ..Self::default()
        }
    }

    /// Whether this is the synthetic check that marks a failing instance as retained, that is, still in discovery.
    pub fn is_marker(&self) -> bool {
        self.kind == MARKER
    }

    /// Whether monitors or callers decide this check of an instance, so that the instance's agent must leave it alone.
    pub fn is_verdict(&self) -> bool {
        self.is_derived(REACHABLE) || self.is_derived(CALLERS)
    }

    /// Whether this is the check in which monitors record if an instance's address is reachable.
    pub(crate) fn is_reachability(&self) -> bool {
        self.is_derived(REACHABLE)
    }

    fn is_derived(&self, kind: &str) -> bool {
        self.kind == kind && folded(&self.id) == folded(&format!("{kind}:{}", self.service_id))
    }
}

/// Error for a check ID that is reserved for a synthetic check of another instance, such as `_reachable:<instance>`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the ID {:?} is reserved for another instance", &**.0)]
pub struct ReservedId(CheckId);

impl CheckId {
    /// Refuses this ID for a check of `service_id` if it is reserved for a synthetic check of another instance.
    pub fn ensure_unreserved(&self, service_id: &str) -> Result<(), ReservedId> {
        let id = folded(self);
        let (prefix, instance) = id.split_once(':').unwrap_or_default();
        let is_derived = [MARKER, REACHABLE, CALLERS].contains(&prefix);
        if is_derived && instance != &*folded(service_id) { Err(ReservedId(self.clone())) } else { Ok(()) }
    }
}

impl Instance {
    /// Whether the instance fails, but stays in discovery because too few of its service's instances pass.
    pub fn is_retained(&self) -> bool {
        self.checks.iter().any(|check| check.is_marker())
    }

    /// Whether `?passing` includes it.
    pub(crate) fn counts_as_passing(&self) -> bool {
        self.status() == Status::Passing || self.is_retained()
    }
}

impl CheckDefinition {
    /// The definition's fields that this struct's stored format lacks, by their API names. `EXTRA_HEADER` holds them.
    pub fn extra(&self) -> Map<String, Value> {
        self.header.get(EXTRA_HEADER).and_then(|values| serde_json::from_str(values.first()?).ok()).unwrap_or_default()
    }

    /// Replaces the fields that [`Self::extra`] returns.
    pub fn set_extra(&mut self, fields: Map<String, Value>) {
        self.header.remove(EXTRA_HEADER);
        if !fields.is_empty() {
            self.header.insert(EXTRA_HEADER.to_owned(), vec![Value::Object(fields).to_string()]);
        }
    }
}
