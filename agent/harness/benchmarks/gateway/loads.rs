//! What visitors send. `h2load` sends the requests; what it cannot do has a client here.

use super::instance::{BODY_MAX, GRPC_PATH, WEBSOCKET_KEY};
use super::traffic::{number_after, run_tool};
use super::{CA, PORT, provider};
use futures_util::future::try_join_all;
use lictor_harness::cluster::Result;
use rustls::client::Resumption;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, HandshakeKind, RootCertStore};
use std::net::Ipv4Addr;
use std::sync::Arc;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The headers of a navigation in Chromium, with the cookies of a site that has analytics and a login.
const BROWSER: &[&str] = &[
    "user-agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/156.0.0.0 Safari/537.36",
    "accept: text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,image/apng,*/*;q=0.8",
    "accept-encoding: gzip, deflate, br, zstd",
    "accept-language: en-GB,en;q=0.9,de;q=0.8",
    "referer: https://localhost/catalog/shoes?sort=price&page=2",
    "sec-ch-ua: \"Chromium\";v=\"156\", \"Not.A/Brand\";v=\"24\"",
    "sec-ch-ua-mobile: ?0",
    "sec-ch-ua-platform: \"Linux\"",
    "sec-fetch-dest: document",
    "sec-fetch-mode: navigate",
    "sec-fetch-site: same-origin",
    "sec-fetch-user: ?1",
    "upgrade-insecure-requests: 1",
    "priority: u=0, i",
    "cookie: _ga=GA1.1.1843920571.1796112233; _ga_X7K2=GS2.1.s1799543210$o14$g1$t1799543999$j12$l0$h0; consent=ads:0|stats:1; \
     cart=3f2a1b9c-7d4e-4a61-9c0b-52e8d1f6a7b3; session=eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiI0NzExIiwicm9sZXMiOlsiY3VzdG9tZXIiXSwiZXhwIjoxNzk5NTUwMDAwfQ.\
     Qm9ndXMtc2lnbmF0dXJlLW9mLXRoaXJ0eS10d28tYnk",
];
const GRPC: &[&str] = &["content-type: application/grpc", "te: trailers"];
const CONNECTIONS: usize = 400;
const PARALLEL: usize = 32;
const MESSAGES: usize = 500;

#[derive(Clone, Copy)]
pub(crate) enum Load {
    /// The options of `h2load`, the headers, and the path.
    Requests(&'static str, &'static [&'static str], &'static str),
    /// A TLS handshake of this kind, and one request.
    Connections(HandshakeKind),
    WebSocket,
}

/// Each load, after what one unit of it is.
pub(crate) const LOADS: &[(&str, Load)] = &[
    ("a small request, HTTP/1.1", Load::Requests("--h1 -n20000 -c64", &[], "/13")),
    ("a small request, HTTP/2", Load::Requests("-n20000 -c8 -m8", &[], "/13")),
    ("a browser's page of 10 kB, HTTP/1.1", Load::Requests("--h1 -n10000 -c64", BROWSER, "/10000")),
    ("a browser's page of 10 kB, HTTP/2", Load::Requests("-n10000 -c8 -m8", BROWSER, "/10000")),
    ("an empty response on a single connection", Load::Requests("--h1 -n5000 -c1", &[], "/0")),
    (
        "a request on one of 9,000 connections",
        Load::Requests("--h1 -n63000 -c9000 -r20 --rate-period=10ms --rps=1", &[], "/13"),
    ),
    ("a download of 1 MB, HTTP/1.1", Load::Requests("--h1 -n320 -c16", &[], "/1000000")),
    ("a download of 1 MB, HTTP/2", Load::Requests("-n320 -c4 -m4", &[], "/1000000")),
    ("a download of 100 MB", Load::Requests("-n3 -c1", &[], "/100000000")),
    ("an upload of 2 kB", Load::Requests("-n10000 -c8 -m8 -d2000", BROWSER, "/0")),
    ("an upload of 1 MB, HTTP/1.1", Load::Requests("--h1 -n320 -c16 -d1000000", &[], "/0")),
    ("an upload of 100 MB, HTTP/2", Load::Requests("-n3 -c1 -d100000000", &[], "/0")),
    ("a gRPC call", Load::Requests("-n10000 -c8 -m8 -dmessage", GRPC, GRPC_PATH)),
    ("a WebSocket message and its echo", Load::WebSocket),
    ("a new connection", Load::Connections(HandshakeKind::Full)),
    ("a resumed connection", Load::Connections(HandshakeKind::Resumed)),
];

/// Writes the bodies that the loads name.
pub(crate) fn write_bodies() -> Result<()> {
    for length in [2000, 1_000_000, BODY_MAX] {
        std::fs::File::create(length.to_string())?.set_len(length as u64)?;
    }
    Ok(std::fs::write("message", [&[0, 0, 0, 0, 100][..], &[b'x'; 100]].concat())?)
}

impl Load {
    /// Returns the number of units. Fails if any of them does.
    pub(crate) async fn run(self, ip: Ipv4Addr) -> Result<f64> {
        match self {
            Self::Requests(options, headers, path) => {
                number_after(&h2load(ip, "localhost", options, headers, path).await?, "requests:")
            }
            Self::Connections(kind) => {
                let client = async || {
                    let connector = connector(kind)?;
                    for number in 0..=CONNECTIONS / 4 {
                        let mut stream = connect(&connector, ip, "").await?;
                        if number > 0 && stream.get_ref().1.handshake_kind() != Some(kind) {
                            return Err(format!("the handshake is not {kind:?}").into());
                        }
                        stream.shutdown().await?;
                    }
                    Result::Ok(CONNECTIONS / 4 + 1)
                };
                Ok(try_join_all([client(), client(), client(), client()]).await?.iter().sum::<usize>() as f64)
            }
            Self::WebSocket => {
                let connector = connector(HandshakeKind::Full)?;
                try_join_all((0..PARALLEL).map(|_| echo(&connector, ip))).await?;
                Ok((PARALLEL * MESSAGES) as f64)
            }
        }
    }
}

/// Runs `h2load`, and returns its report. Fails if any request does.
pub(crate) async fn h2load(ip: Ipv4Addr, host: &str, options: &str, headers: &[&str], path: &str) -> Result<String> {
    let line = format!("{options} --groups=X25519 --connect-to={ip}:{PORT} https://{host}:{PORT}{path}");
    let arguments = Vec::from_iter(line.split(' ').chain(headers.iter().flat_map(|header| ["-H", header])));
    let report = run_tool("h2load", &arguments).await?;
    let has_failed = number_after(&report, "status codes:")? < number_after(&report, "requests:")?;
    if has_failed { Err(report.into()) } else { Ok(report) }
}

/// The 99th percentile of the latency in µs, at half of the highest rate of a browser's pages.
pub(crate) async fn latency(ip: Ipv4Addr) -> Result<f64> {
    let run = async |options: &str| h2load(ip, "localhost", &format!("--h1 -c32 {options}"), BROWSER, "/10000").await;
    let report = run("-n10000").await?;
    let rate = number_after(report.split_once("finished in").ok_or("no rate")?.1, ",")?;
    // h2load appends to its log. The connections begin one after another, so that their requests do not come in bursts.
    std::fs::write("requests.log", "")?;
    run(&format!("-n{rate:.0} --rps={} -r1 --rate-period=1ms --log-file=requests.log", rate / 64.0)).await?;

    let log = std::fs::read_to_string("requests.log")?;
    let mut times = Vec::from_iter(log.lines().filter_map(|line| line.rsplit('\t').next()?.parse::<u32>().ok()));
    times.sort_unstable();
    Ok(f64::from(*times.get(times.len() * 99 / 100).ok_or("no request was logged")?))
}

/// Opens connections, each with one request, and leaves them open.
pub(crate) async fn open_idle(ip: Ipv4Addr, count: usize) -> Result<Vec<TlsStream<TcpStream>>> {
    let connector = connector(HandshakeKind::Resumed)?;
    let mut streams = Vec::new();
    while streams.len() < count {
        streams.push(connect(&connector, ip, "").await?);
    }
    Ok(streams)
}

fn connector(kind: HandshakeKind) -> Result<TlsConnector> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(CA)?)?;
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    if kind == HandshakeKind::Full {
        config.resumption = Resumption::disabled();
    }
    Ok(Arc::new(config).into())
}

/// Connects, and sends one request with these further headers, whose response has no body.
async fn connect(connector: &TlsConnector, ip: Ipv4Addr, headers: &str) -> Result<TlsStream<TcpStream>> {
    let socket = TcpStream::connect((ip, PORT)).await?;
    socket.set_nodelay(true)?;
    let mut stream = connector.connect("localhost".try_into()?, socket).await?;
    stream.write_all(format!("GET /0 HTTP/1.1\r\nhost: localhost:{PORT}\r\n{headers}\r\n").as_bytes()).await?;

    let mut head = Vec::with_capacity(1024);
    while !head.ends_with(b"\r\n\r\n") && stream.read_buf(&mut head).await? > 0 {}
    let expected = if headers.is_empty() { "HTTP/1.1 200" } else { "HTTP/1.1 101" };
    if head.starts_with(expected.as_bytes()) { Ok(stream) } else { Err(String::from_utf8_lossy(&head).into()) }
}

async fn echo(connector: &TlsConnector, ip: Ipv4Addr) -> Result<()> {
    let key = format!("sec-websocket-version: 13\r\nsec-websocket-key: {WEBSOCKET_KEY}\r\n");
    let mut stream = connect(connector, ip, &format!("connection: upgrade\r\nupgrade: websocket\r\n{key}")).await?;
    // A masked text frame of 100 bytes.
    let mut frame = [&[0x81, 0x80 + 100, 0, 0, 0, 0][..], &[b'x'; 100]].concat();
    for _ in 0..MESSAGES {
        stream.write_all(&frame).await?;
        stream.read_exact(&mut frame).await?;
    }
    Ok(())
}
