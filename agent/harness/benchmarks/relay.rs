//! A slow link for `datacenters`: forwards TCP and UDP from one address to another, with a delay in each direction.

use lictor_harness::cluster::Result;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

/// Closes its port and all its connections when it is dropped.
pub(crate) struct Relay {
    _tasks: JoinSet<io::Result<()>>,
}

impl Relay {
    pub(crate) async fn start(from: SocketAddr, to: SocketAddr, delay: Duration) -> Result<Self> {
        let mut tasks = JoinSet::new();
        tasks.spawn(streams(TcpListener::bind(from).await?, to, delay));
        tasks.spawn(packets(Arc::new(UdpSocket::bind(from).await?), to, delay));
        Ok(Self { _tasks: tasks })
    }
}

async fn streams(listener: TcpListener, to: SocketAddr, delay: Duration) -> io::Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await?;
        while connections.try_join_next().is_some() {}
        connections.spawn(async move {
            // The round trip of the handshake.
            sleep(2 * delay).await;
            let server = TcpStream::connect(to).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            let (from_client, to_client) = client.into_split();
            let (from_server, to_server) = server.into_split();
            tokio::try_join!(copy(from_client, to_server, delay), copy(from_server, to_client, delay))
        });
    }
}

async fn copy(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) -> io::Result<()> {
    let (sender, mut in_transit) = mpsc::channel(1024);
    let read = async move {
        let mut buffer = vec![0; 65_536];
        while let length @ 1.. = from.read(&mut buffer).await? {
            sender.send((Instant::now() + delay, buffer[..length].to_vec())).await.map_err(io::Error::other)?;
        }
        Ok(())
    };
    let write = async move {
        while let Some((arrival, bytes)) = in_transit.recv().await {
            sleep_until(arrival).await;
            to.write_all(&bytes).await?;
        }
        io::Result::Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}

/// Gossip responds to the address in a message, so packets need no way back.
async fn packets(socket: Arc<UdpSocket>, to: SocketAddr, delay: Duration) -> io::Result<()> {
    let mut buffer = vec![0; 65_536];
    loop {
        let length = socket.recv(&mut buffer).await?;
        let socket = Arc::clone(&socket);
        let packet = buffer[..length].to_vec();
        tokio::spawn(async move {
            sleep(delay).await;
            socket.send_to(&packet, to).await
        });
    }
}
