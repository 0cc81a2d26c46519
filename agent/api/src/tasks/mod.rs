//! The background tasks of an agent. The runtime and the simulator both run them.
//!
//! Each is an async function that never returns, over `forward::Host` and a small trait for what else it needs. Sockets, files
//! and key generation stay behind those traits.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`acl`] | servers | creates the built-in and configured tokens, deletes expired ones |
//! | [`ca`] | servers | creates the root certificate, trusts the current one |
//! | [`wan`] | servers | probes the servers of other datacenters |
//! | [`replication`] | servers | copies the primary datacenter's ACLs, config entries and roots |
//! | [`enrol`] | client agents | obtains and renews the agent's certificate |
//! | [`subscription`] | client agents | keeps the client cache up to date |
//! | [`registration`] | all | notices a restore, or the removal of the agent's node |
//! | [`conditions`] | all | looks for the agent's own problems, logs them and reports them |
//! | [`dependencies`] | all | reports which services this node looks up |

pub mod acl;
pub mod ca;
pub mod conditions;
pub mod dependencies;
pub mod enrol;
mod leader;
pub mod mesh;
pub mod registration;
pub mod replication;
pub mod subscription;
pub mod wan;

/// The log target of all tasks. Operators filter their lines by the module `agent.runtime`.
const LOG: &str = "lictor_agent::runtime";
