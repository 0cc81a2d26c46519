//! Datagrams on Unix.

#[cfg(target_os = "linux")]
mod mmsg;
mod packet_info;
// Also built for the tests on Linux, which would otherwise never compile it.
#[cfg(any(test, not(target_os = "linux")))]
mod single;

#[cfg(target_os = "linux")]
pub(crate) use mmsg::BatchIo;
#[cfg(not(target_os = "linux"))]
pub(crate) use single::BatchIo;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{MsgFlags, RecvMsg, SockaddrStorage, sendmsg};
use packet_info::SourceAddress;
use socket2::Socket;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd as _, AsRawFd as _};

/// Maximum number of UDP sockets on one port: unlimited, since `SO_REUSEPORT` spreads queries over any number.
pub(crate) const UDP_SOCKETS_MAX: usize = usize::MAX;
pub(crate) const PORT_DENIED: &str =
    "ports below 1024 need CAP_NET_BIND_SERVICE: grant it, or set `ports.dns` to a higher port";

pub(super) fn prepare_udp(socket: &Socket, address: SocketAddr, share_port: bool) -> io::Result<()> {
    if share_port {
        socket.set_reuse_port(true)?;
    }
    if address.ip().is_unspecified() {
        packet_info::enable(socket, address.ip())?;
    }
    Ok(())
}

/// The sender of a datagram, and the local address that it was sent to.
#[derive(Clone, Copy)]
pub(crate) struct Peer {
    remote: SockaddrStorage,
    /// The reply must come from this address (RFC 2181 §4.1). `None` on a socket that is bound to one address, where
    /// the kernel ensures that.
    local: Option<IpAddr>,
}

impl Peer {
    fn of(message: &RecvMsg<'_, '_, SockaddrStorage>) -> Self {
        let local = message.cmsgs().ok().and_then(|mut all| all.find_map(|control| packet_info::destination(&control)));
        // The kernel always names the sender of a datagram. If it did not, port 0 would get no reply.
        let remote = message.address.unwrap_or_else(|| SocketAddr::from(([0; 4], 0)).into());
        Self { remote, local }
    }

    /// The sender's address; `None` if it is not an IP address.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        let v4 = self.remote.as_sockaddr_in().map(|v4| SocketAddr::from((v4.ip(), v4.port())));
        v4.or_else(|| self.remote.as_sockaddr_in6().map(|v6| SocketAddr::from((v6.ip(), v6.port()))))
    }
}

/// Sends one reply without blocking. A full socket drops it, as a congested network would; the client retries.
pub(crate) fn try_send(socket: &UdpSocket, reply: &[u8], peer: &Peer) {
    send_one(socket, reply, peer, MsgFlags::MSG_DONTWAIT);
}

fn send_one(socket: &UdpSocket, reply: &[u8], peer: &Peer, flags: MsgFlags) {
    let source = peer.local.map(SourceAddress::new);
    let control = source.as_ref().map(SourceAddress::control_message);
    let _ = sendmsg(socket.as_raw_fd(), &[io::IoSlice::new(reply)], control.as_slice(), flags, Some(&peer.remote));
}

/// Blocks until a datagram arrives or the other end of `stop` is closed. It may also return earlier.
pub(crate) fn wait_readable(socket: &UdpSocket, stop: &io::PipeReader) {
    let mut files = [socket.as_fd(), stop.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
    // A lasting error is reported by the next receive.
    let _ = poll(&mut files, PollTimeout::NONE);
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::fcntl::{FcntlArg, FdFlag, fcntl};
    use std::net::Ipv4Addr;
    use std::time::Duration;

    #[test]
    fn sockets_are_closed_on_exec() {
        let (udp, tcp) = crate::server::bind((Ipv4Addr::LOCALHOST, 0).into(), 2).expect("binds");
        for fd in udp.iter().map(UdpSocket::as_fd).chain([tcp.as_fd()]) {
            let flags = FdFlag::from_bits_truncate(fcntl(fd, FcntlArg::F_GETFD).expect("is open"));
            assert!(flags.contains(FdFlag::FD_CLOEXEC));
        }
    }

    #[test]
    fn without_batches_a_wildcard_socket_replies_from_the_queried_address() {
        // Only Linux has more than one loopback address by default.
        let queried = if cfg!(target_os = "linux") { Ipv4Addr::new(127, 0, 0, 2) } else { Ipv4Addr::LOCALHOST };
        let server = crate::os::bind_udp((Ipv4Addr::UNSPECIFIED, 0).into(), false).expect("binds");
        let queried = SocketAddr::from((queried, server.local_addr().expect("bound").port()));
        let client = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("binds");
        for socket in [&server, &client] {
            socket.set_read_timeout(Some(Duration::from_secs(10))).expect("sets");
        }
        client.send_to(b"query", queried).expect("sends");

        let mut io = single::BatchIo::new(&server);
        let mut buffers = [[0; 16]; single::BatchIo::CAPACITY];
        let mut received = Vec::new();
        io.receive(&server, &mut buffers, &mut received).expect("receives");
        let (length, peer) = received[0];
        assert_eq!(&buffers[0][..length], b"query");
        assert_eq!(peer.address(), client.local_addr().ok());

        io.send(&server, &[b"reply".to_vec()], &[peer]);
        assert_eq!(client.recv_from(&mut [0; 16]).expect("replies"), (5, queried));
    }
}
