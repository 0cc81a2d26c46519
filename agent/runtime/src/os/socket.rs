//! What not every system can do with sockets.

use socket2::{Socket, TcpKeepalive};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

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

/// A UDP socket on which another thread sends. tokio's own type would wake the runtime after each packet that is sent.
pub(crate) struct PacketReceiver(AsyncFd<UdpSocket>);

impl PacketReceiver {
    #[expect(deprecated, reason = "its successor is unsafe, and a UdpSocket owns its descriptor")]
    pub(crate) fn new(socket: tokio::net::UdpSocket) -> io::Result<Self> {
        AsyncFd::with_interest(socket.into_std()?, Interest::READABLE).map(Self)
    }

    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.async_io(Interest::READABLE, |socket| socket.recv_from(buffer)).await
    }
}
