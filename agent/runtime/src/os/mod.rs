//! All that depends on the operating system, by subject. No other module of this crate names a system's interface.
//!
//! Where a subject has little in common between the systems, `windows/` has its own file with the same items.

pub mod clock;
pub(crate) mod docker;
#[cfg_attr(windows, path = "windows/exec.rs")]
pub mod exec;
pub mod exhaustion;
pub(crate) mod fs;
pub(crate) mod group;
pub mod init;
#[cfg_attr(windows, path = "windows/machine.rs")]
pub mod machine;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod notify_relay;
#[cfg_attr(windows, path = "windows/open_files.rs")]
pub mod open_files;
#[cfg_attr(windows, path = "windows/process.rs")]
pub mod process;
#[cfg_attr(windows, path = "windows/service_manager.rs")]
pub mod service_manager;
#[cfg_attr(windows, path = "windows/signals.rs")]
pub mod signals;
pub mod socket;
pub(crate) mod support;
#[cfg_attr(windows, path = "windows/syslog.rs")]
pub(crate) mod syslog;
pub(crate) mod task;
pub(crate) mod throttle;
#[cfg_attr(windows, path = "windows/unix_socket.rs")]
pub(crate) mod unix_socket;
#[cfg(unix)]
pub mod watchdog;

/// The variable from which commands read an invitation.
pub const INVITATION_VARIABLE: &str = "LICTOR_INVITATION";
/// The variable that names a file with one.
pub const INVITATION_FILE_VARIABLE: &str = "LICTOR_INVITATION_FILE";

/// Keeps an invitation in this process's environment from a child, which could enrol further machines with it.
pub fn hide_invitation(command: &mut tokio::process::Command) {
    command
        .env_remove(INVITATION_VARIABLE)
        .env_remove(INVITATION_FILE_VARIABLE)
        .env_remove("LICTOR_SIDECAR_INVITATION");
}
