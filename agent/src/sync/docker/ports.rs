//! The ports of a container, and where clients reach them.

use super::Settings;
use super::labels::Labels;
use super::objects::{Binding, Inspection};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

/// A port inside a container.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Port<'a> {
    pub(super) number: u16,
    pub(super) protocol: &'a str,
}

impl<'a> Port<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        Some(Self { number: number.parse().ok()?, protocol })
    }

    pub(super) fn is_tcp(self) -> bool {
        self.protocol == "tcp"
    }

    pub(super) fn id_suffix(self) -> String {
        if self.is_tcp() { format!(":{}", self.number) } else { format!(":{}:{}", self.number, self.protocol) }
    }
}

/// Where clients reach a port.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Location {
    Host(SocketAddr),
    Container,
}

impl Location {
    pub(super) const fn is_host_port(self, number: u16) -> bool {
        matches!(self, Self::Host(address) if address.port() == number)
    }
}

/// The ports that clients can reach.
pub(super) fn reachable<'a>(
    settings: &Settings,
    inspection: &'a Inspection,
    labels: &Labels<'_>,
) -> BTreeMap<Port<'a>, Location> {
    let bindings = &inspection.network_settings.ports;
    let is_on_host = inspection.host_config.network_mode == "host";
    if !is_on_host && !settings.internal {
        let published = bindings.iter().filter_map(|(port, bindings)| {
            let address = published_address(settings, bindings.as_deref()?)?;
            Some((Port::parse(port)?, Location::Host(address)))
        });
        return published.collect();
    }
    let exposed = bindings.keys().chain(inspection.config.exposed_ports.keys());
    let mut ports: BTreeSet<_> = exposed.filter_map(|port| Port::parse(port)).collect();
    for number in labels.named_ports() {
        if !ports.contains(&Port { number, protocol: "udp" }) {
            ports.insert(Port { number, protocol: "tcp" });
        }
    }
    let location = |number| {
        if is_on_host { Location::Host((Ipv4Addr::UNSPECIFIED, number).into()) } else { Location::Container }
    };
    ports.into_iter().map(|port| (port, location(port.number))).collect()
}

/// The binding that most clients can use. Docker may publish another port for IPv6 than for IPv4.
fn published_address(settings: &Settings, bindings: &[Binding]) -> Option<SocketAddr> {
    let wants_ipv6 = settings.ip.is_some_and(|ip| ip.is_ipv6());
    let addresses = bindings.iter().filter_map(|binding| {
        let ip = if binding.host_ip.is_empty() { "0.0.0.0" } else { &binding.host_ip };
        Some(SocketAddr::new(ip.parse().ok()?, binding.host_port.parse().ok()?))
    });
    addresses.min_by_key(|address| {
        let ip = address.ip();
        (Some(ip) != settings.ip, ip.is_loopback(), ip.is_ipv6() != wants_ipv6, *address)
    })
}
