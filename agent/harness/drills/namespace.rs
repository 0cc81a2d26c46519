//! The namespaces in which a drill may mount disks and cut machines off. They end with this program.

use lictor_harness::cluster::Result;
use lictor_harness::namespace::{run, unshare};
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

const MARK: &str = "LICTOR_DRILLS_NAMESPACE";

/// Replaces this process with the same program in new mount and network namespaces, unless that has happened.
pub fn enter() -> Result<()> {
    if std::env::var_os(MARK).is_some() {
        // The rule for local addresses must follow those of a partition.
        return ["link set lo up", "rule add priority 2 lookup local", "rule delete priority 0"]
            .into_iter()
            .try_for_each(ip);
    }
    let mut command = unshare(&["--mount", "--net"])?;
    Err(command.arg(std::env::current_exe()?).args(std::env::args_os().skip(1)).env(MARK, "1").exec().into())
}

/// Drops all packets from and to an address, or lets them pass again.
pub fn set_cut_off(address: Ipv4Addr, is_cut_off: bool) -> Result<()> {
    let verb = if is_cut_off { "add" } else { "delete" };
    ["from", "to"].iter().try_for_each(|side| ip(&format!("rule {verb} priority 1 {side} {address} blackhole")))
}

fn ip(arguments: &str) -> Result<()> {
    run(Command::new("ip").args(arguments.split(' ')))
}
