//! The clock, the process's limits, signals and children, and the service manager.

pub mod clock;
pub mod exhaustion;
pub mod init;
pub mod machine;
pub mod open_files;
pub mod process;
pub mod service_manager;
pub mod signals;
pub(crate) mod task;
pub(crate) mod throttle;
pub mod watchdog;
