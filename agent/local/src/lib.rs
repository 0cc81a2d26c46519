//! The services and checks of this agent: kept on disk, and synced to the catalog.
//!
//! [`Local`] holds them, and applies each [`Change`]. [`checks`] schedules the checks and judges their results. After a
//! change, the caller passes `Local` to [`AntiEntropy::local_changed`], which compares it with the catalog and returns
//! [`SyncEffect`]s; their results go to [`AntiEntropy::fetched`] and [`AntiEntropy::pushed`]. Nothing here does I/O.

mod alias;
mod change;
mod check_state;
pub mod checks;
mod commit;
mod contact;
mod credential;
mod effect;
mod expose;
pub mod extension;
mod maintenance;
#[doc(hidden)]
pub mod malformed;
pub mod meta;
mod os;
mod ports;
mod publisher;
mod record;
pub mod records;
mod removal;
mod restore;
mod service_state;
mod sidecar;
mod spec;
mod state;
mod sync;
mod user_events;
mod validate;

#[cfg(test)]
mod state_tests;
#[cfg(test)]
mod sync_tests;

pub use change::{Change, Refused};
pub use credential::{Credential, RegistrationToken};
pub use effect::{Effect, Ticket, Write};
pub use maintenance::Drain;
#[doc(hidden)]
pub use maintenance::check as maintenance_check;
pub use ports::PortRanges;
pub use record::{RecordDecodeError, RecordKey, RecordKind};
pub use service_state::DeniedServices;
pub use sidecar::is_sidecar_of;
pub use spec::{ServiceSpec, with_agent_defaults};
pub use state::Key;
pub use state::{Acceptance, ChecksById, Local, LocalOptions, Services};
pub use sync::{AntiEntropy, FetchResult, SyncEffect, SyncError, SyncOptions, SyncTicket, WithdrawnServices};
pub use user_events::ReceivedEvents;
