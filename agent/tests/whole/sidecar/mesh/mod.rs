//! The built-in proxy in a production cluster, through client agents and with service identities as tokens.

mod calls;
mod commands;
mod envoy;
mod failures;
mod intentions;
mod names;
mod outages;
mod permissive;
mod routes;

use super::Sidecar;
use super::traffic::at;
use crate::support::cluster::{Agent, LICTOR, lictor, until};
use crate::support::production::Secure;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// The host whose address the client's upstreams have.
const CLIENT: u8 = 20;

struct Mesh {
    secure: Secure,
    /// Clients run at `a`, and their upstreams at `b`.
    a: Agent,
    b: Agent,
}

impl Mesh {
    async fn new(servers: u8) -> Self {
        let secure = Secure::new(servers).await;
        let flags = ["-grpc-port=8502", "-hcl=leave_on_terminate = false"];
        let client = |host, name| secure.agent(host, name, &secure.invited(name), &flags);
        let a = client(11, "a");
        let b = client(12, "b");
        secure.joined(&a).await;
        secure.joined(&b).await;
        Self { secure, a, b }
    }

    fn ip(&self, host: u8) -> Ipv4Addr {
        self.secure.cluster.ip(host)
    }

    fn upstream(&self, port: u16) -> SocketAddr {
        (self.ip(CLIENT), port).into()
    }

    async fn token(&self, service: &str) -> String {
        let token =
            self.secure.admin_request("PUT", "/v1/acl/token", json!({"ServiceIdentities": [{"ServiceName": service}]}));
        serde_json::from_str::<Value>(&token.await).unwrap()["SecretID"].as_str().unwrap().to_owned()
    }

    async fn write(&self, entry: Value) {
        self.secure.admin_request("PUT", "/v1/config", entry).await;
    }

    async fn protocol(&self, service: &str, protocol: &str) {
        self.write(json!({"Kind": "service-defaults", "Name": service, "Protocol": protocol})).await;
    }

    async fn intentions(&self, destination: &str, sources: Value) {
        self.write(json!({"Kind": "service-intentions", "Name": destination, "Sources": sources})).await;
    }

    /// Runs a command of the operator; `line` is separated by blanks.
    fn command(&self, line: &str) -> (i32, String, String) {
        let token = format!("-token={}", self.secure.root);
        let mut words = line.split(' ').collect::<Vec<_>>();
        words.insert(if words[0] == "connect" { 3 } else { 2 }, &token);
        tokio::task::block_in_place(|| lictor(Some(&self.a), &words))
    }

    /// `lictor sidecar -connect` for a program that runs in this test.
    async fn sidecar(&self, agent: &Agent, service: &str, host: u8, flags: &str) -> Sidecar {
        let token = self.token(service).await;
        let ip = self.ip(host);
        let own = format!("-connect -name={service} -address={ip} -upstream-bind={ip} -check=none -drain=1s");
        let sidecar = Sidecar::start(&self.secure.cluster, &format!("{} -token={token} {own} {flags}", at(agent)), &[]);
        sidecar.logs("the public listener is at").await;
        sidecar
    }

    /// An HTTP server behind its proxy. Its responses are the address of `host`.
    async fn instance(&self, service: &str, host: u8, flags: &str) -> Sidecar {
        let port = http_server(self.ip(host).to_string()).await;
        self.sidecar(&self.b, service, host, &format!("-port={port} {flags}")).await
    }

    /// Registers a service with a sidecar service, and returns the token for its proxy.
    async fn register(&self, agent: &Agent, service: &str, host: u8, port: u16, proxy: Value) -> String {
        let token = self.token(service).await;
        let check = json!({"Name": "alias", "AliasService": service});
        let sidecar = json!({"Check": check, "Proxy": proxy});
        let body =
            json!({"Name": service, "Address": self.ip(host), "Port": port, "Connect": {"SidecarService": sidecar}});
        self.secure.put(agent, &token, "/v1/agent/service/register", body).await;
        token
    }

    /// `lictor connect proxy`; `flags` are separated by blanks.
    fn proxy(&self, agent: &Agent, token: &str, flags: &str) -> Sidecar {
        let mut command = Command::new(LICTOR);
        command.args(["connect", "proxy", &at(agent), &format!("-token={token}")]).args(flags.split(' '));
        Sidecar::spawn(&self.secure.cluster, command)
    }

    fn get(&self, port: u16, path: &str) -> reqwest::RequestBuilder {
        self.secure.cluster.http.get(format!("http://{}{path}", self.upstream(port)))
    }

    /// Waits until a request is answered with this status.
    async fn responds(&self, port: u16, path: &str, status: u16) -> reqwest::Response {
        let response = async || self.get(port, path).send().await.ok().filter(|response| response.status() == status);
        until(&format!("{status} for {path}"), response).await
    }

    /// Waits until a request is answered by the instance on this host.
    async fn reaches(&self, port: u16, path: &str, host: u8) {
        until(&format!("{path} at host {host}"), async || {
            (self.get(port, path).send().await.ok()?.text().await.ok()? == self.ip(host).to_string()).then_some(())
        })
        .await;
    }

    /// Waits until a new connection to an echo server works, or is closed.
    async fn connects(&self, port: u16, expected: bool) {
        let works = async || echoed(self.upstream(port), b"ping").await.is_some_and(|echo| echo == b"ping");
        until(&format!("connected = {expected} at {port}"), async || (works().await == expected).then_some(())).await;
    }
}

/// Speaks HTTP/1 and HTTP/2, and describes each request in the headers of its response. `/slow` is never answered, and
/// `/flaky` fails every other time.
pub async fn http_server(body: String) -> u16 {
    http_server_at((Ipv4Addr::LOCALHOST, 0).into(), body).await
}

async fn http_server_at(address: SocketAddr, body: String) -> u16 {
    let listener = TcpListener::bind(address).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let has_failed = Arc::new(AtomicBool::new(false));
    let respond = move |request: http::Request<Incoming>, peer: SocketAddr| {
        let fails = request.uri().path() == "/flaky" && !has_failed.fetch_xor(true, Ordering::Relaxed);
        let mut response = http::Response::builder().status(if fails { 500 } else { 200 });
        response = response.header("seen-path", request.uri().path_and_query().unwrap().as_str());
        response = response.header("seen-version", format!("{:?}", request.version()));
        response = response.header("seen-peer", peer.to_string());
        for (name, value) in request.headers() {
            response = response.header(format!("seen-{name}"), value);
        }
        let response = response.body(body.clone()).unwrap();
        let is_slow = request.uri().path() == "/slow";
        async move { if is_slow { std::future::pending().await } else { Ok::<_, Infallible>(response) } }
    };
    tokio::spawn(async move {
        while let Ok((stream, peer)) = listener.accept().await {
            let stream = TokioIo::new(stream);
            let respond = respond.clone();
            let service = service_fn(move |request| respond(request, peer));
            tokio::spawn(
                async move { auto::Builder::new(TokioExecutor::new()).serve_connection(stream, service).await },
            );
        }
    });
    port
}

async fn echo_server() -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let (mut reader, mut writer) = stream.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
        }
    });
    port
}

/// Sends the bytes, closes its half of the connection, and returns all that comes back.
async fn echoed(address: SocketAddr, bytes: &[u8]) -> Option<Vec<u8>> {
    let (mut reader, mut writer) = TcpStream::connect(address).await.ok()?.into_split();
    let mut echo = Vec::new();
    let exchange =
        async { tokio::try_join!(async move { writer.write_all(bytes).await }, reader.read_to_end(&mut echo)) };
    tokio::time::timeout(Duration::from_secs(30), exchange).await.expect("the end of the connection").ok()?;
    Some(echo)
}

/// More than the buffers of sockets and of TLS hold.
fn large_payload() -> Vec<u8> {
    (0..2_u32 << 20).flat_map(u32::to_le_bytes).collect()
}

fn header<'a>(response: &'a reqwest::Response, name: &str) -> &'a str {
    response.headers().get(name).map_or("", |value| value.to_str().unwrap())
}

fn http2_client() -> reqwest::Client {
    reqwest::Client::builder().no_proxy().http2_prior_knowledge().timeout(Duration::from_secs(30)).build().unwrap()
}
