//! The simulator: a whole cluster as one value, in one thread, determined by one seed.
//!
//! Every node runs the real agent, hub, log store, handlers and background tasks. Only their environment is simulated:
//! the network, the disk's bytes, the clocks, randomness, cryptography, and the endpoints of health checks. Requests
//! take the same path as in production, through [`lictor_dispatch::forward`], in futures that the simulator polls itself.
//! The rest of `runtime` is reimplemented here, with the same order of events.
//!
//! The simulator makes none of the agent's decisions, and uses only its own clock and RNG. Two runs of one seed
//! therefore have the same trace, and the tests check that.
//!
//! A [`World`] is the cluster, which a test can drive by hand. A [`Simulation`] is a simulation run that injects the faults
//! of a seed, and [`violated_invariants`] then lists the invariants that it violated. [`large`] measures the servers' work in
//! clusters of many agents, and whether loaded servers recover. Only there does work take time (`cpu`).

#[cfg(test)]
mod ageing_tests;
mod background;
#[cfg(test)]
mod bridge_tests;
mod bug;
mod client;
mod clock;
mod connection;
mod cpu;
mod discovery;
mod disk;
mod dns;
mod effects;
mod fault;
mod federation;
#[cfg(test)]
mod health_tests;
mod history;
#[cfg(test)]
mod home_tests;
mod host;
mod hub;
mod invariant;
pub mod large;
pub mod linear;
#[cfg(test)]
mod link_tests;
mod locks;
mod logs;
mod net;
#[cfg(test)]
mod network_tests;
mod node;
#[cfg(test)]
mod outage_tests;
mod production;
#[cfg(test)]
mod quorum_tests;
#[cfg(test)]
mod read_tests;
#[cfg(test)]
mod registry_tests;
#[cfg(test)]
mod removal_tests;
#[cfg(test)]
mod retry_tests;
mod roster;
mod rpc;
mod simulation;
mod stream;
mod task;
mod tls;
mod trace;
mod traffic;
#[cfg(test)]
mod upgrade_tests;
mod watchers;
mod world;

pub use bug::Bug;
pub use client::call;
pub use clock::Clock;
pub use disk::{ByteDisk, MountedFile, has_segments};
pub use fault::names as fault_names;
pub use history::{Observation, Op, OpKind, OpResult, ReadMode, Seen};
pub use invariant::{INVARIANTS, Invariant, violated_invariants};
pub use logs::{CommittedCommand, Election, Logs, Position};
pub use net::{Endpoint, Net};
pub use node::{Node, Process};
pub use simulation::{Death, Plan, Simulation};
pub use world::{MS, SECOND, Setup, World};
