//! Systems without `recvmmsg`, such as macOS: a batch is one datagram. The methods are those of `mmsg.rs`.

use super::{Peer, packet_info, send_one};
use nix::sys::socket::{MsgFlags, recvmsg};
use std::io;
use std::net::UdpSocket;
use std::os::fd::AsRawFd as _;

pub(crate) struct BatchIo {
    control: Option<Vec<u8>>,
}

impl BatchIo {
    pub(crate) const CAPACITY: usize = 1;

    pub(crate) fn new(socket: &UdpSocket) -> Self {
        Self { control: packet_info::buffer(socket) }
    }

    pub(crate) fn receive<const N: usize>(
        &mut self,
        socket: &UdpSocket,
        buffers: &mut [[u8; N]],
        received: &mut Vec<(usize, Peer)>,
    ) -> io::Result<()> {
        let mut slices = [io::IoSliceMut::new(&mut buffers[0])];
        let message = recvmsg(socket.as_raw_fd(), &mut slices, self.control.as_deref_mut(), MsgFlags::empty())?;
        received.push((message.bytes, Peer::of(&message)));
        Ok(())
    }

    pub(crate) fn send(&mut self, socket: &UdpSocket, replies: &[Vec<u8>], peers: &[Peer]) {
        for (reply, peer) in replies.iter().zip(peers) {
            send_one(socket, reply, peer, MsgFlags::empty());
        }
    }
}
