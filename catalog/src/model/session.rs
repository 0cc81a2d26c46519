//! Sessions, which hold locks while they live.

use super::{CheckId, Index, NodeName};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use uuid::Uuid;

/// A session lives until it is destroyed, its time to live has passed without a renewal, its node is removed, or one of
/// its checks turns critical or is removed. It never changes: a renewal is invisible to readers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// Chosen at random by the leader.
    pub id: Uuid,
    /// A name chosen by its creator.
    pub name: String,
    /// The node that it depends on.
    pub node: NodeName,
    /// Checks of the node that must not be critical.
    pub node_checks: Vec<CheckId>,
    /// Checks of services on the node that must not be critical.
    pub service_checks: Vec<ServiceCheck>,
    /// How long the keys that it held cannot be locked after its end, up to [`LOCK_DELAY_MAX`].
    pub lock_delay: Duration,
    /// What becomes of the keys it holds when it ends.
    pub behavior: Behavior,
    /// How long it lives unless it is renewed.
    pub ttl: Ttl,
    /// The entry of the log that created it.
    pub create_index: Index,
}

/// Maximum lock-delay, whatever a session asks for.
pub const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);

impl Session {
    /// Every check that must not be critical.
    pub fn checks(&self) -> impl Iterator<Item = &CheckId> {
        self.node_checks.iter().chain(self.service_checks.iter().map(|check| &check.id))
    }
}

/// A check of a service, as a session names it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceCheck {
    /// The check.
    pub id: CheckId,
    /// Empty or `default`, the only namespace. [`Self::older`] stores a marker here instead.
    pub namespace: String,
}

/// Stored in `ServiceCheck::namespace` to mark a check from the legacy field `Checks`. It is not a valid namespace.
const OLDER: &str = "(Checks)";

impl ServiceCheck {
    /// A check from `Checks`, a field of older clients, which do not distinguish the checks of nodes from those of
    /// services. The session has no separate list for them.
    pub fn older(id: CheckId) -> Self {
        Self { id, namespace: OLDER.to_owned() }
    }

    /// Whether the check comes from the legacy field `Checks`: see [`Self::older`].
    pub fn is_older(&self) -> bool {
        self.namespace == OLDER
    }
}

/// What becomes of the keys that a session holds when it ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Behavior {
    /// The keys stay, unlocked.
    #[default]
    Release,
    /// The keys are deleted.
    Delete,
}

impl Behavior {
    /// The word used on the wire.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Delete => "delete",
        }
    }
}

/// The TTL of a session or of DNS answers. The text is kept, because clients must get back what they wrote (`60s` must
/// not become `1m0s`). A session's `span` may be longer than its text says.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ttl {
    /// The time to live, in log time; zero: forever.
    pub span: Duration,
    /// The TTL as the client wrote it.
    pub text: String,
}

/// Proof of having held a lock: a service that is given it can tell the current holder from a former one (Burrows, "The
/// Chubby lock service", OSDI 2006, §2.4).
///
/// As text: `<lock index>.<session>.<key>`. It is stale as soon as the key is unlocked, locked anew or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequencer {
    /// The key that is locked.
    pub key: String,
    /// The key's `LockIndex` while the session held the lock: the number of acquisitions until then.
    pub lock_index: u64,
    /// The session that held it.
    pub session: Uuid,
}

impl fmt::Display for Sequencer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.lock_index, self.session, self.key)
    }
}

/// A text that is not a sequencer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequencerError;

impl fmt::Display for SequencerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a sequencer: expected <lock index>.<session>.<key>, as /v1/lock/sequencer/<key> gives it")
    }
}

impl std::error::Error for SequencerError {}

impl FromStr for Sequencer {
    type Err = SequencerError;

    /// Takes only what [`fmt::Display`] writes: neither `+7` nor a UUID in braces, so that one sequencer has one text.
    fn from_str(text: &str) -> Result<Self, SequencerError> {
        let read = || {
            let mut parts = text.splitn(3, '.');
            let lock_index = parts.next()?.parse().ok()?;
            let session = Uuid::try_parse(parts.next()?).ok()?;
            Some(Self { key: parts.next()?.to_owned(), lock_index, session })
        };
        read().filter(|sequencer: &Self| sequencer.to_string() == text).ok_or(SequencerError)
    }
}
