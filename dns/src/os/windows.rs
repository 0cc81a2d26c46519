//! Datagrams on Windows: one socket for each address, and one datagram at a time. On the wildcard address, the routing
//! table chooses the source of a reply.

use socket2::Socket;
use std::io;
use std::net::{SocketAddr, UdpSocket};

/// Sockets cannot share the queries of one port.
pub(crate) const UDP_SOCKETS_MAX: usize = 1;
const WSAEMSGSIZE: i32 = 10040;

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
        let peeked = match socket.peek_from(&mut buffers[0]) {
            Err(error) if !is_oversized(&error) => Err(error),
            _ => Ok(()),
        };
        match peeked.and_then(|()| socket.recv_from(&mut buffers[0])) {
            Ok((length, sender)) => received.push((length, Peer(sender))),
            // A reset reports that the client of an earlier reply has gone. Neither says anything about this socket.
            Err(error) if is_oversized(&error) || error.kind() == io::ErrorKind::ConnectionReset => {}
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

fn is_oversized(error: &io::Error) -> bool {
    error.raw_os_error() == Some(WSAEMSGSIZE)
}

/// A reply that cannot be sent is dropped; the client retries.
pub(crate) fn try_send(socket: &UdpSocket, reply: &[u8], peer: &Peer) {
    let _ = socket.send_to(reply, peer.0);
}

/// Windows cannot wait for a socket and a pipe together, so an idle thread wakes at each read timeout.
pub(crate) const fn wait_readable(_socket: &UdpSocket, _stop: &io::PipeReader) {}
