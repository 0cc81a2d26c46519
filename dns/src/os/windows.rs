//! Datagrams on Windows: one socket for each address, and one datagram at a time. On the wildcard address, the routing
//! table chooses the source of a reply.

use socket2::Socket;
use std::io;
use std::net::{SocketAddr, UdpSocket};

/// Maximum number of UDP sockets on one port. Windows cannot spread queries over several.
pub(crate) const UDP_SOCKETS_MAX: usize = 1;
pub(crate) const PORT_DENIED: &str = "a process of another account holds the port (`netstat -ano`), or Windows reserves it \
     (`netsh int ipv4 show excludedportrange tcp`): release it, or set `ports.dns`";
/// `WSAEMSGSIZE`, `WSAENETRESET` and `WSAECONNRESET`: a query was too large, or an earlier reply has not arrived.
const PEER_ERRORS: [i32; 3] = [10040, 10052, 10054];

pub(super) const fn prepare_udp(_socket: &Socket, _address: SocketAddr, _share_port: bool) -> io::Result<()> {
    Ok(())
}

/// The sender of a datagram.
#[derive(Clone, Copy)]
pub(crate) struct Peer(SocketAddr);

impl Peer {
    pub(crate) const fn address(&self) -> Option<SocketAddr> {
        Some(self.0)
    }
}

pub(crate) struct BatchIo;

impl BatchIo {
    pub(crate) const CAPACITY: usize = 1;

    pub(crate) const fn new(_socket: &UdpSocket) -> Self {
        Self
    }

    pub(crate) fn receive<const N: usize>(
        &mut self,
        socket: &UdpSocket,
        buffers: &mut [[u8; N]],
        received: &mut Vec<(usize, Peer)>,
    ) -> io::Result<()> {
        // A receive that times out can lose the datagram that arrives just then. A peek cannot.
        if let Err(error) = socket.peek_from(&mut buffers[0])
            && matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock)
        {
            return Err(error);
        }
        // Receive even if the peek failed, because only a receive clears the socket's error.
        match socket.recv_from(&mut buffers[0]) {
            Ok((length, sender)) => received.push((length, Peer(sender))),
            Err(error) if error.raw_os_error().is_some_and(|code| PEER_ERRORS.contains(&code)) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    pub(crate) fn send(&mut self, socket: &UdpSocket, replies: &[Vec<u8>], peers: &[Peer]) {
        for (reply, peer) in replies.iter().zip(peers) {
            try_send(socket, reply, peer);
        }
    }
}

/// Sends one reply. If that fails, the reply is dropped, and the client retries.
pub(crate) fn try_send(socket: &UdpSocket, reply: &[u8], peer: &Peer) {
    let _ = socket.send_to(reply, peer.0);
}

/// Returns at once: Windows cannot poll a socket and a pipe together, so an idle thread wakes at each read timeout.
pub(crate) const fn wait_readable(_socket: &UdpSocket, _stop: &io::PipeReader) {}
