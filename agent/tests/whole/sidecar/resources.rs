//! The sidecar's own memory and open files.

use super::Sidecar;
use super::traffic::at;
use crate::support::cluster::{Agent, Cluster, until};
use futures_util::future::join_all;
use rlimit::{Resource, prlimit};
use serde_json::json;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const GET: &[u8] = b"GET / HTTP/1.1\r\nhost: api\r\n\r\n";

/// A sidecar whose upstream has two instances.
struct Setup {
    sidecar: Sidecar,
    instances: [TcpListener; 2],
    agent: Agent,
    cluster: Cluster,
}

impl Setup {
    /// The instances are registered under `host`, or under their IP address.
    async fn new(host: Option<&str>) -> Self {
        let cluster = Cluster::new();
        let agent = cluster.agent(1, "dev", &["-dev"]);
        cluster.leader(std::slice::from_ref(&agent)).await;
        let address = host.map_or_else(|| agent.ip.to_string(), str::to_owned);
        let register = async |port: u16| {
            let service = json!({"Name": "api", "ID": port.to_string(), "Address": address, "Port": port});
            assert_eq!(cluster.put(&agent, "/v1/agent/service/register", service.to_string()).await.unwrap().0, 200);
            TcpListener::bind((agent.ip, port)).await.unwrap()
        };
        let instances = [register(8081).await, register(8082).await];

        let flags = format!("{} -http-upstream=api:9000 -upstream-bind={1} -metrics={1}:9100", at(&agent), agent.ip);
        let sidecar = Sidecar::start(&cluster, &format!("{flags} -connect-timeout=1m -response-timeout=0s"), &[]);
        let setup = Self { sidecar, instances, agent, cluster };
        until("both instances", async || (setup.metric("instances").await? == "2").then_some(())).await;
        setup
    }

    async fn metric(&self, name: &str) -> Option<String> {
        let response = self.cluster.http.get(format!("http://{}:9100/metrics", self.agent.ip)).send().await.ok()?;
        let text = response.text().await.ok()?;
        let line = text.lines().find(|line| line.starts_with(&format!("lictor_sidecar_upstream_{name}{{")))?;
        Some(line.rsplit_once(' ')?.1.to_owned())
    }

    /// The client's and the instance's end of a new request.
    async fn request(&self, head: &[u8]) -> (TcpStream, TcpStream) {
        let mut client = TcpStream::connect((self.agent.ip, 9000)).await.unwrap();
        client.write_all(head).await.unwrap();
        let accepted = tokio::select! {
            accepted = self.instances[0].accept() => accepted,
            accepted = self.instances[1].accept() => accepted,
        };
        let mut instance = accepted.unwrap().0;
        read_until(&mut instance, "\r\n\r\n").await;
        (client, instance)
    }

    fn memory_kib(&self) -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.sidecar.child.id())).unwrap();
        let value = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        value.trim().trim_end_matches(" kB").parse().unwrap()
    }
}

async fn read_until(stream: &mut TcpStream, end: &str) -> String {
    let mut text = Vec::new();
    while !text.ends_with(end.as_bytes()) {
        text.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(text).unwrap()
}

/// Writes until the sidecar has taken nothing for a while.
async fn fill(stream: &mut TcpStream, data: &[u8]) {
    socket2::SockRef::from(&*stream).set_send_buffer_size(data.len()).unwrap();
    while let Ok(written) = tokio::time::timeout(Duration::from_millis(500), stream.write_all(data)).await {
        written.unwrap();
    }
}

#[tokio::test]
async fn stalled_downloads_and_uploads_take_little_memory() {
    assert_small_transfers("content-length: 9000000000", &vec![0; 256 << 10]).await;
    let chunk = [b"400\r\n", &[0; 1024][..], b"\r\n"].concat();
    assert_small_transfers("transfer-encoding: chunked", &chunk.repeat(256)).await;
}

async fn assert_small_transfers(framing: &str, data: &[u8]) {
    const PAIRS: usize = 50;
    let setup = Setup::new(None).await;
    let before = setup.memory_kib();

    let mut senders = Vec::new();
    let mut recipients = Vec::new();
    for _ in 0..PAIRS {
        let (downloader, mut source) = setup.request(GET).await;
        source.write_all(format!("HTTP/1.1 200 OK\r\n{framing}\r\n\r\n").as_bytes()).await.unwrap();
        let (uploader, sink) =
            setup.request(format!("POST / HTTP/1.1\r\nhost: api\r\n{framing}\r\n\r\n").as_bytes()).await;
        senders.extend([source, uploader]);
        recipients.extend([downloader, sink]);
    }
    join_all(senders.iter_mut().map(|sender| fill(sender, data))).await;

    let each = (setup.memory_kib() - before) / (2 * PAIRS);
    assert!(each < 200, "{each} KiB for each transfer with {framing}");
}

#[tokio::test]
async fn a_lack_of_open_files_ejects_no_instance() {
    for host in [None, Some("localhost")] {
        assert_no_ejection_without_files(&Setup::new(host).await).await;
    }
}

async fn assert_no_ejection_without_files(setup: &Setup) {
    // The sidecar answers this itself, so it has the connection, and has resolved no name yet.
    let mut client = TcpStream::connect((setup.agent.ip, 9000)).await.unwrap();
    client.write_all(b"CONNECT api:80 HTTP/1.1\r\nhost: api\r\n\r\n").await.unwrap();
    read_until(&mut client, "\r\n\r\n").await;
    read_until(&mut client, "\n").await;

    let pid = setup.sidecar.child.id().cast_signed();
    let mut soft = 0;
    let mut hard = 0;
    prlimit(pid, Resource::NOFILE, None, Some((&mut soft, &mut hard))).unwrap();
    prlimit(pid, Resource::NOFILE, Some((0, hard)), None).unwrap();
    for _ in 0..20 {
        client.write_all(GET).await.unwrap();
        assert!(read_until(&mut client, "\r\n\r\n").await.starts_with("HTTP/1.1 503"));
        let reason = read_until(&mut client, "\n").await;
        assert!(reason.contains("this sidecar has run out of open files"), "{reason}");
    }

    prlimit(pid, Resource::NOFILE, Some((soft, hard)), None).unwrap();
    assert_eq!(until("the metric", async || setup.metric("ejections_total").await).await, "0");
}
