//! Accepts connections for HTTP, gRPC, RPC, gossip and the sidecar.

use crate::os::open_files::{self, Descriptor};
use std::io;
use std::time::Duration;

/// After an error, usually a lack of file descriptors, this gives other connections time to end.
const RETRY: Duration = Duration::from_millis(50);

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
