//! The I/O that the local state asks the runtime to perform.

use super::record::RecordKey;
use crate::checks::{Probe, Run};
use lictor_catalog::model::CheckId;

/// Identifies a change that waits until it is persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// An output of the local state, which does no I/O itself. The host must carry effects out in order.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Write these records durably, in order, then call [`super::Local::persisted`] with the ticket. Without a ticket,
    /// the change is in effect already, and a failed write should be repeated. Effects must be carried out in order.
    Persist { ticket: Option<Ticket>, writes: Vec<Write> },
    /// Execute a probe and pass its outcome to [`super::Local::outcome`].
    Start { run: Run, check: CheckId, probe: Probe },
    /// Cancel a run. Its outcome is still awaited.
    Stop(Run),
    /// [`super::Local::view`] has changed: publish it, and tell [`super::AntiEntropy`].
    Changed,
    /// A warning to log.
    Warn(String),
}

/// One record to write or remove.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    Put {
        key: RecordKey,
        content: Vec<u8>,
    },
    /// Removing a record that does not exist is not an error.
    Remove(RecordKey),
}

impl Write {
    /// The key of the record that is written or removed.
    pub const fn key(&self) -> &RecordKey {
        match self {
            Self::Put { key, .. } | Self::Remove(key) => key,
        }
    }
}
