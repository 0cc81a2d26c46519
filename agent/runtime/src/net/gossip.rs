//! Gossip's sockets: packets over UDP, and requests over TCP on the same port. Request and response are one frame each.

use bytes::Bytes;
use lictor_gossip::DialError;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Maximum size of a request or a response, which carries the whole member list with its tags.
const BODY_MAX: u32 = 8 << 20;
/// Maximum time for a request and its response.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// Sends a gossip packet. Errors are ignored, since gossip tolerates lost packets.
pub(crate) fn send(socket: &std::net::UdpSocket, packet: &[u8], to: SocketAddr) {
    if socket.send_to(packet, to).is_err() && socket.local_addr().is_ok_and(|own| own.is_ipv4() != to.is_ipv4()) {
        // Send from a temporary socket of the other IP family. The response goes to the advertised address anyway.
        let _ = super::dial::udp(to).and_then(|other| other.send(packet));
    }
}

/// Sends one request to a member's gossip port, and reads the response.
pub async fn exchange(
    source: Option<IpAddr>,
    to: SocketAddr,
    body: &[u8],
    timeout: Duration,
    connected: impl FnOnce(),
) -> Result<Bytes, DialError> {
    let round_trip = async {
        let mut stream = super::dial::member(source, to).await?;
        connected();
        write_frame(&mut stream, body).await?;
        let length = read_length(&mut stream).await?;
        read_body(&mut stream, length).await
    };
    match tokio::time::timeout(timeout, round_trip).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Err(DialError::Refused),
        Ok(Err(_)) => Err(DialError::Unreachable),
        Err(_) => Err(DialError::TimedOut),
    }
}

/// Reads the start of a frame: the length of its body.
pub(crate) async fn read_length(stream: &mut TcpStream) -> io::Result<u32> {
    let length = stream.read_u32().await?;
    if length > BODY_MAX { Err(io::ErrorKind::InvalidData.into()) } else { Ok(length) }
}

pub(crate) async fn read_body(stream: &mut TcpStream, length: u32) -> io::Result<Bytes> {
    // Grows with the bytes that arrive: a claimed length alone allocates nothing.
    let mut body = Vec::new();
    stream.take(u64::from(length)).read_to_end(&mut body).await?;
    if body.len() == length as usize { Ok(body.into()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

pub(crate) async fn write_frame(stream: &mut TcpStream, body: &[u8]) -> io::Result<()> {
    let length = u32::try_from(body.len()).ok().filter(|length| *length <= BODY_MAX);
    stream.write_u32(length.ok_or(io::ErrorKind::InvalidInput)?).await?;
    stream.write_all(body).await?;
    stream.flush().await
}
