//! The client side of the HTTP API, for the sidecar, the xDS server and the commands.
//!
//! The crate has no I/O and needs no particular runtime: an [`Agent`] supplies the transport and the clock.

mod agent;

pub use agent::{Agent, AgentError, DEFAULT_POLICY_HEADER, Request, Response, escape, knows_leader};
