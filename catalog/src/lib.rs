//! The replicated catalog of a lictor datacenter, as a pure value.
//!
//! A [`Store`] holds nodes and their coordinates, services, checks, keys, sessions, prepared queries, access control,
//! config entries and the roots that sign certificates. It changes only by [`Store::apply`], one [`Command`] at a time, in the order of the replicated
//! log; every server that applies the same commands holds the same store. A clone of a store is a snapshot and costs
//! O(1). Reads are [`Query`] values, evaluated by pure functions in [`query`].
//!
//! This crate opens no socket and no file, starts no thread, reads no clock, and has no source of randomness. It knows
//! JSON only for the documents of the [`mesh`]. The proposer of a command resolves times, ids and tokens into it.

pub mod acl;
pub mod acme;
#[doc(hidden)]
pub mod bridge;
pub mod command;
mod cost;
mod diff;
#[doc(hidden)]
pub mod enrolment;
#[doc(hidden)]
pub mod health;
pub mod mesh;
pub mod model;
pub mod notification;
pub mod query;
pub mod replication;
#[doc(hidden)]
pub mod shared_node;
mod splitmix;
pub mod store;
pub mod txn;
pub mod wan_address;

pub use acl::{AllowAll, Authorizer};
pub use command::{
    AclCommand, AclKey, AclRow, Command, Deregister, Entry, KvCommand, MeshCommand, PreparedCommand, Register,
    RestoreCommand, SessionCommand,
};
pub use model::{
    Authority, Autopilot, Check, Coordinate, Index, KvEntry, KvRow, Node, NodeCoordinate, PreparedQuery, Sequencer,
    Service, Session, Status,
};
pub use query::{Executed, Execution, Instance, MeshQuery, MeshRows, Query, Rows};
pub use splitmix::SplitMix64;
pub use store::{Applied, Damaged, Outcome, Refusal, Restore, Scope, Store, Touched, Watch};
pub use txn::{Txn, TxnFailure, TxnFault, TxnLook, TxnOp, TxnPut, TxnResult, TxnRow, TxnTarget};
