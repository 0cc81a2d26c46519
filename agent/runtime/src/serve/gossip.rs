//! The gossip port: passes packets and requests to the state machine.

use crate::driver::gossip::{PendingResponses, Pool};
use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::net::gossip::{TIMEOUT, read_body, read_length, write_frame};
use crate::net::listener::{self, Listeners};
use crate::os::socket::PacketReceiver;
use crate::os::task;
use crate::telemetry::meter::Metric;
use bytes::Bytes;
use futures_util::FutureExt as _;
use std::io;
use std::sync::Arc;
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;

/// Maximum number of requests served at the same time.
const REQUESTS_MAX: usize = 256;
/// Maximum total size of the member lists that are being received, and of those being sent, in bytes.
const LIST_BYTES_MAX: usize = 32 << 20;
/// Bodies of up to this many bytes are exempt from `LIST_BYTES_MAX`, so that probes and joins never wait for memory.
const SHORT_BODY_MAX: u32 = 64 << 10;
/// Size of the receive buffer in bytes. lictor's packets are shorter, so foreign ones are recognised by their length.
const PACKET_MAX: usize = 2048;

/// The remaining memory for member lists in each direction, with one permit for each byte.
struct ListMemory {
    requests: Semaphore,
    responses: Semaphore,
}

/// Passes every packet to the agent.
pub(crate) async fn receive(socket: UdpSocket, handle: Arc<Handle>) {
    receive_in(Pool::Lan, socket, handle).await;
}

pub(crate) async fn receive_in(pool: Pool, socket: UdpSocket, handle: Arc<Handle>) {
    let socket = match PacketReceiver::new(socket) {
        Ok(socket) => socket,
        Err(error) => return tracing::error!("gossip cannot receive packets: {error}"),
    };
    let mut buffer = vec![0; PACKET_MAX];
    loop {
        // A receive error only reports another member's closed port (ICMP); this socket still works.
        let Ok((length, from)) = socket.receive(&mut buffer).await else { continue };
        handle.meter.count(Metric::UdpReceived, length);
        let bytes = Bytes::copy_from_slice(&buffer[..length]);
        let _ = handle.mailbox.push(Lane::Gossip, pool.packet(from, bytes));
    }
}

/// Serves requests until the task is dropped.
pub(crate) async fn serve(listener: Listeners, handle: Arc<Handle>, responses: Arc<PendingResponses>) {
    serve_in(Pool::Lan, listener, handle, responses).await;
}

pub(crate) async fn serve_in(pool: Pool, listener: Listeners, handle: Arc<Handle>, responses: Arc<PendingResponses>) {
    let slots = Arc::new(Semaphore::new(REQUESTS_MAX));
    let memory =
        Arc::new(ListMemory { requests: Semaphore::new(LIST_BYTES_MAX), responses: Semaphore::new(LIST_BYTES_MAX) });
    loop {
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        let (stream, _) = listener::next(|| listener.accept()).await;
        handle.meter.count(Metric::TcpAccept, 1);
        let handle = Arc::clone(&handle);
        let responses = Arc::clone(&responses);
        let memory = Arc::clone(&memory);
        task::spawn(async move {
            let ticket = handle.ticket();
            let served = request(pool, stream, ticket, &handle, &responses, &memory);
            let _ = tokio::time::timeout(TIMEOUT, served).await;
            responses.remove(ticket);
            drop(slot);
        });
    }
}

async fn request(
    pool: Pool,
    mut stream: TcpStream,
    ticket: u64,
    handle: &Handle,
    responses: &PendingResponses,
    memory: &ListMemory,
) -> io::Result<()> {
    let length = read_length(&mut stream).await?;
    let received = memory.requests.acquire_many(list_bytes(length)).await.map_err(io::Error::other)?;
    let body = read_body(&mut stream, length).await?;
    if is_closed(&stream) {
        return Ok(());
    }

    let response = responses.register(ticket);
    if handle.mailbox.push(Lane::Gossip, pool.request(ticket, body)).is_err() {
        return Ok(());
    }
    let response = response.await.map_err(io::Error::other)?;
    drop(received);

    let length = u32::try_from(response.len()).map_err(io::Error::other)?;
    // Fail rather than wait for memory, since a waiting response would occupy it too. The caller retries.
    let _sent = memory.responses.try_acquire_many(list_bytes(length)).map_err(io::Error::other)?;
    handle.meter.count(Metric::TcpSent, response.len());
    write_frame(&mut stream, &response).await
}

const fn list_bytes(length: u32) -> u32 {
    if length > SHORT_BODY_MAX { length } else { 0 }
}

/// Whether the caller has given up, as it may have while its connection waited to be accepted.
fn is_closed(stream: &TcpStream) -> bool {
    matches!(stream.peek(&mut [0]).now_or_never(), Some(Ok(0) | Err(_)))
}
