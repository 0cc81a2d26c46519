//! The agent that `doctor` examines: its settings, and whether it runs on this machine.

use crate::cli::client::Client;
use crate::cli::os::host;
use lictor_config::{HttpAddr, Resolved};
use serde::Deserialize;
use std::net::{IpAddr, SocketAddr};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentSelf {
    debug_config: Settings,
}

#[derive(Deserialize)]
pub(super) struct Settings {
    #[serde(rename = "DNSAddrs")]
    pub(super) dns_addresses: Option<Vec<String>>,
    #[serde(rename = "DNSDomain")]
    pub(super) domain: String,
    #[serde(default, rename = "DNSAltDomain")]
    pub(super) alt_domain: String,
    #[serde(rename = "DNSOnlyPassing")]
    pub(super) only_passing: bool,
    #[serde(rename = "ACLsEnabled")]
    has_acls: Option<bool>,
    #[serde(rename = "AdvertiseAddrLAN")]
    advertised: Option<IpAddr>,
    #[serde(rename = "HTTPPort")]
    http_port: Option<i32>,
    #[serde(rename = "HTTPSPort")]
    https_port: Option<i32>,
}

/// Where the agent runs, as seen from this command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Location {
    Local,
    Remote,
    /// The agent responds on this machine, but knows itself by another address or port, as behind NAT or a tunnel.
    Unknown,
}

pub(super) struct Target {
    /// The addresses of the agent's HTTP API; empty for a Unix socket.
    pub(super) addresses: Vec<SocketAddr>,
    /// The agent's settings; `None` unless the agent responds and the token has `agent:read`.
    pub(super) settings: Option<Settings>,
}

impl Target {
    pub(super) fn find(client: &Client, responds: bool) -> Self {
        let agent = if responds { client.get::<AgentSelf>("/v1/agent/self", &[]).ok() } else { None };
        Self { addresses: client.addresses(), settings: agent.map(|agent| agent.debug_config) }
    }

    pub(super) fn may_have_acls(&self) -> bool {
        self.settings.as_ref().is_none_or(|settings| settings.has_acls != Some(false))
    }

    /// Whether an agent with this configuration would listen at the target's address.
    pub(super) fn has_config(&self, config: &Resolved) -> bool {
        let serves = |listener: &SocketAddr| {
            let mut at_port = self.addresses.iter().filter(|address| address.port() == listener.port());
            at_port.any(|address| listener.ip().is_unspecified() || listener.ip() == address.ip())
        };
        let serves_http = |listener: &HttpAddr| match listener {
            HttpAddr::Tcp(listener) => serves(listener),
            HttpAddr::Unix(_) => self.addresses.is_empty(),
        };
        config.addresses.http.iter().any(serves_http) || config.addresses.https.iter().any(serves)
    }

    pub(super) fn location(&self) -> Location {
        if !self.addresses.is_empty() && !self.addresses.iter().any(|address| is_own(address.ip())) {
            return Location::Remote;
        }
        let Some(settings) = &self.settings else { return Location::Local };
        let ports = [settings.http_port, settings.https_port];
        let is_forwarded = self.addresses.iter().any(|address| !ports.contains(&Some(address.port().into())));
        match (settings.advertised.is_none_or(is_own), is_forwarded) {
            (true, false) => Location::Local,
            (false, true) => Location::Remote,
            _ => Location::Unknown,
        }
    }
}

/// Whether this machine has the address. Binding it would prove nothing, since `ip_nonlocal_bind` allows any.
pub(super) fn is_own(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_loopback()
        || address.is_unspecified()
        || host::gather().interfaces.iter().any(|interface| interface.network.addr() == address)
}
