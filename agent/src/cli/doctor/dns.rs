//! Finds the agent's DNS listener, and queries it.

use super::connectable;
use super::target::{Location, Settings, Target, is_own};
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use lictor_base::cause::cause;
use lictor_config::Resolved;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

/// Timeout of a DNS query. It is longer than an agent waits for its servers before it responds with an error.
const TIMEOUT: Duration = Duration::from_secs(8);
const DEFAULT_PORT: u16 = 8600;

/// The agent's DNS settings, as far as they can be found out.
#[derive(Debug)]
pub(super) struct Listener {
    /// `None` if DNS is switched off, or if a remote agent serves it only to its own machine.
    pub(super) address: Option<SocketAddr>,
    /// The DNS domain, without leading or trailing dots.
    pub(super) domain: String,
    /// The alternative DNS domain; empty if there is none.
    pub(super) alt_domain: String,
    pub(super) only_passing: bool,
    /// Whether the settings are only the defaults, because the real ones could not be read.
    pub(super) is_guess: bool,
    /// Where the listener runs. An address from `-dns-addr` counts as local: the user expects it to be reachable.
    pub(super) location: Location,
}

/// A response, with its number of records of the requested type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) code: ResponseCode,
    pub(super) records: usize,
}

impl Listener {
    /// Reads the DNS settings from the agent (with `agent:read`), or else from `config`, or else uses the defaults.
    pub(super) fn find(target: &Target, config: Option<&Resolved>, given: Option<SocketAddr>) -> Self {
        let is_guess = target.settings.is_none() && config.is_none() && given.is_none();
        let (listeners, domain, alt_domain, only_passing) = match (&target.settings, config) {
            (Some(Settings { dns_addresses, domain, alt_domain, only_passing, .. }), _) => {
                let udp = dns_addresses.iter().flatten().filter_map(|url| url.strip_prefix("udp://")?.parse().ok());
                (udp.collect(), domain.as_str(), alt_domain.as_str(), *only_passing)
            }
            (None, Some(Resolved { addresses, dns_config, .. })) => (
                addresses.dns.clone(),
                dns_config.domain.as_str(),
                dns_config.alt_domain.as_str(),
                dns_config.only_passing,
            ),
            (None, None) => (vec![SocketAddr::from((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT))], "consul", "", false),
        };

        let reachable = |listener: SocketAddr| match target
            .addresses
            .iter()
            .min_by_key(|http| http.is_ipv4() != listener.is_ipv4())
        {
            Some(http) if listener.ip().is_unspecified() => SocketAddr::new(http.ip(), listener.port()),
            _ => connectable(listener),
        };
        let location = if given.is_some() { Location::Local } else { target.location() };
        let leads_to_agent = |address: &SocketAddr| location != Location::Remote || !is_own(address.ip());
        let address = given.or_else(|| listeners.into_iter().map(reachable).find(leads_to_agent));

        let [domain, alt_domain] = [domain, alt_domain].map(|name| name.trim_matches('.').to_owned());
        Self { address, domain, alt_domain, only_passing, is_guess, location }
    }
}

/// Whether a record can lead to this address of an instance: it must be an IP address or a host name.
pub(super) fn can_serve(address: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_'))
    };
    let is_numeric = address.chars().all(|c| c.is_ascii_digit() || c == '.');
    address.parse::<IpAddr>().is_ok() || (!is_numeric && address.split_terminator('.').all(is_label))
}

/// Why a query has no response.
#[derive(Debug, thiserror::Error)]
pub(super) enum QueryError {
    #[error(transparent)]
    Encode(hickory_proto::ProtoError),
    #[error("{server} does not respond over {protocol}")]
    Timeout { server: SocketAddr, protocol: &'static str },
    #[error("{server} over {protocol}: {}", cause(.source))]
    Io { server: SocketAddr, protocol: &'static str, source: io::Error },
    #[error("{server} does not speak DNS: {source}")]
    Decode { server: SocketAddr, source: hickory_proto::serialize::binary::DecodeError },
}

/// Queries over UDP as resolvers do, and then over TCP, whose response has all records.
pub(super) fn query(server: SocketAddr, name: &Name, kind: RecordType) -> Result<Response, QueryError> {
    let mut message = Message::new(1, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name.clone(), kind));
    let request = message.to_vec().map_err(QueryError::Encode)?;
    let failed = |protocol, source: io::Error| match source.kind() {
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => QueryError::Timeout { server, protocol },
        _ => QueryError::Io { server, protocol, source },
    };
    over_udp(server, &request).map_err(|error| failed("UDP", error))?;
    let response = over_tcp(server, &request).map_err(|error| failed("TCP", error))?;
    let response = Message::from_vec(&response).map_err(|source| QueryError::Decode { server, source })?;
    let records = response.answers.iter().filter(|record| record.record_type() == kind).count();
    Ok(Response { code: response.metadata.response_code, records })
}

/// A socket that is connected to `peer`.
pub(super) fn udp_socket(peer: SocketAddr, timeout: Duration) -> io::Result<UdpSocket> {
    let any: IpAddr = if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    socket.set_read_timeout(Some(timeout))?;
    Ok(socket)
}

fn over_udp(server: SocketAddr, request: &[u8]) -> io::Result<()> {
    let socket = udp_socket(server, TIMEOUT)?;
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
