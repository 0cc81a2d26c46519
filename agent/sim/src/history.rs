//! The operations of clients with their results, and the observations of nodes: the data that the invariants check.

use lictor_api::call::Reply;
use lictor_catalog::Index;
use uuid::Uuid;

/// The requested consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    Default,
    Consistent,
    Stale,
}

/// The request of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpKind {
    Put {
        key: String,
        value: String,
    },
    Cas {
        key: String,
        value: String,
        index: u64,
    },
    Delete {
        key: String,
    },
    Get {
        key: String,
        mode: ReadMode,
    },
    /// A blocking read: answered when the key's index is above `index`, or after `wait_ms`.
    Wait {
        key: String,
        index: u64,
        wait_ms: u64,
    },
    /// Creates a session.
    Open,
    Renew {
        session: Uuid,
    },
    /// Destroys a session.
    Close {
        session: Uuid,
    },
    Lock {
        key: String,
        value: String,
        session: Uuid,
    },
    Unlock {
        key: String,
        value: String,
        session: Uuid,
    },
    /// Asks for the sequencer of a lock.
    Sequencer {
        key: String,
    },
    /// Writes if this sequencer is still valid.
    Fenced {
        key: String,
        value: String,
        sequencer: String,
    },
    Other,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResult {
    /// A write was applied (`true`), or refused (`false`): a compare-and-set did not match, a lock was not acquired, or
    /// a sequencer was stale.
    Acked(bool),
    /// The session's id or the sequencer that was requested.
    Given(String),
    /// A read's value, its `ModifyIndex` and the response's index.
    Found { value: Option<String>, modified: u64, index: u64 },
    /// The operation certainly did not take effect.
    Failed(String),
    /// The operation may have taken effect.
    Unknown,
    /// Any other response.
    Replied,
}

/// One operation of a client.
#[derive(Clone, Debug)]
pub struct Op {
    pub node: usize,
    pub kind: OpKind,
    /// The world's time, in ns.
    pub begun: u64,
    /// When and how it ended; `None` while it is pending.
    pub ended: Option<(u64, OpResult)>,
    pub reply: Option<Reply>,
}

/// An `Observation`, with the node and the time at which it was made.
#[derive(Clone, Debug)]
pub struct Seen {
    pub at: u64,
    pub node: usize,
    /// What was observed.
    pub sight: Observation,
}

/// An event or a state of one node, which the simulator records for the invariants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// The server was elected, whether or not it became ready to lead.
    Elected { epoch: u64 },
    /// The server leads, and has applied everything committed before.
    Leads { epoch: u64 },
    /// The hash of the server's state at an index.
    State { applied: Index, hash: u64 },
    /// The server belongs to this cluster.
    Cluster(Uuid),
    /// The server published a lower index than before.
    WentBack { from: Index, to: Index },
    /// The server's disk filled while it led a healthy cluster, as the first of these operations began.
    LeaderDiskFull { operations: std::ops::RangeInclusive<usize> },
    /// The agent stopped by itself.
    Ended(String),
    /// The agent could not start.
    Dead(String),
}
