//! Transactions as values: their operations, results and errors.
//!
//! The operations of a [`Txn`] see what those before them did. Either all of them are done, or none. A transaction that
//! only reads never enters the log: it is a [`Query`](crate::Query). Transactions are applied in `store/txn.rs`.

use crate::command::{Deregister, KvCommand};
use crate::model::{Check, CheckId, Index, KvRow, Node, NodeName, Sequencer, Service, ServiceId};
use crate::store::Refusal;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// A transaction: operations that are applied in order, either all or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Txn {
    /// A lock that must still be held; otherwise all operations are refused.
    pub fence: Option<Sequencer>,
    /// The operations, in order.
    pub ops: Vec<TxnOp>,
}

/// One operation of a transaction. It acts like the standalone command, but a failed condition fails the transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnOp {
    /// Reads rows, or checks a condition on them.
    Look(TxnLook),
    /// Changes keys.
    Kv(KvCommand),
    /// Creates or changes a row; given an index, only if its `modify_index` equals it (0 means "must not exist").
    Put(TxnPut, Option<Index>),
    /// Removes something; given an index, only if it is there and its `modify_index` equals it.
    Remove(Deregister, Option<Index>),
}

/// A row of the catalog that is to be written. Services and checks name the node that they are on, which must be there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnPut {
    /// A node.
    Node(Box<Node>),
    /// An instance.
    Service(Box<Service>),
    /// A check.
    Check(Box<Check>),
}

/// A read-only operation of a transaction. Consul's verb is given in parentheses.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TxnLook {
    /// A key, which must be there (`get`).
    Key(String),
    /// A key, or an empty one in its place (`get-or-empty`).
    KeyOrEmpty(String),
    /// Every key under a prefix (`get-tree`).
    Tree(String),
    /// A key whose `modify_index` must be this (`check-index`).
    KeyIndex(String, Index),
    /// A key whose lock this session must hold; the empty text means no session (`check-session`).
    KeyHolder(String, String),
    /// A key that must not be there (`check-not-exists`).
    NoKey(String),
    /// A node by its id; without one, by its name.
    Node(Option<Uuid>, NodeName),
    /// An instance.
    Service(NodeName, ServiceId),
    /// A check.
    Check(NodeName, CheckId),
}

/// The result of a transaction: the rows that its operations read or wrote, or every operation that failed.
pub type TxnResult = Result<Vec<TxnRow>, Vec<TxnFailure>>;

/// A row that an operation of a transaction has read or written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnRow {
    /// A key that was read.
    Key(KvRow),
    /// A key that was written or checked, and is returned without its value.
    KeyOnly(KvRow),
    /// A key that `get-or-empty` did not find.
    EmptyKey(String),
    /// A node.
    Node(Arc<Node>),
    /// An instance.
    Service(Arc<Service>),
    /// A check.
    Check(Arc<Check>),
}

/// An operation that failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnFailure {
    /// The operation's position in the transaction, from 0.
    pub op: usize,
    /// Why the operation failed.
    pub fault: TxnFault,
}

/// Why an operation failed. The HTTP API formats the message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnFault {
    /// The operation's target does not exist.
    Missing(TxnTarget),
    /// The target was not set, since its index is not the expected one.
    StaleSet(TxnTarget),
    /// The target was not removed, since its index is not the expected one.
    StaleRemove(TxnTarget),
    /// The key is there, and must not be.
    KeyExists(String),
    /// `check-index` names a key that does not exist.
    NoIndex(String),
    /// The key has another index.
    OtherIndex {
        /// The key.
        key: String,
        /// The key's `modify_index`.
        found: Index,
        /// The index that the operation expected.
        wanted: Index,
    },
    /// `check-session` names a key that does not exist.
    NoHolder(String),
    /// The lock on the key is not held, or by another session.
    OtherHolder {
        /// The key.
        key: String,
        /// The session that holds it.
        found: Option<Uuid>,
        /// The session that should hold it.
        wanted: String,
    },
    /// Another session holds the lock on the key.
    Locked(String),
    /// The key's lock-delay is still running.
    LockDelayed(String),
    /// The session does not hold the lock on the key.
    NotHeld(String),
    /// The current state does not allow the command.
    Refused(Refusal),
}

/// The row that an operation refers to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TxnTarget {
    /// A key.
    Key(String),
    /// A node.
    Node(NodeName),
    /// An instance.
    Service(NodeName, ServiceId),
    /// A check.
    Check(NodeName, CheckId),
}
