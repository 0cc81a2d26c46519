//! Closes connections so that their last response arrives.

use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink};
use tokio::net::TcpStream;

/// Maximum number of bytes read and dropped after a refusal.
pub(crate) const DISCARD_MAX: usize = 16 << 20;
/// Maximum time for reading and dropping a client's remaining bytes.
pub(crate) const DISCARD_TIME: Duration = Duration::from_secs(1);

/// Ends a connection after its last response, and reads what the client still sends. If unread bytes were left, the system
/// would report a broken connection to the client, which might then never read the response.
pub(crate) async fn close(mut stream: TcpStream) {
    let rest = async {
        stream.shutdown().await?;
        copy(&mut stream.take(DISCARD_MAX as u64), &mut sink()).await
    };
    let _ = tokio::time::timeout(DISCARD_TIME, rest).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_client_that_still_sends_reads_the_answer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        let (mut server, _) = listener.accept().await.expect("a connection");
        client.write_all(&[1; 100_000]).await.expect("sent");
        server.write_all(b"no").await.expect("answered");
        let closing = tokio::spawn(close(server));
        client.write_all(&[1; 100_000]).await.expect("sent");
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.expect("the connection is not broken");
        assert_eq!(answer, "no");
        drop(client);
        closing.await.expect("it ends with the client");
    }
}
