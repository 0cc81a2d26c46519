//! Transfers that end at random points: each byte arrives, or the receiver sees an error. `LICTOR_SEEDS` runs more of them.

use super::traffic::at;
use super::{Sidecar, states};
use crate::support::cluster::{Agent, Cluster, until};
use lictor_base::rng::Rng;
use nix::sys::signal::Signal::{SIGKILL, SIGTERM};
use serde_json::json;
use std::net::Ipv4Addr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Ending {
    /// The sender has written all, and exits. Nothing may be lost.
    Exit,
    SenderResets,
    ClientSidecarIsKilled,
    ServerSidecarIsKilled,
    /// The client's program exits while the transfer goes on, and `-grace` is short.
    GraceEnds,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    seed: u64,
    is_http: bool,
    is_mesh: bool,
    is_upload: bool,
    ending: Ending,
    size: usize,
    /// The bytes that are written before a fault.
    cut: usize,
}

impl Case {
    fn new(seed: u64, is_http: bool, is_mesh: bool) -> Self {
        use Ending::{ClientSidecarIsKilled, Exit, GraceEnds, SenderResets, ServerSidecarIsKilled};
        let mut rng = Rng::new(seed * 4 + u64::from(is_http) * 2 + u64::from(is_mesh));
        let faults = [SenderResets, ClientSidecarIsKilled, GraceEnds, ServerSidecarIsKilled];
        let ending = if seed % 4 < 2 { Exit } else { faults[rng.below(3 + u64::from(is_mesh)) as usize] };
        let bits = [7, 17, 23][rng.below(3) as usize];
        // The first case exceeds all buffers.
        let size = if seed == 0 { 5 << 20 } else { 1 + rng.below(1 << bits) as usize };
        let cut = if ending == Exit { size } else { rng.below(size as u64) as usize };
        Self { seed, is_http, is_mesh, is_upload: seed.is_multiple_of(2), ending, size, cut }
    }

    fn payload(self) -> Vec<u8> {
        (0..self.size).map(|position| (position % 251) as u8).collect()
    }
}

async fn skip_head(stream: &mut TcpStream) -> std::io::Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await?);
    }
    Ok(String::from_utf8(head).unwrap())
}

/// Reads slowly. `None` if it sees an error, or a request ends before its length.
async fn receive(case: Case, mut stream: TcpStream) -> Option<Vec<u8>> {
    if case.is_http && skip_head(&mut stream).await.ok()?.contains(" 502 ") {
        return None;
    }
    let has_length = case.is_http && case.is_upload;
    let mut received = Vec::new();
    let mut chunk = vec![0; 32 << 10];
    while !(has_length && received.len() == case.size) {
        match stream.read(&mut chunk).await.ok()? {
            0 => return (!has_length).then_some(received),
            count => received.extend(&chunk[..count]),
        }
        // The reader must lag behind the sender.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Some(received)
}

fn socket() -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(32 << 10).unwrap();
    socket
}

/// Returns the sidecars of the client and, in the mesh, of the server.
async fn start(cluster: &Cluster, agent: &Agent, case: Case, port: u16) -> (Sidecar, Option<Sidecar>) {
    let name = format!("api{}", case.seed);
    let ip = cluster.ip(9);
    let protocol = if case.is_http { "http" } else { "tcp" };
    let defaults = json!({"Kind": "service-defaults", "Name": name, "Protocol": protocol});
    cluster.put(agent, "/v1/config", defaults.to_string()).await.unwrap();
    let mesh = |name: &str, proxy_port: u64| {
        format!(
            "-connect -name={name} -address={ip} -connect-port={} -check=none -drain=0s",
            proxy_port + 2 * case.seed
        )
    };
    let server = case
        .is_mesh
        .then(|| Sidecar::start(cluster, &format!("{} {} -port={port}", at(agent), mesh(&name, 10_000)), &[]));
    if let Some(server) = &server {
        server.logs("the public listener is at").await;
        // Its first run may have preceded the listener.
        let check = format!("/v1/agent/check/run/service:{name}-{ip}-{port}-sidecar-proxy:1");
        cluster.put(agent, &check, String::new()).await.unwrap();
    } else {
        let service = json!({"Name": name, "Address": "127.0.0.1", "Port": port});
        cluster.put(agent, "/v1/agent/service/register", service.to_string()).await.unwrap();
    }
    until("the instance", async || (states(cluster, agent, "", &name).await == ["passing"]).then_some(())).await;
    let upstream = if case.is_http { "http-upstream" } else { "upstream" };
    let grace = if case.ending == Ending::GraceEnds { "50ms" } else { "1h" };
    let identity = if case.is_mesh { mesh(&format!("web{}", case.seed), 10_001) } else { String::new() };
    let flags = format!("-{upstream}={name}:{} -upstream-bind={ip} -wait-for={name} -grace={grace}", 5000 + case.seed);
    let client =
        Sidecar::start(cluster, &format!("{} {identity} {flags}", at(agent)), &["sh", "-c", "echo started; read -r _"]);
    client.prints("started").await;
    (client, server)
}

async fn run(cluster: &Cluster, agent: &Agent, case: Case) {
    let listener = socket();
    listener.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let listener: TcpListener = listener.listen(16).unwrap();
    let (mut client_sidecar, server_sidecar) = start(cluster, agent, case, listener.local_addr().unwrap().port()).await;
    let mut client = socket().connect((cluster.ip(9), 5000 + case.seed as u16).into()).await.unwrap();
    let accepted = async move { listener.accept().await.unwrap().0 };
    let (mut sender, mut receiver, head);
    if case.is_upload {
        head = format!("POST / HTTP/1.1\r\nhost: h\r\ncontent-length: {}\r\n\r\n", case.size);
        sender = client;
        receiver = tokio::spawn(async move { receive(case, accepted.await).await });
    } else {
        // Only the end of the connection ends this response.
        head = "HTTP/1.0 200 OK\r\n\r\n".to_owned();
        client.write_all(b"GET / HTTP/1.0\r\nhost: h\r\n\r\n").await.unwrap();
        sender = accepted.await;
        skip_head(&mut sender).await.unwrap();
        receiver = tokio::spawn(receive(case, client));
    }
    let head = if case.is_http { head.as_bytes() } else { &[] };
    sender.write_all(&[head, &case.payload()[..case.cut]].concat()).await.unwrap();
    if case.ending == Ending::SenderResets {
        socket2::SockRef::from(&sender).set_linger(Some(Duration::ZERO)).unwrap();
    }
    let _open = (!matches!(case.ending, Ending::Exit | Ending::SenderResets)).then_some(sender);
    match (case.ending, &server_sidecar) {
        (Ending::Exit, Some(server)) if !case.is_upload => server.signal(SIGTERM),
        (Ending::Exit, _) if case.is_upload => client_sidecar.type_line("exit"),
        (Ending::GraceEnds, _) => client_sidecar.type_line("exit"),
        (Ending::ClientSidecarIsKilled, _) => client_sidecar.signal(SIGKILL),
        (Ending::ServerSidecarIsKilled, Some(server)) => server.signal(SIGKILL),
        _ => {}
    }
    // An upload may be cut before it has reached its receiver.
    let may_not_begin = case.is_upload && case.ending != Ending::Exit;
    let received =
        match tokio::time::timeout(Duration::from_secs(if may_not_begin { 2 } else { 60 }), &mut receiver).await {
            Err(_) if may_not_begin => return receiver.abort(),
            received => received.unwrap_or_else(|_| panic!("{case:?} does not end")).unwrap(),
        };
    let is_whole = received.as_ref() == Some(&case.payload());
    assert!(
        is_whole || (received.is_none() && case.ending != Ending::Exit),
        "{case:?}: {:?} bytes",
        received.map(|all| all.len())
    );
}

async fn transfers(is_http: bool, is_mesh: bool) {
    let cluster = Cluster::new();
    let agent = cluster.agent(1, "dev", &["-dev"]);
    cluster.up(&agent).await;
    for seed in 0..std::env::var("LICTOR_SEEDS").map_or(4, |count| count.parse().unwrap()) {
        run(&cluster, &agent, Case::new(seed, is_http, is_mesh)).await;
    }
}

#[tokio::test]
async fn over_tcp() {
    transfers(false, false).await;
}

#[tokio::test]
async fn over_http() {
    transfers(true, false).await;
}

#[tokio::test]
async fn over_tcp_in_the_mesh() {
    transfers(false, true).await;
}

#[tokio::test]
async fn over_http_in_the_mesh() {
    transfers(true, true).await;
}
