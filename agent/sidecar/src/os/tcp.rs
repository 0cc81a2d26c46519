//! TCP features that only Linux has.

use socket2::SockRef;
use std::io;
use std::time::Duration;

/// Whether a socket on this machine listens on the port or has a connection there. `None` without Linux's `/proc`.
pub(crate) fn is_port_active(port: u16) -> Option<bool> {
    const ESTABLISHED: &str = "01";
    const LISTEN: &str = "0A";
    let ipv4 = std::fs::read_to_string("/proc/net/tcp").ok()?;
    let ipv6 = std::fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
    let suffix = format!(":{port:04X}");
    Some(ipv4.lines().chain(ipv6.lines()).any(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        matches!(fields[..], [_, local, _, ESTABLISHED | LISTEN, ..] if local.ends_with(&suffix))
    }))
}

/// Makes the connection fail if sent data stays unacknowledged for this long. Does nothing on other systems.
#[cfg(target_os = "linux")]
pub(crate) fn set_acknowledgement_timeout(socket: &SockRef<'_>, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn set_acknowledgement_timeout(_socket: &SockRef<'_>, _timeout: Duration) -> io::Result<()> {
    Ok(())
}
