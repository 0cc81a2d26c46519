//! The CPU time of TCP, HTTP and HTTPS checks at a client agent, beside that of a bare loop that makes the same connections
//! on blocking sockets. Also the cost of a bare TLS handshake between agents. Needs Linux and `haproxy`, which responds.
//!
//! `cargo build --release && cargo run --release --example checks [OTHER_BUILD...]`
#![expect(clippy::print_stdout, reason = "a program to watch")]
#![expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]

use lictor_harness::cluster::{Cluster, Result, lictor, until};
use rustls::client::WantsClientCert;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{
    ClientConfig, ClientConnection, ConfigBuilder, Connection, RootCertStore, ServerConfig, ServerConnection,
    StreamOwned,
};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The number of checks, each of which runs once a second.
const CHECKS: u32 = 1000;
const SECONDS: u32 = 8;
/// The bare loop wakes as often as an agent does.
const BATCHES_PER_SECOND: u32 = 40;
const HANDSHAKES: u32 = 1000;
const CERTIFICATE: &str = "dc1-server-consul-0.pem";
const KEY: &str = "dc1-server-consul-0-key.pem";

#[derive(Clone, Copy, Debug)]
enum Kind {
    Tcp,
    Http,
    Https,
}

impl Kind {
    fn address(self, cluster: &Cluster) -> SocketAddr {
        (cluster.ip(9), if matches!(self, Self::Https) { 9443 } else { 9080 }).into()
    }

    fn check(self, address: SocketAddr) -> Value {
        match self {
            Self::Tcp => json!({"Interval": "1s", "TCP": address}),
            Self::Http => json!({"Interval": "1s", "HTTP": format!("http://{address}/")}),
            Self::Https => json!({"Interval": "1s", "HTTP": format!("https://{address}/"), "TLSSkipVerify": true}),
        }
    }

    fn probe(self, address: SocketAddr, tls: &Arc<ClientConfig>) -> Result<()> {
        let stream = TcpStream::connect(address)?;
        match self {
            Self::Tcp => Ok(()),
            Self::Http => request(stream),
            Self::Https => {
                stream.set_nodelay(true)?;
                request(StreamOwned::new(ClientConnection::new(Arc::clone(tls), "localhost".try_into()?)?, stream))
            }
        }
    }
}

fn request(mut stream: impl Read + Write) -> Result<()> {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut response = [0; 1024];
    let length = stream.read(&mut response)?;
    if response[..length].starts_with(b"HTTP/1.1 200") { Ok(()) } else { Err("HAProxy has not responded".into()) }
}

fn thread_time() -> Result<Duration> {
    Ok(nix::time::clock_gettime(nix::time::ClockId::CLOCK_THREAD_CPUTIME_ID)?.into())
}

fn client_builder(roots: &Arc<RootCertStore>) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let builder = ClientConfig::builder_with_provider(lictor_pki::provider().into());
    Ok(builder.with_safe_default_protocol_versions()?.with_root_certificates(Arc::clone(roots)))
}

/// The CPU time for one second of checks. Like an agent, it resumes TLS sessions.
fn bare_loop(kind: Kind, address: SocketAddr, roots: &Arc<RootCertStore>) -> Result<Duration> {
    let tls = Arc::new(client_builder(roots)?.with_no_client_auth());
    let started = Instant::now();
    let before = thread_time()?;
    for batch in 1..=SECONDS * BATCHES_PER_SECOND {
        (0..CHECKS / BATCHES_PER_SECOND).try_for_each(|_| kind.probe(address, &tls))?;
        std::thread::sleep((Duration::from_secs(1) * batch / BATCHES_PER_SECOND).saturating_sub(started.elapsed()));
    }
    Ok((thread_time()? - before) / SECONDS)
}

/// The CPU time for one second of checks, including the agent's other work.
async fn agent(program: PathBuf, check: &Value) -> Result<Duration> {
    let cluster = Cluster::of(program)?;
    let server = cluster.server(1, 1)?;
    let client = cluster.client(2)?;
    until("the client agent", async || cluster.get(&client, "/v1/catalog/nodes").await.ok()).await?;
    for number in 0..CHECKS {
        let service = json!({"Name": format!("s{number}"), "Check": check});
        cluster.put(&client, "/v1/agent/service/register", service.to_string()).await?;
    }
    let critical = async || cluster.get(&server, "/v1/health/state/critical").await.ok();
    until("passing checks", async || critical().await.filter(|checks| checks.trim() == "[]")).await?;
    let before = client.cpu_time()?;
    tokio::time::sleep(Duration::from_secs(SECONDS.into())).await;
    Ok((client.cpu_time()? - before) / SECONDS)
}

/// The CPU time of a server's side of one full handshake with a client certificate, without a socket.
fn bare_handshake(cluster: &Cluster, roots: &Arc<RootCertStore>) -> Result<Duration> {
    let chain = vec![CertificateDer::from_pem_file(cluster.dir.join(CERTIFICATE))?];
    let key = PrivateKeyDer::from_pem_file(cluster.dir.join(KEY))?;
    let clients =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), lictor_pki::provider().into()).build()?;
    let builder = ServerConfig::builder_with_provider(lictor_pki::peer_provider().into());
    let server = builder.with_safe_default_protocol_versions()?.with_client_cert_verifier(clients);
    let server = Arc::new(server.with_single_cert(chain.clone(), key.clone_key())?);
    let mut client = client_builder(roots)?.with_client_auth_cert(chain, key)?;
    client.resumption = rustls::client::Resumption::disabled();
    let client = Arc::new(client);
    let mut total = Duration::ZERO;
    for _ in 0..HANDSHAKES {
        let mut client = Connection::from(ClientConnection::new(Arc::clone(&client), "localhost".try_into()?)?);
        let mut server = Connection::from(ServerConnection::new(Arc::clone(&server))?);
        while server.is_handshaking() {
            let before = thread_time()?;
            deliver(&mut client, &mut server)?;
            total += thread_time()? - before;
            deliver(&mut server, &mut client)?;
        }
    }
    Ok(total / HANDSHAKES)
}

fn deliver(from: &mut Connection, to: &mut Connection) -> Result<()> {
    let mut bytes = Vec::new();
    from.write_tls(&mut bytes)?;
    to.read_tls(&mut &bytes[..])?;
    to.process_new_packets()?;
    Ok(())
}

fn start_responder(cluster: &Cluster) -> Result<tokio::process::Child> {
    for command in ["ca create", "cert create -server"] {
        Command::new(&cluster.program).arg("tls").args(command.split(' ')).current_dir(&cluster.dir).output()?;
    }
    std::fs::copy(cluster.dir.join(KEY), cluster.dir.join(format!("{CERTIFICATE}.key")))?;
    let [http, https] = [Kind::Http, Kind::Https].map(|kind| kind.address(cluster));
    let config = format!(
        "global\n nbthread 1\n maxconn 4000\nfrontend web\n mode http\n timeout client 10s\n bind {http}\n \
         bind {https} ssl crt {CERTIFICATE}\n http-request return status 200 content-type text/plain string ok\n"
    );
    std::fs::write(cluster.dir.join("haproxy.cfg"), config)?;
    let mut haproxy = tokio::process::Command::new("haproxy");
    haproxy.args(["-db", "-f", "haproxy.cfg"]).current_dir(&cluster.dir).stderr(Stdio::null());
    Ok(haproxy.kill_on_drop(true).spawn()?)
}

#[tokio::main]
async fn main() -> Result<()> {
    let cluster = Cluster::new()?;
    let _responder = start_responder(&cluster)?;
    until("HAProxy", async || TcpStream::connect(Kind::Https.address(&cluster)).ok()).await?;
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(cluster.dir.join("consul-agent-ca.pem"))?)?;
    let roots = Arc::new(roots);
    let programs = Vec::from_iter([lictor()?].into_iter().chain(std::env::args().skip(1).map(PathBuf::from)));
    for kind in [Kind::Tcp, Kind::Http, Kind::Https] {
        let address = kind.address(&cluster);
        let bare = bare_loop(kind, address, &roots)?;
        println!("{kind:?}, CPU time in each second: {bare:.0?} for the bare loop");
        for program in &programs {
            let time = agent(program.clone(), &kind.check(address)).await?;
            println!("  {time:.0?}, or {:.2} times that, for {}", time.div_duration_f64(bare), program.display());
        }
    }
    println!("a bare handshake between agents costs the server {:.0?}", bare_handshake(&cluster, &roots)?);
    Ok(())
}
