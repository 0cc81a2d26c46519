//! The services and checks of this agent: kept on disk, and synced to the catalog.

mod admit;
mod alias;
mod change;
mod commit;
mod credential;
mod diff;
mod effect;
mod heard;
mod maintenance;
#[cfg(feature = "malformed")]
pub(crate) mod malformed;
mod record;
mod remote;
mod restore;
mod retry;
mod spec;
mod state;
mod sync;

#[cfg(test)]
mod state_tests;
#[cfg(test)]
mod sync_tests;

pub use change::{Change, Refused};
pub use credential::Credential;
pub use effect::{Effect, Ticket, Write};
pub use heard::Heard;
pub use record::{BadRecord, RecordKey, RecordKind};
pub use spec::ServiceSpec;
pub(crate) use spec::tagged_addresses;
pub(crate) use state::Key;
pub use state::{Acceptance, ChecksById, Local, LocalOptions, Services};
pub use sync::{Fetched, Sync, SyncEffect, SyncError, SyncOptions, SyncTicket};
