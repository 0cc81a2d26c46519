//! Runs the tasks of [`lictor_dispatch::tasks`], with the files and keys that they need, and the loops that report on the agent.
//!
//! Most of the tasks' logic is in `lictor_dispatch`, where the simulator runs it too. This module adds what needs a
//! real machine. `assemble/tasks.rs` spawns the tasks that the configuration calls for.
//!
//! - Security: `enrol` obtains and renews a client agent's settings and certificate, `ca` maintains the cluster's CA,
//!   and `acl` runs the leader's work for ACLs.
//! - Files: `cache` runs the subscription of the client cache and persists that cache, `boot` records the machine's
//!   boot, `backups` saves a server's replica on a schedule, and `audit` notices servers that leave with their logs.
//! - Reports: `conditions` examines the agent, `dependencies` reports which services its clients use, `metrics` ends
//!   each interval, `statsd` sends the metrics, and `liveness` serves the service manager's watchdog.

pub mod acl;
pub(crate) mod audit;
pub(crate) mod backups;
pub(crate) mod boot;
pub mod ca;
pub mod cache;
pub mod conditions;
pub mod dependencies;
pub mod enrol;
pub(crate) mod liveness;
pub mod metrics;
pub mod statsd;
