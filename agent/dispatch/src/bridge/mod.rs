//! The bridge to a Consul cluster, which is one more destination of requests during a migration.
//!
//! | Module | Purpose |
//! |---|---|
//! | `routing` | decides which cluster owns the rows of a request, and forwards it if Consul does |
//! | `consul` | the client: probes, failover between Consul's servers, and shared blocking queries |
//! | `operator` | the requests that start, finish and stop the bridge, and its status |
//! | `state` | the health of Consul's servers, the shares of their connections, and the leader's findings |
//!
//! The leader's task, which mirrors nodes, copies rows and imports the snapshot, is in `agent/migrate/src/bridge/`.
//!
//! # Phases
//!
//! | `Phase` | After | Requests for Consul's data |
//! |---|---|---|
//! | `Running` | the operator's start, or an attempt to finish that has failed | go to Consul |
//! | `Holding` | the operator's request to finish | wait; writes in progress complete |
//! | `Importing` | a short delay for those writes | wait |
//! | `Finished` | the import | are served here |
//! | `Stopped` | a stop before the import; the bridge can start again | fail, except reads of copied rows |
//! | `Closed` | a stop after the import; it cannot start again | are served here |
//!
//! # Invariants
//!
//! - The phase is in the log, and changes only by check-and-set on the bridge's index.
//! - Until the import, the store refuses clients' writes to Consul's data (`Command::belongs_to_consul`).
//! - The import has every write that was acknowledged through the bridge; `routing` explains why.
//! - A forwarded request carries its caller's token, never that of the bridge.
//! - A write that may have reached Consul is sent again only if its route is `Repeatable`.
//! - A transaction is applied in one cluster, or refused.

pub mod consul;
pub(crate) mod operator;
pub(crate) mod routing;
pub mod state;
