//! A small DNS client: one query and one answer, over UDP or TCP.

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use std::net::{Ipv4Addr, SocketAddr};
use std::str::FromStr as _;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio_rustls::TlsConnector;

fn message(name: &str, kind: RecordType) -> Message {
    let mut message = Message::new(4711, MessageType::Query, OpCode::Query);
    message.add_query(Query::query(Name::from_str(&format!("{name}.")).expect("a name"), kind));
    message
}

fn question(name: &str, kind: RecordType) -> Vec<u8> {
    message(name, kind).to_vec().expect("a question encodes")
}

/// Sends a query over UDP; `None` without an answer in time.
pub async fn udp(server: Ipv4Addr, name: &str, kind: RecordType) -> Option<Message> {
    send(server, &question(name, kind)).await
}

/// As [`udp`], by a client that speaks EDNS.
pub async fn edns(server: Ipv4Addr, name: &str, kind: RecordType) -> Option<Message> {
    let mut message = message(name, kind);
    message.set_edns(Edns::new());
    send(server, &message.to_vec().expect("a question encodes")).await
}

async fn send(server: Ipv4Addr, question: &[u8]) -> Option<Message> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a socket");
    // A connected socket reports a closed port at once, so the timeout can allow for a busy machine.
    socket.connect((server, 8600)).await.ok()?;
    socket.send(question).await.ok()?;
    let mut buffer = vec![0; 65_536];
    let answer = tokio::time::timeout(Duration::from_secs(15), socket.recv(&mut buffer)).await;
    let length = answer.ok()?.ok()?;
    Message::from_vec(&buffer[..length]).ok()
}

pub async fn tcp(server: Ipv4Addr, name: &str, kind: RecordType) -> Option<Message> {
    query_stream(TcpStream::connect(SocketAddr::from((server, 8600))).await.ok()?, name, kind).await
}

/// Over TLS, with a certificate that this CA has signed.
pub async fn tls(server: Ipv4Addr, ca: &[u8], name: &str, kind: RecordType) -> Option<Message> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca).expect("PEM")).expect("an authority");
    let builder = ClientConfig::builder_with_provider(lictor_pki::provider().into());
    let mut config =
        builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![b"dot".to_vec()];
    let stream = TcpStream::connect(SocketAddr::from((server, 8600))).await.ok()?;
    let named = ServerName::try_from("localhost").expect("a name");
    query_stream(TlsConnector::from(Arc::new(config)).connect(named, stream).await.ok()?, name, kind).await
}

async fn query_stream(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    name: &str,
    kind: RecordType,
) -> Option<Message> {
    let question = question(name, kind);
    stream.write_u16(u16::try_from(question.len()).expect("short")).await.ok()?;
    stream.write_all(&question).await.ok()?;
    let mut answer = vec![0; usize::from(stream.read_u16().await.ok()?)];
    stream.read_exact(&mut answer).await.ok()?;
    Message::from_vec(&answer).ok()
}

/// The response code, and the answers as sorted text.
pub async fn resolve(server: Ipv4Addr, name: &str, kind: RecordType) -> Option<(ResponseCode, Vec<String>)> {
    let message = udp(server, name, kind).await?;
    let mut answers: Vec<String> = message.answers.iter().map(|record| record.data.to_string()).collect();
    answers.sort();
    Some((message.metadata.response_code, answers))
}

/// The sorted ports in the SRV records of a service; `None` if the query fails.
pub async fn ports(server: Ipv4Addr, service: &str) -> Option<Vec<u16>> {
    let message = tcp(server, &format!("{service}.service.consul"), RecordType::SRV).await?;
    let ports = message.answers.iter().filter_map(|record| match &record.data {
        RData::SRV(srv) => Some(srv.port),
        _ => None,
    });
    let mut ports: Vec<u16> = ports.collect();
    ports.sort_unstable();
    matches!(message.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain).then_some(ports)
}
