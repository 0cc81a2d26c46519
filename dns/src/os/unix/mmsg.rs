//! Linux: many datagrams with one system call, by `recvmmsg` and `sendmmsg`.

use super::Peer;
use super::packet_info::{self, SourceAddress};
use nix::sys::socket::{MsgFlags, MultiHeaders, SockaddrStorage, recvmmsg, sendmmsg};
use std::io;
use std::net::UdpSocket;
use std::os::fd::AsRawFd as _;

/// The message headers for one socket, allocated once.
pub(crate) struct BatchIo {
    incoming: MultiHeaders<SockaddrStorage>,
    outgoing: MultiHeaders<SockaddrStorage>,
}

impl BatchIo {
    /// Maximum number of datagrams in a batch.
    pub(crate) const CAPACITY: usize = 32;

    pub(crate) fn new(socket: &UdpSocket) -> Self {
        let headers = || MultiHeaders::preallocate(Self::CAPACITY, packet_info::buffer(socket));
        Self { incoming: headers(), outgoing: headers() }
    }

    /// Waits for one datagram, and also takes those that have already arrived. Appends the length and the sender of
    /// each to `received`, in the order of `buffers`.
    pub(crate) fn receive<const N: usize>(
        &mut self,
        socket: &UdpSocket,
        buffers: &mut [[u8; N]],
        received: &mut Vec<(usize, Peer)>,
    ) -> io::Result<()> {
        let fd = socket.as_raw_fd();
        let mut slices: Vec<_> = buffers.iter_mut().map(|buffer| [io::IoSliceMut::new(buffer)]).collect();
        let messages = recvmmsg(fd, &mut self.incoming, slices.iter_mut(), MsgFlags::MSG_WAITFORONE, None)?;
        received.extend(messages.map(|message| (message.bytes, Peer::of(&message))));
        Ok(())
    }

    /// Sends each peer the reply at its position. One that cannot be sent is skipped, so that it does not stop those
    /// behind it.
    pub(crate) fn send(&mut self, socket: &UdpSocket, replies: &[Vec<u8>], peers: &[Peer]) {
        let slices: Vec<_> = replies.iter().map(|reply| [io::IoSlice::new(reply)]).collect();
        let addresses: Vec<_> = peers.iter().map(|peer| Some(peer.remote)).collect();
        let mut done = 0;
        while done < peers.len() {
            // nix takes one control message for a whole call, so only replies with the same source address share one.
            let local = peers[done].local;
            let end = done + peers[done..].iter().take_while(|peer| peer.local == local).count();
            let source = local.map(SourceAddress::new);
            let control = source.as_ref().map(SourceAddress::control_message);
            let sent = sendmmsg(
                socket.as_raw_fd(),
                &mut self.outgoing,
                &slices[done..end],
                &addresses[done..end],
                control.as_slice(),
                MsgFlags::empty(),
            );
            done += sent.map_or(1, |sent| sent.count().max(1));
        }
    }
}
