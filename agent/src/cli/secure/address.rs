//! The address of a server: an IP address, or a DNS name for one whose address changes.

use lictor_config::dial::split;
use rustls::pki_types::DnsName;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Address {
    Ip(IpAddr),
    Name(String),
}

impl Address {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let name = || DnsName::try_from(text).ok().map(|_| Self::Name(text.trim_end_matches('.').to_lowercase()));
        text.parse().ok().map(Self::Ip).or_else(name)
    }

    /// Parses an address with an optional port. Only invitations allow a port: their addresses go into no certificate.
    pub(super) fn parse_with_port(text: &str) -> Option<Self> {
        match split(text)? {
            (host, None) => Self::parse(host),
            (_, Some(0)) => None,
            (host, Some(port)) => Some(Self::Name(Self::parse(host)?.with_port(port))),
        }
    }

    pub(super) fn with_port(&self, port: u16) -> String {
        match self {
            Self::Ip(ip) => SocketAddr::new(*ip, port).to_string(),
            Self::Name(name) => format!("{name}:{port}"),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(formatter),
            Self::Name(name) => name.fmt(formatter),
        }
    }
}
