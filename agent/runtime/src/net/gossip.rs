//! Gossip's sockets: packets over UDP, and requests over TCP on the same port. Request and answer are one frame each.

use super::listener;
use crate::driver::handle::Handle;
use crate::driver::mailbox::Lane;
use crate::os::task;
use crate::telemetry::meter::Event as Figure;
use bytes::Bytes;
use lictor_base::sync::lock;
use lictor_core::event::{Event, WanEvent};
use lictor_gossip::DialError;
use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, oneshot};

/// Maximum size of a request or an answer, which carries the whole member list with its tags.
const BODY_MAX: u32 = 8 << 20;
/// Maximum time for a request and its answer.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of requests served at the same time.
const REQUESTS_MAX: usize = 256;
/// Longer than any packet that lictor sends, so that foreign ones are recognised by their length.
const PACKET_MAX: usize = 2048;

/// The membership that a socket belongs to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pool {
    Lan,
    Wan,
}

impl Pool {
    const fn packet(self, from: SocketAddr, bytes: Bytes) -> Event {
        match self {
            Self::Lan => Event::Packet { from, bytes },
            Self::Wan => Event::Wan(WanEvent::Packet { from, bytes }),
        }
    }

    const fn request(self, ticket: u64, body: Bytes) -> Event {
        match self {
            Self::Lan => Event::GossipAsked { ticket, body },
            Self::Wan => Event::Wan(WanEvent::Request { ticket, body }),
        }
    }

    const fn response(self, dial: u64, answer: Result<Bytes, DialError>) -> Event {
        match self {
            Self::Lan => Event::GossipAnswered { dial, answer },
            Self::Wan => Event::Wan(WanEvent::Response { dial, answer }),
        }
    }
}

/// Requests that wait for the agent's answer.
#[derive(Debug, Default)]
pub struct Answers(Mutex<HashMap<u64, oneshot::Sender<Bytes>>>);

impl Answers {
    pub fn give(&self, ticket: u64, body: Bytes) {
        let asker = lock(&self.0).remove(&ticket);
        if let Some(asker) = asker {
            let _ = asker.send(body);
        }
    }

    fn expect(&self, ticket: u64) -> oneshot::Receiver<Bytes> {
        let (sender, receiver) = oneshot::channel();
        lock(&self.0).insert(ticket, sender);
        receiver
    }

    fn forget(&self, ticket: u64) {
        lock(&self.0).remove(&ticket);
    }
}

/// Errors are ignored: gossip tolerates lost packets.
pub(crate) fn send(socket: &std::net::UdpSocket, packet: &[u8], to: SocketAddr) {
    if socket.send_to(packet, to).is_err() && socket.local_addr().is_ok_and(|own| own.is_ipv4() != to.is_ipv4()) {
        // The response comes to the advertised address.
        let _ = super::dial::udp(to).and_then(|other| other.send(packet));
    }
}

/// Passes every packet to the agent.
pub async fn receive(socket: UdpSocket, handle: Arc<Handle>) {
    receive_in(Pool::Lan, socket, handle).await;
}

pub(crate) async fn receive_in(pool: Pool, socket: UdpSocket, handle: Arc<Handle>) {
    let mut buffer = vec![0; PACKET_MAX];
    loop {
        // Such an error reports the closed port of another member; this socket still works.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        handle.meter.count(Figure::UdpReceived, length);
        let bytes = Bytes::copy_from_slice(&buffer[..length]);
        let _ = handle.mailbox.push(Lane::Gossip, pool.packet(from, bytes));
    }
}

/// Serves requests until the task is dropped.
pub async fn serve(listener: TcpListener, handle: Arc<Handle>, answers: Arc<Answers>) {
    serve_in(Pool::Lan, listener, handle, answers).await;
}

pub(crate) async fn serve_in(pool: Pool, listener: TcpListener, handle: Arc<Handle>, answers: Arc<Answers>) {
    let places = Arc::new(Semaphore::new(REQUESTS_MAX));
    loop {
        let Ok(place) = Arc::clone(&places).acquire_owned().await else { return };
        let (stream, _) = listener::next(|| listener.accept()).await;
        handle.meter.count(Figure::TcpAccept, 1);
        let handle = Arc::clone(&handle);
        let answers = Arc::clone(&answers);
        task::spawn(async move {
            let _ = tokio::time::timeout(TIMEOUT, request(pool, stream, &handle, &answers)).await;
            drop(place);
        });
    }
}

async fn request(pool: Pool, mut stream: TcpStream, handle: &Handle, answers: &Answers) -> io::Result<()> {
    let body = read_frame(&mut stream).await?;
    let ticket = handle.ticket();
    let answer = answers.expect(ticket);
    if handle.mailbox.push(Lane::Gossip, pool.request(ticket, body)).is_ok()
        && let Ok(Ok(answer)) = tokio::time::timeout(TIMEOUT, answer).await
    {
        handle.meter.count(Figure::TcpSent, answer.len());
        write_frame(&mut stream, &answer).await?;
    }
    answers.forget(ticket);
    Ok(())
}

/// Sends a request to a member over TCP and passes the answer to the agent.
pub async fn dial(to: SocketAddr, dial: u64, body: Bytes, handle: Arc<Handle>) {
    dial_in(Pool::Lan, to, dial, body, handle).await;
}

pub(crate) async fn dial_in(pool: Pool, to: SocketAddr, dial: u64, body: Bytes, handle: Arc<Handle>) {
    let connected = || {
        handle.meter.count(Figure::TcpConnect, 1);
        handle.meter.count(Figure::TcpSent, body.len());
    };
    let addresses = &handle.facts.config.addresses;
    let source = match pool {
        Pool::Lan => Some(addresses.serf_lan),
        Pool::Wan => addresses.serf_wan,
    };
    let answer = exchange(source.map(|source| source.ip()), to, &body, TIMEOUT, connected).await;
    let _ = handle.mailbox.push(Lane::Gossip, pool.response(dial, answer));
}

/// Sends one request to a member's gossip port, and reads the response.
pub async fn exchange(
    source: Option<IpAddr>,
    to: SocketAddr,
    body: &[u8],
    timeout: Duration,
    connected: impl FnOnce(),
) -> Result<Bytes, DialError> {
    let asked = async {
        let mut stream = super::dial::member(source, to).await?;
        connected();
        write_frame(&mut stream, body).await?;
        read_frame(&mut stream).await
    };
    match tokio::time::timeout(timeout, asked).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Err(DialError::Refused),
        Ok(Err(_)) => Err(DialError::Unreachable),
        Err(_) => Err(DialError::TimedOut),
    }
}

async fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let length = stream.read_u32().await?;
    if length > BODY_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    // Grows with the bytes that arrive: a claimed length alone allocates nothing.
    let mut body = Vec::new();
    stream.take(u64::from(length)).read_to_end(&mut body).await?;
    if body.len() == length as usize { Ok(body.into()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
}

async fn write_frame(stream: &mut TcpStream, body: &[u8]) -> io::Result<()> {
    let length = u32::try_from(body.len()).ok().filter(|length| *length <= BODY_MAX);
    stream.write_u32(length.ok_or(io::ErrorKind::InvalidInput)?).await?;
    stream.write_all(body).await?;
    stream.flush().await
}
