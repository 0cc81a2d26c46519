//! Logs, the audit log and metrics.
//!
//! `log` starts the log and connects its destinations: the console, `log_file`, `syslog`, and `monitor` for clients of
//! the HTTP API. `queue` puts standard error behind a queue. The last three drop lines, and report their number, rather
//! than wait for a slow reader. `audit` writes a separate log of clients' requests, by default through `change_log`.
//!
//! `meter` names the metrics, counts them without a lock (`recorder`), and reports them in intervals. `cluster` and
//! `subjects` add the leader's gauges of the whole datacenter, and `clients` counts the DNS queries of each client. The
//! metrics are not sent from here: the HTTP API serves them, and `background::statsd` pushes them.

pub mod audit;
mod change_log;
pub mod clients;
mod cluster;
pub mod log;
pub mod log_file;
pub(crate) mod meter;
pub mod monitor;
pub mod queue;
pub(crate) mod recorder;
mod subjects;
pub mod syslog;
