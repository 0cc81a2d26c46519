//! Logs, the audit log and metrics.

pub mod audit;
pub mod clients;
mod cluster;
pub mod log;
pub mod log_file;
pub mod meter;
pub mod monitor;
pub mod queue;
pub(crate) mod recorder;
mod subjects;
pub mod syslog;
