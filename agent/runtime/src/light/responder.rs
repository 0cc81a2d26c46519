//! The gossip port of all light agents, the client agents that a benchmark runs in one process.

use super::Error;
use crate::net::gossip::{TIMEOUT, exchange, read_body, read_length, write_frame};
use crate::storage::datadir;
use lictor_base::sync::lock;
use lictor_config::Resolved;
use lictor_gossip::stand_in::StandIns;
use lictor_gossip::{GossipConfig, Lineage, Member};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use uuid::Uuid;

/// Maximum number of attempts to announce members to a server that is too busy to merge member lists.
const ATTEMPTS_MAX: u32 = 100;
const RETRY_DELAY: Duration = Duration::from_millis(300);

pub(super) struct Responder {
    stand_ins: Arc<Mutex<StandIns>>,
    _tasks: JoinSet<io::Result<()>>,
}

impl Responder {
    pub(super) async fn bind(config: &Resolved, address: SocketAddr, lineage: Lineage) -> Result<Self, Error> {
        let mut settings = GossipConfig::lan(&config.datacenter, datadir::random()?);
        settings.keys.extend(config.encrypt.clone());
        let stand_ins = Arc::new(Mutex::new(StandIns::new(&settings, lineage)?));
        let mut tasks = JoinSet::new();
        tasks.spawn(acknowledge(UdpSocket::bind(address).await?, Arc::clone(&stand_ins)));
        tasks.spawn(serve(TcpListener::bind(address).await?, Arc::clone(&stand_ins)));
        Ok(Self { stand_ins, _tasks: tasks })
    }

    pub(super) fn start(&self, member: &Member) {
        lock(&self.stand_ins).start(member);
    }

    pub(super) async fn announce(&self, server: &Member, member: Option<Uuid>) -> Result<(), Error> {
        let request = lock(&self.stand_ins).announcement(server.id, member).ok_or("no agent was built")?;
        for _ in 0..ATTEMPTS_MAX {
            let response = exchange(None, server.address, &request, TIMEOUT, || {}).await;
            if response.is_ok_and(|response| lock(&self.stand_ins).is_accepted(&response)) {
                return Ok(());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Err(format!("{} does not accept the members", server.name).into())
    }
}

async fn acknowledge(socket: UdpSocket, stand_ins: Arc<Mutex<StandIns>>) -> io::Result<()> {
    let mut packet = [0; 2048];
    loop {
        let (length, from) = socket.recv_from(&mut packet).await?;
        let ack = lock(&stand_ins).ack(&packet[..length]);
        if let Some(ack) = ack {
            socket.send_to(&ack, from).await?;
        }
    }
}

async fn serve(listener: TcpListener, stand_ins: Arc<Mutex<StandIns>>) -> io::Result<()> {
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        let _ = tokio::time::timeout(TIMEOUT, respond(stream, &stand_ins)).await;
    }
}

async fn respond(mut stream: TcpStream, stand_ins: &Mutex<StandIns>) -> io::Result<()> {
    let length = read_length(&mut stream).await?;
    let request = read_body(&mut stream, length).await?;
    let response = lock(stand_ins).response(&request).ok_or(io::ErrorKind::InvalidData)?;
    write_frame(&mut stream, &response).await
}
