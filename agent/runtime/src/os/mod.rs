//! All that depends on the operating system, by subject. No other module of this crate names a Unix interface.

pub mod clock;
pub mod exec;
pub mod exhaustion;
pub(crate) mod fs;
pub mod init;
pub mod machine;
pub mod open_files;
pub mod process;
pub mod service_manager;
pub mod signals;
pub mod socket;
pub(crate) mod syslog;
pub(crate) mod task;
pub(crate) mod throttle;
pub(crate) mod unix_socket;
pub mod watchdog;
