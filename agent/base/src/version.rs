//! The versions that the agent reports.

/// The release of Consul that clients test for.
pub const CONSUL_LEVEL: &str = "1.22.0";
/// This release of lictor.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
