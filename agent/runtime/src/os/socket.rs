//! What not every system can do with sockets.

use socket2::{Socket, TcpKeepalive};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
#[cfg(unix)]
use tokio::io::{Interest, unix::AsyncFd};

/// Has the kernel probe an `idle` connection, and close one whose peer does not respond. This wakes no process.
pub(crate) fn keep_alive(socket: &Socket, idle: Duration, interval: Duration, probes: u32) -> io::Result<()> {
    // Keepalive pauses while bytes are unacknowledged.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(idle + interval * probes))?;
    set_keepalive(socket, idle, interval, probes)
}

/// As [`keep_alive`], but unacknowledged bytes have the system's own timeout.
pub(crate) fn set_keepalive(socket: &Socket, idle: Duration, interval: Duration, probes: u32) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(idle).with_interval(interval);
    match socket.set_tcp_keepalive(&keepalive.clone().with_retries(probes)) {
        // Windows Server 2016 and Wine have a fixed number of probes.
        Err(_) if cfg!(windows) => socket.set_tcp_keepalive(&keepalive),
        result => result,
    }
}

/// Lets a listener bind although connections of an earlier one have not timed out.
pub(crate) fn allow_rebinding(socket: &Socket) -> io::Result<()> {
    // Windows does that by default, and this option would admit a second listener there.
    socket.set_reuse_address(cfg!(unix))
}

/// Keeps the kernel from queueing more than this many unsent bytes, where it can be told so.
pub fn limit_unsent(socket: &Socket, bytes: u32) {
    #[cfg(target_os = "linux")]
    let _ = socket.set_tcp_notsent_lowat(bytes);
    #[cfg(not(target_os = "linux"))]
    let _ = (socket, bytes);
}

/// A UDP socket on which another thread sends. tokio's own type would wake the runtime after each packet that is sent.
#[cfg(unix)]
pub(crate) struct PacketReceiver(AsyncFd<std::net::UdpSocket>);

#[cfg(unix)]
impl PacketReceiver {
    #[expect(deprecated, reason = "its successor is unsafe, and a UdpSocket owns its descriptor")]
    pub(crate) fn new(socket: tokio::net::UdpSocket) -> io::Result<Self> {
        AsyncFd::with_interest(socket.into_std()?, Interest::READABLE).map(Self)
    }

    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.async_io(Interest::READABLE, |socket| socket.recv_from(buffer)).await
    }
}

#[cfg(windows)]
pub(crate) struct PacketReceiver(tokio::net::UdpSocket);

#[cfg(windows)]
impl PacketReceiver {
    pub(crate) const fn new(socket: tokio::net::UdpSocket) -> io::Result<Self> {
        Ok(Self(socket))
    }

    pub(crate) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)> {
        self.0.recv_from(buffer).await
    }
}
