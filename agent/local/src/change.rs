//! Changes to the services and checks of this agent.

use super::maintenance::Drain;
use super::spec::ServiceSpec;
use crate::checks::CheckSpec;
use lictor_catalog::Refusal;
use lictor_catalog::model::{CheckId, ServiceId, Status};
use lictor_catalog::shared_node::CheckReplacement;

/// One change of local state, made completely or not at all. It is answered when it is persisted and synced to the
/// catalog.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// The service and the checks inside its definition. A registration of the same id replaces the service.
    RegisterService {
        spec: ServiceSpec,
        replace_checks: CheckReplacement,
    },
    DeregisterService(ServiceId),
    RegisterCheck(CheckSpec),
    DeregisterCheck(CheckId),
    /// `pass`, `warn`, `fail` and `update` of a TTL check.
    UpdateCheck {
        id: CheckId,
        status: Status,
        output: String,
    },
    /// `Some(reason)` enables (an empty reason means the default one), `None` disables.
    ServiceMaintenance(ServiceId, Option<String>),
    NodeMaintenance(Option<String>),
    /// Begins a drain, or replaces its reason and its end.
    Drain(Drain),
    /// Ends the drain of a service, or of the node if the id is empty.
    EndDrain(ServiceId),
    /// As [`Self::RegisterService`], for the result of [`ServiceSpec::sidecar`]. It is deregistered with its service.
    RegisterSidecar {
        spec: ServiceSpec,
        replace_checks: CheckReplacement,
    },
    /// Says whether the central defaults give a proxy `Expose.Checks`. No client can send it.
    InheritExposedChecks {
        proxy: ServiceId,
        is_enabled: bool,
    },
}

impl Change {
    /// The service that it registers.
    #[doc(hidden)]
    pub(crate) const fn service_spec(&self) -> Option<&ServiceSpec> {
        match self {
            Self::RegisterService { spec, .. } | Self::RegisterSidecar { spec, .. } => Some(spec),
            _ => None,
        }
    }
}

/// Why a change was refused; nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error("Unknown service ID {0:?}. Ensure that the service ID is passed, not the service name.")]
    UnknownService(String),
    #[error("Unknown check ID {0:?}. Ensure that the check ID is passed, not the check name.")]
    UnknownCheck(String),
    #[error("ServiceID {0:?} does not exist")]
    NoSuchServiceForCheck(String),
    #[error("CheckID {0:?} does not have associated TTL")]
    NotTtl(String),
    #[error(
        "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or 'enable_local_script_checks' to true"
    )]
    ScriptsDisabled,
    #[error(
        "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true"
    )]
    RemoteScriptsDisabled,
    #[error("check {0:?} is never run: its service reports it, or it follows other checks")]
    NotRun(String),
    #[error("{0} changes wait for the disk already; try again when it has caught up")]
    Busy(usize),
    #[error("the registration could not be written to {0}; free space or mend the disk, then try again")]
    NotPersisted(String),
    #[error(
        "check {0:?} is maintenance that no drain began, so a drain cannot end it, now or later; use \"lictor maint -disable\""
    )]
    InMaintenance(String),
    #[error("the servers refused the drain: {0:?}")]
    DrainRefused(Box<Refusal>),
    #[error(
        "No cluster leader confirmed that enough instances remain, so the drain was not made; try again, or drain \
         without min-available"
    )]
    DrainUnconfirmed,
    #[error("no port provided for sidecar_service and none left in the configured range [{0}, {1}]")]
    NoSidecarPort(u16, u16),
    #[error("no port provided for sidecar_service and auto-assignment disabled in config")]
    SidecarPortsDisabled,
    #[error("Invalid check: {0}")]
    InvalidCheck(String),
}
