//! Options of TCP sockets that not every system has.

use socket2::{Socket, TcpKeepalive};
use std::io;
use std::time::Duration;

/// Has the kernel probe an `idle` connection, and close one whose peer does not respond. This wakes no process.
pub(crate) fn keep_alive(socket: &Socket, idle: Duration, interval: Duration, probes: u32) -> io::Result<()> {
    // Keepalive pauses while bytes are unacknowledged.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(idle + interval * probes))?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(probes))
}

/// Keeps the kernel from queueing more than this many unsent bytes, where it can be told so.
pub fn limit_unsent(socket: &Socket, bytes: u32) {
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_notsent_lowat(bytes);
    #[cfg(not(target_os = "linux"))]
    let _ = (socket, bytes);
}
