//! The gossip port: passes packets and requests to the state machine.

use crate::driver::gossip::{PendingResponses, Pool};
use crate::handle::Handle;
use crate::handle::mailbox::Lane;
use crate::net::gossip::{TIMEOUT, read_frame, write_frame};
use crate::net::listener;
use crate::os::task;
use crate::telemetry::meter::Metric;
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;

/// Maximum number of requests served at the same time.
const REQUESTS_MAX: usize = 256;
/// Longer than any packet that lictor sends, so that foreign ones are recognised by their length.
const PACKET_MAX: usize = 2048;

/// Passes every packet to the agent.
pub async fn receive(socket: UdpSocket, handle: Arc<Handle>) {
    receive_in(Pool::Lan, socket, handle).await;
}

pub(crate) async fn receive_in(pool: Pool, socket: UdpSocket, handle: Arc<Handle>) {
    let mut buffer = vec![0; PACKET_MAX];
    loop {
        // Such an error reports the closed port of another member; this socket still works.
        let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
        handle.meter.count(Metric::UdpReceived, length);
        let bytes = Bytes::copy_from_slice(&buffer[..length]);
        let _ = handle.mailbox.push(Lane::Gossip, pool.packet(from, bytes));
    }
}

/// Serves requests until the task is dropped.
pub async fn serve(listener: TcpListener, handle: Arc<Handle>, responses: Arc<PendingResponses>) {
    serve_in(Pool::Lan, listener, handle, responses).await;
}

pub(crate) async fn serve_in(pool: Pool, listener: TcpListener, handle: Arc<Handle>, responses: Arc<PendingResponses>) {
    let slots = Arc::new(Semaphore::new(REQUESTS_MAX));
    loop {
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        let (stream, _) = listener::next(|| listener.accept()).await;
        handle.meter.count(Metric::TcpAccept, 1);
        let handle = Arc::clone(&handle);
        let responses = Arc::clone(&responses);
        task::spawn(async move {
            let _ = tokio::time::timeout(TIMEOUT, request(pool, stream, &handle, &responses)).await;
            drop(slot);
        });
    }
}

async fn request(pool: Pool, mut stream: TcpStream, handle: &Handle, responses: &PendingResponses) -> io::Result<()> {
    let body = read_frame(&mut stream).await?;
    let ticket = handle.ticket();
    let response = responses.register(ticket);
    if handle.mailbox.push(Lane::Gossip, pool.request(ticket, body)).is_ok()
        && let Ok(Ok(response)) = tokio::time::timeout(TIMEOUT, response).await
    {
        handle.meter.count(Metric::TcpSent, response.len());
        write_frame(&mut stream, &response).await?;
    }
    responses.remove(ticket);
    Ok(())
}
