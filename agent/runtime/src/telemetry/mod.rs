//! Logs, the audit log and metrics.

pub mod audit;
pub mod clients;
mod cluster;
pub mod console;
pub mod figures;
pub mod log;
pub mod log_file;
pub mod meter;
pub mod monitor;
pub mod queue;
pub(crate) mod recorder;
pub mod statsd;
pub mod syslog;
pub(crate) mod throttle;
