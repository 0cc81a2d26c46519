//! The versions that the agent reports.

/// The Consul version that lictor reports to clients, which test it for features.
pub const CONSUL_LEVEL: &str = "1.22.0";
/// This release of lictor.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
