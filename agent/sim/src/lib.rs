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

mod applications;
mod background;
mod bug;
mod chat;
mod client;
mod clock;
mod connection;
mod cpu;
mod deploys;
mod discovery;
mod disk;
mod dns;
mod effects;
mod enrolment;
mod fault;
mod federation;
mod held;
mod history;
mod host;
mod hub;
mod invariant;
pub mod large;
pub mod linear;
mod locks;
mod logs;
mod net;
mod node;
mod production;
mod revocation;
mod roster;
mod rpc;
#[cfg(test)]
mod scenarios;
mod simulation;
mod stream;
mod task;
mod tls;
mod trace;
mod traffic;
mod watchers;
mod world;

pub use bug::Bug;
pub use client::call;
pub use clock::Clock;
pub use disk::{ByteDisk, MountedFile, has_segments};
pub use fault::names as fault_names;
pub use held::names as held_fault_names;
pub use history::{Observation, Op, OpKind, OpResult, ReadMode, Seen};
pub use invariant::{INVARIANTS, Invariant, violated_invariants};
pub use logs::{CommittedCommand, Election, Logs, Position};
pub use net::{Endpoint, Net};
pub use node::{Node, Process};
pub use simulation::{Death, Plan, Simulation};
pub use world::{MS, SECOND, Setup, World};
