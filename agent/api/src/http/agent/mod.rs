//! `/v1/agent/...`: the state of the agent itself. Never forwarded; only `agent/service` blocks.

pub mod checks;
pub(super) mod drain;
pub mod health;
pub mod identity;
pub(crate) mod insight;
pub mod maintenance;
pub mod members;
pub mod services;
pub mod stats;
