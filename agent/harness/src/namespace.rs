//! Commands in Linux namespaces, where they may mount disks and change the network without affecting the machine.

use crate::cluster::Result;
use std::process::Command;

/// An `unshare` command with these long flags, to which the caller adds a program. That program runs as root of the
/// namespaces. Fails if this user may not create or use them.
pub fn unshare(flags: &[&str]) -> Result<Command> {
    // In a user namespace, root cannot read the checkout of another user.
    let mut probe = r#"test -x "$0""#.to_owned();
    // Some systems allow a namespace, but no change in it.
    if flags.contains(&"--net") {
        probe += " && ip link set lo up";
    }
    if flags.contains(&"--mount") {
        probe += " && mount -t tmpfs none /tmp";
    }
    let attempt = |user: &[&str]| -> Result<Command> {
        let mut command = Command::new("unshare");
        command.args(user).args(flags);
        let mut trial = Command::new(command.get_program());
        run(trial.args(command.get_args()).args(["sh", "-c", &probe]).arg(std::env::current_exe()?))?;
        Ok(command)
    };
    attempt(&["--map-root-user"]).or_else(|_| attempt(&[]))
}

/// Runs a command. If it fails, the error has its standard error.
pub fn run(command: &mut Command) -> Result<()> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim()).into());
    }
    Ok(())
}
