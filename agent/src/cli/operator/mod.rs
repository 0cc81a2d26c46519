//! `operator`: tools for cluster operators.

pub(crate) mod autopilot;
pub(crate) mod notify;
pub(crate) mod raft;
pub(crate) mod replication;
pub(crate) mod upgrade;
pub(crate) mod usage;
