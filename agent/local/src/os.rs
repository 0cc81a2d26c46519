//! The commands that differ between operating systems.

/// Prints a launchd service's state as `systemctl is-active` would. The name is an argument, so the shell does not parse it.
const LAUNCHD_SCRIPT: &str =
    r#"launchctl print "system/$0" | grep -q '^.state = running$' && echo active || { echo inactive; exit 3; }"#;

/// A command that prints `active` and exits with 0 if the service runs, and otherwise prints its state.
pub(crate) fn service_state_command(service: &str) -> Vec<String> {
    let command = if cfg!(target_os = "macos") {
        ["/bin/sh", "-c", LAUNCHD_SCRIPT, service]
    } else {
        ["systemctl", "is-active", "--", service]
    };
    command.map(str::to_owned).into()
}
