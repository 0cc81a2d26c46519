//! Accepts connections for HTTP, gRPC, RPC, gossip and the sidecar.

use crate::os::open_files::{self, Descriptor};
use std::io;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};

/// Delay after a failed accept. The usual cause is a lack of file descriptors, so other connections get time to end.
const RETRY: Duration = Duration::from_millis(50);

/// One port at several addresses, whose connections share their limits.
pub(crate) struct Listeners(Vec<TcpListener>);

impl Listeners {
    pub(crate) fn from_std(listeners: Vec<std::net::TcpListener>) -> io::Result<Self> {
        listeners.into_iter().map(TcpListener::from_std).collect::<io::Result<_>>().map(Self)
    }

    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        std::future::poll_fn(|context| {
            self.0.iter().map(|listener| listener.poll_accept(context)).find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

/// The next connection, which may use a file descriptor reserved for the agent.
pub(crate) async fn next<T, F: Future<Output = io::Result<T>>>(accept: impl Fn() -> F) -> T {
    loop {
        if let Ok(connection) = accept().await {
            return connection;
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// The next connection of a client. Those that would use a reserved file descriptor are closed.
pub async fn next_client<S: Descriptor, A, F: Future<Output = io::Result<(S, A)>>>(accept: impl Fn() -> F) -> (S, A) {
    loop {
        let (stream, peer) = next(&accept).await;
        if !open_files::is_reserved(&stream) {
            return (stream, peer);
        }
    }
}
