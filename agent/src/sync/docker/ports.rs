//! The ports of a container, and where clients reach them.

use super::Settings;
use super::labels::Labels;
use super::objects::{Binding, Inspection};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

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

/// The container's reachable ports with their locations, preferring host bindings of the IP family `is_ipv6` selects.
pub(super) fn reachable<'a>(
    settings: &Settings,
    inspection: &'a Inspection,
    labels: &Labels<'_>,
    is_ipv6: bool,
) -> BTreeMap<Port<'a>, Location> {
    let bindings = &inspection.network_settings.ports;
    let is_on_host = inspection.host_config.network_mode == "host";
    if !is_on_host && !settings.internal {
        let published = bindings.iter().filter_map(|(port, bindings)| {
            let address = published_address(settings, bindings.as_deref()?, is_ipv6)?;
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

/// Chooses the host binding that most clients can reach. Docker may publish different ports for IPv4 and IPv6.
fn published_address(settings: &Settings, bindings: &[Binding], is_ipv6: bool) -> Option<SocketAddr> {
    bindings.iter().filter_map(Binding::address).min_by_key(|address| {
        let ip = address.ip();
        (Some(ip) != settings.ip, ip.is_loopback(), ip.is_ipv6() != is_ipv6, *address)
    })
}

/// A host address at which the engine publishes a port, and whether the protocol is TCP.
pub(super) type Listener = (SocketAddr, bool);

pub(super) fn listeners(inspection: &Inspection) -> Vec<Listener> {
    let mut listeners = Vec::new();
    for (port, bindings) in &inspection.network_settings.ports {
        let is_tcp = Port::parse(port).is_some_and(Port::is_tcp);
        listeners.extend(bindings.iter().flatten().filter_map(|binding| Some((binding.address()?, is_tcp))));
    }
    listeners
}

/// If a port is published only for the other IP family, returns the listener that would get its clients instead. If no
/// container has that listener, the port may work: Podman and older Docker report one binding for both families.
pub(super) fn rival(port: Port<'_>, location: Location, is_ipv6: bool) -> Option<Listener> {
    let Location::Host(mut bound) = location else { return None };
    if !bound.ip().is_unspecified() || bound.is_ipv6() == is_ipv6 {
        return None;
    }
    bound.set_ip(if is_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() });
    Some((bound, port.is_tcp()))
}
