//! One ICMP echo (RFC 792, RFC 4443), over a datagram socket where the system allows it, or else a raw one.

use super::{Execution, failed};
use crate::net::lookup::lookup;
use crate::os::clock;
use crate::os::socket::{PING_DENIED, receive_start};
use lictor_local::checks::Outcome;
use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::UdpSocket;

const ADDRESSES_MAX: usize = 4;
/// Size of an echo message in bytes: a header of 8, and a payload that identifies the request.
const ECHO_SIZE: usize = 16;

impl Execution<'_> {
    pub(super) async fn ping(&self, host: &str, limit: Duration) -> Outcome {
        let ping = async {
            let mut echoes = Vec::new();
            let mut problem = io::Error::from(io::ErrorKind::NotFound);
            for peer in self.allowed(lookup(host, 0, limit).await?, false)?.into_iter().take(ADDRESSES_MAX) {
                let protocol = Some(if peer.is_ipv4() { Protocol::ICMPV4 } else { Protocol::ICMPV6 });
                let open = |kind| Socket::new(Domain::for_address(peer), kind, protocol);
                match open(Type::DGRAM).or_else(|_| open(Type::RAW)) {
                    Ok(socket) => echoes.push(Box::pin(echo(socket, peer))),
                    Err(error) => problem = error,
                }
            }
            if echoes.is_empty() {
                return Ok(Outcome::Forbidden(format!("the agent cannot ping: {problem}; {PING_DENIED}")));
            }
            futures_util::future::select_ok(echoes).await.map(|_| Outcome::Connected)
        };
        ping.await.unwrap_or_else(|error: io::Error| failed("ping", "", &error))
    }
}

async fn echo(socket: Socket, peer: SocketAddr) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    socket.connect(&peer.into())?;
    let socket = UdpSocket::from_std(socket.into())?;

    let (request_type, reply_type) = if peer.is_ipv4() { (8, 0) } else { (128, 129) };
    let payload = clock::now().0.to_be_bytes();
    let mut request = [[request_type, 0, 0, 0, payload[6], payload[7], 0, 1], payload].concat();
    // The system computes the checksum of ICMPv6.
    if peer.is_ipv4() {
        let sum: u32 = request.chunks(2).map(|word| u32::from(u16::from_be_bytes([word[0], word[1]]))).sum();
        let sum = (sum & 0xffff) + (sum >> 16);
        request[2..4].copy_from_slice(&(!(sum + (sum >> 16)) as u16).to_be_bytes());
    }
    socket.send(&request).await?;

    loop {
        // The IP header may come first.
        let mut packet = [0; 128];
        let size = receive_start(&socket, &mut packet).await?;
        if packet[..size]
            .last_chunk::<ECHO_SIZE>()
            .is_some_and(|reply| reply[0] == reply_type && reply.ends_with(&payload))
        {
            return Ok(());
        }
    }
}
