//! Programs to copy from, and programs that demonstrate lictor.
//!
//! `register`, `srv_lookup` and `sidecar` are for copying: they talk HTTP and DNS to the local agent, as a client in
//! any language would, and use nothing of this project, not even this library. They need an agent: `cargo run --release
//! -- agent -dev`.
//!
//! `leader_election`, `semaphore`, `barrier` and `queue` are for copying too, together with `line.rs`, on which all
//! four are based.
//!
//! `three_servers`, `coordination`, `load`, `figures` and `watchers` start their own cluster of real agents, with
//! [`cluster`]; `drills` a secure one, with [`production`].
//!
//! Each is run by its name: `cargo run --example register`.

pub mod cluster;
pub mod production;
