//! Finds the agent's DNS listener, and queries it.

use super::connectable;
use crate::cli::client::Client;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use lictor_base::cause::cause;
use lictor_config::Resolved;
use serde::Deserialize;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

/// Longer than an agent waits for its servers before it responds with an error.
const TIMEOUT: Duration = Duration::from_secs(8);
const DEFAULT_PORT: u16 = 8600;

/// The agent's DNS settings, as far as they can be found out.
#[derive(Debug)]
pub(super) struct Listener {
    /// `None` if DNS is switched off.
    pub(super) address: Option<SocketAddr>,
    /// Without dots around it.
    pub(super) domain: String,
    pub(super) only_passing: bool,
    /// Whether these are only the defaults.
    pub(super) is_guess: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentSelf {
    debug_config: DebugConfig,
}

#[derive(Deserialize)]
struct DebugConfig {
    #[serde(rename = "DNSAddrs")]
    addresses: Option<Vec<String>>,
    #[serde(rename = "DNSDomain")]
    domain: String,
    #[serde(rename = "DNSOnlyPassing")]
    only_passing: bool,
}

/// A response, with its number of records of the requested type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) code: ResponseCode,
    pub(super) records: usize,
}

impl Listener {
    /// From the agent if the token has `agent:read`, else from the configuration, else the defaults.
    pub(super) fn find(client: &Client, config: Option<&Resolved>, given: Option<SocketAddr>) -> Self {
        let agent = client.get::<AgentSelf>("/v1/agent/self", &[]).ok().map(|agent| agent.debug_config);
        let is_guess = agent.is_none() && config.is_none() && given.is_none();
        let any = SocketAddr::from((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT));
        let (address, domain, only_passing) = match (agent, config) {
            (Some(DebugConfig { addresses, domain, only_passing }), _) => {
                let first = addresses.into_iter().flatten().find_map(|url| url.strip_prefix("udp://")?.parse().ok());
                (first, domain, only_passing)
            }
            (None, Some(Resolved { addresses, dns_config, .. })) => {
                (addresses.dns.first().copied(), dns_config.domain.clone(), dns_config.only_passing)
            }
            (None, None) => (Some(any), "consul".to_owned(), false),
        };
        let reachable = |listener: SocketAddr| match client.ip().filter(|_| listener.ip().is_unspecified()) {
            Some(ip) => SocketAddr::new(ip, listener.port()),
            None => connectable(listener),
        };
        let domain = domain.trim_matches('.').to_owned();
        Self { address: given.or_else(|| address.map(reachable)), domain, only_passing, is_guess }
    }
}

/// Queries over UDP as resolvers do, and then over TCP, whose response has all records.
pub(super) fn query(server: SocketAddr, name: &Name, kind: RecordType) -> Result<Response, String> {
    let mut message = Message::new(1, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name.clone(), kind));
    let request = message.to_vec().map_err(|error| error.to_string())?;
    let failed = |protocol: &str, error: io::Error| match error.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => format!("{server} does not respond over {protocol}"),
        _ => format!("{server} over {protocol}: {}", cause(&error)),
    };
    over_udp(server, &request).map_err(|error| failed("UDP", error))?;
    let response = over_tcp(server, &request).map_err(|error| failed("TCP", error))?;
    let response = Message::from_vec(&response).map_err(|error| format!("{server} does not speak DNS: {error}"))?;
    let records = response.answers.iter().filter(|record| record.record_type() == kind).count();
    Ok(Response { code: response.metadata.response_code, records })
}

fn over_udp(server: SocketAddr, request: &[u8]) -> io::Result<()> {
    let any: IpAddr = if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(server)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send(request)?;
    socket.recv(&mut [0; 512]).map(drop)
}

fn over_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut length = u16::try_from(request.len()).map_err(io::Error::other)?.to_be_bytes();
    stream.write_all(&[&length, request].concat())?;
    stream.read_exact(&mut length)?;
    let mut response = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut response)?;
    Ok(response)
}
