//! The probes that differ between operating systems.

use crate::checks::Probe;
use std::time::Duration;

/// Prints a launchd service's state as `systemctl is-active` would. The name is an argument, so the shell does not parse it.
const LAUNCHD_SCRIPT: &str =
    r#"launchctl print "system/$0" | grep -q '^.state = running$' && echo active || { echo inactive; exit 3; }"#;

/// On Unix, a command that prints `active` and exits with 0 if the service runs, and otherwise prints its state.
pub(crate) fn service_probe(service: &str, timeout: Duration, output_max: usize) -> Probe {
    if cfg!(windows) {
        return Probe::WindowsService { name: service.to_owned(), timeout };
    }
    let command = if cfg!(target_os = "macos") {
        ["/bin/sh", "-c", LAUNCHD_SCRIPT, service]
    } else {
        ["systemctl", "is-active", "--", service]
    };
    Probe::Script { args: command.map(str::to_owned).into(), timeout, output_max }
}
