//! Socket operations that differ between operating systems.

use socket2::{SockRef, Socket, TcpKeepalive};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
#[cfg(unix)]
use tokio::io::{Interest, unix::AsyncFd};

/// Why a port is denied, and the remedy.
pub(crate) const PORT_DENIED: &str = if cfg!(windows) {
    "a process of another account holds the port (`netstat -ano`), or Windows reserves it \
     (`netsh int ipv4 show excludedportrange tcp`): release it"
} else {
    "ports below 1024 need a privilege: run with CAP_NET_BIND_SERVICE"
};
/// The remedy if a socket for ICMP is denied.
pub(crate) const PING_DENIED: &str = if cfg!(windows) {
    "run it as an administrator"
} else {
    "add its group to net.ipv4.ping_group_range, or give it CAP_NET_RAW"
};

/// Another descriptor of a socket, which no child inherits: one that outlives the agent would keep the port.
pub(crate) fn duplicate<S: From<Socket>>(socket: SockRef<'_>) -> io::Result<S> {
    let copy = socket.try_clone()?;
    #[cfg(windows)]
    copy.set_no_inherit(true)?;
    Ok(copy.into())
}

/// The address to connect to. Unix takes the wildcard address for this machine, whereas Windows refuses it.
pub(crate) fn destination(ip: IpAddr) -> IpAddr {
    match ip {
        _ if cfg!(unix) || !ip.is_unspecified() => ip,
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    }
}

/// Receives as much of a datagram as fits, and returns that length. Windows would report a longer one as an error.
pub(crate) async fn receive_start(socket: &tokio::net::UdpSocket, buffer: &mut [u8]) -> io::Result<usize> {
    const WSAEMSGSIZE: i32 = 10040;
    match socket.recv(buffer).await {
        Err(error) if cfg!(windows) && error.raw_os_error() == Some(WSAEMSGSIZE) => Ok(buffer.len()),
        result => result,
    }
}

/// Has the kernel probe an `idle` connection, and close one whose peer does not respond. This wakes no process.
pub(crate) fn keep_alive(socket: &Socket, idle: Duration, interval: Duration, probes: u32) -> io::Result<()> {
    // TCP keepalive does not run while sent bytes are unacknowledged, so limit that state to the same time.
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
