//! The clock, the process's limits, signals and children, and the service manager.

pub mod clock;
pub mod init;
pub mod lack;
pub mod limits;
pub mod machine;
pub mod manager;
pub mod process;
pub mod signals;
pub(crate) mod task;
pub(crate) mod throttle;
pub mod watchdog;
