//! Runs the tasks of [`lictor_dispatch::tasks`], with the files and keys that they need, and the loops that report on the agent.

pub mod acl;
pub(crate) mod backups;
pub(crate) mod boot;
pub mod ca;
pub mod cache;
pub mod conditions;
pub mod dependencies;
pub mod enrol;
pub mod liveness;
pub mod metrics;
pub mod statsd;
