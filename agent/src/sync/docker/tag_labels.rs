//! `-tag-labels`: copies container labels, such as Traefik's routing rules, into service tags. A container has one
//! instance per port. Only one of them gets the tags, since a router sends traffic to every instance that has the tags.

use super::Settings;
use super::labels::LabelError;
use super::objects::Config;
use super::ports::{Location, Port};
use std::collections::BTreeMap;

type Ports<'a> = BTreeMap<Port<'a>, Location>;

/// The names and values of the labels to copy.
pub(super) struct TagLabels<'a>(Vec<(&'a String, &'a String)>);

impl<'a> TagLabels<'a> {
    pub(super) fn of(settings: &Settings, config: &'a Config) -> Self {
        let is_copied = |name: &str| settings.tag_labels.iter().any(|prefix| name.starts_with(prefix));
        Self(config.labels.iter().filter(|(name, _)| is_copied(name)).collect())
    }

    pub(super) fn size(&self) -> usize {
        self.0.iter().map(|(name, value)| name.len() + 1 + value.len()).sum()
    }

    /// Chooses the port whose instance gets the tags. Prefers one named by `server.port`, then TCP, then the lowest.
    pub(super) fn recipient<'p>(&self, registered: &Ports<'p>) -> Option<Port<'p>> {
        let named = self.0.iter().filter_map(|(name, value)| find(server_port(name, value)?, registered));
        let named: Vec<_> = named.map(|(port, _)| port).collect();
        // Avoid ports on loopback, which are registered only if the node's address is on loopback too.
        let is_on_loopback =
            |port: &Port<'p>| matches!(registered[port], Location::Host(bound) if bound.ip().is_loopback());
        registered.keys().copied().min_by_key(|port| (!named.contains(port), !port.is_tcp(), is_on_loopback(port)))
    }

    /// The tags for an instance at `location`. Traefik connects to `server.port` at the instance's address, so a
    /// container port in that label is replaced with the published one. An unpublished port is an error, since it may
    /// belong to another container, unless this container uses the host's network.
    pub(super) fn tags(
        &self,
        location: Location,
        ports: &Ports<'_>,
        is_on_host: bool,
    ) -> Result<Vec<String>, LabelError> {
        let mut tags = Vec::new();
        for &(name, value) in &self.0 {
            let mut value = value.clone();
            if let (Some(port), Location::Host(own)) = (server_port(name, &value), location) {
                match find(port, ports) {
                    Some((_, Location::Host(bound))) if bound.ip().is_unspecified() || bound.ip() == own.ip() => {
                        value = bound.port().to_string();
                    }
                    _ if is_on_host => {}
                    _ => return Err(LabelError::ServerPort(name.clone())),
                }
            }
            tags.push(format!("{name}={value}"));
        }
        Ok(tags)
    }
}

fn server_port(name: &str, value: &str) -> Option<Port<'static>> {
    let name = name.to_ascii_lowercase();
    let protocol = if name.strip_suffix(".server.port")?.contains(".udp.services.") { "udp" } else { "tcp" };
    Some(Port { number: value.parse().ok()?, protocol })
}

/// Finds `wanted` among the published host ports, where Traefik would connect, and else among the container's ports.
fn find<'p>(wanted: Port<'_>, ports: &Ports<'p>) -> Option<(Port<'p>, Location)> {
    let mut candidates =
        ports.iter().map(|(port, location)| (*port, *location)).filter(|(port, _)| port.protocol == wanted.protocol);
    let published = candidates.clone().find(|(_, location)| location.is_host_port(wanted.number));
    published.or_else(|| candidates.find(|(port, _)| port.number == wanted.number))
}
