//! The agent as one state machine: gossip, local services and, on a server, the replicated catalog.
//!
//! [`agent::Agent`] takes [`event::Event`]s and returns [`effect::Effect`]s. It does no I/O, so the runtime and the
//! simulator drive it alike. In each turn the driver:
//!
//! 1. calls [`Agent::step`](agent::Agent::step) for each queued event, in the order of [`event::Lane`];
//! 2. calls [`Agent::finish`](agent::Agent::finish), and carries out the effects in order;
//! 3. waits for another event, or until [`Agent::deadline`](agent::Agent::deadline).
//!
//! Readers never call the agent. They load the last published [`view::View`] and [`view::LocalView`].
//! [`server`] holds the replica and the leader's work.
//!
//! The leader writes gossip's members into the catalog, chooses the voters, and ends expired sessions. It also logs the
//! servers' health and the time of day, so that any server can report them without a leader. [`owned`] responds to a
//! registration once the catalog has it, or after 3 s, or at once if no server is known.

pub mod act;
pub mod agent;
pub mod archive;
pub mod conditions;
pub mod contacts;
pub mod effect;
pub mod event;
mod members;
pub mod order;
pub mod owned;
pub mod report;
pub mod server;
pub mod unserved;
pub mod upgrade;
pub mod view;
pub mod wan;
