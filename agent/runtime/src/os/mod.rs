//! All that depends on the operating system, by subject. Only tests name a system's interface elsewhere in this crate.
//!
//! Where a subject has little in common between the systems, `windows/` has its own file with the same items.
//!
//! The only other module of the crate that it uses is `crate::console`.
//!
//! - Child processes: `exec` starts a program with the original limit of open files. `process` spawns a child, and
//!   signals it or its process group. `group` kills that group on drop. `init` reaps orphans as PID 1, and `watchdog`
//!   ends a program whose supervisor was killed. `hide_invitation` removes invitations from a child's environment.
//! - This process: `clock`, `signals`, `runtime_thread`; `task` and `single_task`, which spawn tokio tasks.
//! - Service managers: `service_manager` reports this process's state to systemd or Windows. On Linux, `notify_relay`
//!   passes the messages of a sidecar's program on to systemd.
//! - Resources: `open_files` raises and divides the limit of open files, `exhaustion` recognizes a lack of resources,
//!   and `machine` describes the machine. `throttle` limits the rate of log lines.
//! - Files and sockets: `fs`, `socket`, `unix_socket`, `syslog` and `docker`.
//!
//! `support` names the settings that this system cannot serve.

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
pub mod notify_relay;
#[cfg_attr(windows, path = "windows/open_files.rs")]
pub mod open_files;
#[cfg_attr(windows, path = "windows/process.rs")]
pub mod process;
pub(crate) mod runtime_thread;
#[cfg_attr(windows, path = "windows/service_manager.rs")]
pub mod service_manager;
#[cfg_attr(windows, path = "windows/signals.rs")]
pub mod signals;
pub(crate) mod single_task;
pub mod socket;
pub(crate) mod support;
#[cfg_attr(windows, path = "windows/syslog.rs")]
pub(crate) mod syslog;
pub(crate) mod task;
pub(crate) mod throttle;
#[cfg_attr(windows, path = "windows/unix_socket.rs")]
pub(crate) mod unix_socket;
#[cfg(unix)]
mod watchdog;

/// The variable from which commands read an invitation.
pub const INVITATION_VARIABLE: &str = "LICTOR_INVITATION";
/// The environment variable that names a file with an invitation.
pub const INVITATION_FILE_VARIABLE: &str = "LICTOR_INVITATION_FILE";

/// Removes invitations from a child's environment, since the child could enrol further machines with them.
pub fn hide_invitation(command: &mut tokio::process::Command) {
    command
        .env_remove(INVITATION_VARIABLE)
        .env_remove(INVITATION_FILE_VARIABLE)
        .env_remove("LICTOR_SIDECAR_INVITATION");
}
