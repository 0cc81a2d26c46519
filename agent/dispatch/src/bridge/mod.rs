//! The bridge to a Consul cluster.

pub mod consul;
pub(crate) mod operator;
pub(crate) mod routing;
pub mod state;
