//! A TCP relay between two addresses of a test's cluster.

use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// Relays until the test ends. `rate` limits each connection's responses, in bytes a second.
pub async fn relay(from: Ipv4Addr, to: Ipv4Addr, port: u16, rate: Option<u32>) {
    let listener = TcpListener::bind((from, port)).await.unwrap();
    tokio::spawn(async move {
        while let Ok((outer, _)) = listener.accept().await {
            let Ok(inner) = TcpStream::connect((to, port)).await else { continue };
            let (mut requests, mut client) = outer.into_split();
            let (mut responses, mut server) = inner.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut requests, &mut server).await });
            tokio::spawn(async move {
                let mut buffer = [0; 4096];
                while let Ok(length @ 1..) = responses.read(&mut buffer).await
                    && client.write_all(&buffer[..length]).await.is_ok()
                {
                    if let Some(rate) = rate {
                        tokio::time::sleep(Duration::from_secs(length as u64) / rate).await;
                    }
                }
            });
        }
    });
}
