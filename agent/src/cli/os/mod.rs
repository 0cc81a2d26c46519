//! The commands' direct use of the operating system, one file for each subject. The rest of `cli` is portable.

#[cfg_attr(windows, path = "windows/fs.rs")]
pub(super) mod fs;
pub(super) mod host;
#[cfg_attr(windows, path = "windows/interfaces.rs")]
mod interfaces;
pub(super) mod net;
pub(super) mod netns;
#[cfg_attr(windows, path = "windows/process.rs")]
pub(super) mod process;

use super::verb::CommandError;
use std::path::Path;

/// The directories of the packaged systemd unit.
pub(super) const PACKAGE_CONFIG_DIR: &str = "/etc/lictor.d";
pub(super) const PACKAGE_DATA_DIR: &str = "/var/lib/lictor";

pub(super) const HAS_UNIX_SOCKETS: bool = cfg!(unix);

/// Refuses a command on Windows, before it has any effect.
pub(super) fn require_unix(command: &str) -> Result<(), CommandError> {
    if cfg!(unix) {
        return Ok(());
    }
    Err(CommandError::Refused(format!(
        "`{command}` is not available on Windows; register the service with the agent, and find others through DNS or HTTP"
    )))
}

/// A path for the configuration of a server, which runs on Linux wherever its files are made.
pub(super) fn server_path(path: &Path) -> String {
    path.display().to_string().replace(std::path::MAIN_SEPARATOR, "/")
}

/// Whether `path` names the executable `name`.
pub(super) fn is_program_named(path: &Path, name: &str) -> bool {
    let found = if cfg!(windows) { path.file_stem() } else { path.file_name() };
    found == Some(name.as_ref())
}

/// Whether a terminal understands escape sequences. Windows Terminal does, but the older console prints them.
pub(super) fn terminal_has_styles() -> bool {
    cfg!(unix) || std::env::var_os("WT_SESSION").is_some()
}
