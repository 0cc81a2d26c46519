//! A cluster made by `lictor secure`, which reveals nothing to outsiders.

use crate::support::cluster::{Agent, until};
use crate::support::production::Secure;
use serde_json::{Value, json};
use socket2::{Domain, Protocol, Socket, Type};
use std::io::Read as _;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The name of a service and of an event, which no packet may show.
const NAME: &str = "web-7c41e0";

/// What passes the ports of some agents on this machine.
struct Capture {
    over: Arc<AtomicBool>,
    packets: std::thread::JoinHandle<Vec<(u16, Vec<u8>)>>,
}

impl Capture {
    fn begin(network: Ipv4Addr) -> Self {
        /// `ETH_P_ALL`, in the order of the network.
        const EVERYTHING: i32 = 0x0300;
        let socket =
            Socket::new(Domain::PACKET, Type::RAW, Some(Protocol::from(EVERYTHING))).expect("capturing needs root");
        socket.set_recv_buffer_size(64 << 20).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
        let over = Arc::new(AtomicBool::new(false));
        let packets = std::thread::spawn({
            let over = Arc::clone(&over);
            move || {
                let mut found = Vec::new();
                let mut buffer = vec![0; 1 << 17];
                while !over.load(Ordering::Relaxed) {
                    let Ok(length) = (&socket).read(&mut buffer) else { continue };
                    // Ethernet, then IPv4 from or to this network, then the ports of TCP or UDP.
                    let Some(ip) = buffer[..length].get(14..).filter(|ip| ip.len() > 40 && ip[0] >> 4 == 4) else {
                        continue;
                    };
                    if ip[12..15] != network.octets()[..3] && ip[16..19] != network.octets()[..3] {
                        continue;
                    }
                    let ports = &ip[usize::from(ip[0] & 15) * 4..];
                    for port in [[ports[0], ports[1]], [ports[2], ports[3]]].map(u16::from_be_bytes) {
                        found.push((port, ip.to_vec()));
                    }
                }
                found
            }
        });
        Self { over, packets }
    }

    /// Number of packets at these ports, and how many of them have this text.
    fn end(self, text: &str) -> impl Fn(&[u16]) -> (usize, usize) {
        self.over.store(true, Ordering::Relaxed);
        let packets = self.packets.join().unwrap();
        let text = text.as_bytes().to_owned();
        move |ports| {
            let there = packets.iter().filter(|(port, _)| ports.contains(port));
            let has = |packet: &[u8]| packet.windows(text.len()).any(|part| part == text);
            (there.clone().count(), there.filter(|(_, packet)| has(packet)).count())
        }
    }
}

/// Joins two client agents, and spreads [`NAME`] from one of them.
async fn spread_name(secure: &Secure) -> [Agent; 2] {
    let agents = [secure.client(4, "web1").await, secure.client(5, "web2").await];
    for agent in &agents {
        let (_, nodes) = secure.send_request(agent, "", "GET", "/v1/catalog/nodes", Value::Null).await;
        assert_eq!(nodes, "[]", "without a token there is nothing to see");
    }
    // The name passes between agents and servers, among servers, in gossip, and over HTTPS.
    let (status, response) = secure
        .send_request(&agents[0], &secure.root, "PUT", "/v1/agent/service/register", json!({"Name": NAME, "Port": 1}))
        .await;
    assert_eq!(status, 200, "{response}");
    secure.send_request(&agents[0], &secure.root, "PUT", &format!("/v1/event/fire/{NAME}"), json!(NAME)).await;
    let https = secure.tls(None).build().unwrap();
    for agent in secure.servers.iter().chain(&agents[..1]) {
        until("the service", async || {
            let url = match agent.ip == agents[0].ip {
                true => agent.url(&format!("/v1/health/service/{NAME}")),
                false => format!("https://{}:8501/v1/health/service/{NAME}", agent.ip),
            };
            let found = https.get(url).header("x-consul-token", &secure.root).send().await.ok()?.text().await.ok()?;
            found.contains(NAME).then_some(())
        })
        .await;
        until("the event", async || {
            let (_, events) = secure.send_request(agent, &secure.root, "GET", "/v1/event/list", Value::Null).await;
            events.contains(NAME).then_some(())
        })
        .await;
    }
    agents
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, to capture packets: pass --ignored as root"]
async fn packets_between_agents_are_encrypted() {
    let secure = Secure::new(3).await;
    let capture = Capture::begin(secure.cluster.ip(0));
    let _agents = spread_name(&secure).await;
    let seen = capture.end(NAME);
    let (packets, open) = seen(&[8300, 8301, 8501]);
    assert!(packets > 100 && open == 0, "{open} of {packets} packets show the name");
    assert!(seen(&[8500]).1 > 0, "where nothing is encrypted the name is found");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_command_makes_a_cluster_that_tells_strangers_nothing() {
    let secure = Secure::new(3).await;
    let _agents = spread_name(&secure).await;

    // Another name than the one that was invited gets nothing, and neither does an agent without an invitation.
    let other = secure.agent(6, "web3", &secure.config_dir("web1"), &["-node=web3"]);
    until("a refusal", async || other.log().contains("Failed JWT claim assertion").then_some(())).await;
    let outsider = secure.cluster.client(7);
    until("a refusal", async || outsider.log().contains("gossip is encrypted there and not here").then_some(())).await;
    let (status, response) =
        secure.send_request(&outsider, &secure.root, "GET", "/v1/catalog/nodes", Value::Null).await;
    assert!(status == 500 && !response.contains("server1"), "{response}");
}
