//! The `monitor` block: whether this agent runs checks for other nodes, and which addresses it may connect to.

use super::ConfigError;
use super::settings::Settings;
use ipnet::IpNet;
use lictor_catalog::model::Secret;
use lictor_local::checks::database::Database;
use std::net::{IpAddr, Ipv6Addr};
use std::ops::RangeInclusive;

/// EC2's metadata service, whose IPv6 address is not link-local.
const METADATA: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);
const THRESHOLD_MAX: u64 = 1000;

/// The settings of an agent that runs checks for other nodes: the networks and ports that it may connect to, its
/// database logins, its token and its thresholds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MonitorConfig {
    allow: Vec<(IpNet, RangeInclusive<u16>)>,
    logins: Vec<Database>,
    token: Secret,
    thresholds: (u32, u32),
}

impl MonitorConfig {
    pub(crate) fn read(settings: &Settings<'_>) -> Result<Self, ConfigError> {
        let help = r#"is not a network with optional ports; write "10.2.0.0/16", "10.2.0.7:5432", "[fd00::7]" or "fd00::/64:8000-8999""#;
        let allow = settings
            .texts("monitor.allow")
            .into_iter()
            .map(|text| parse(&text).map_or_else(|| settings.refuse("monitor.allow", format!("{text:?} {help}")), Ok));

        let login = |url: &String| match Database::parse(url) {
            Ok(Some(login)) if login.has_password() || login.is_mysql() => Ok(login),
            _ => settings.refuse(
                "monitor.logins",
                "write each as redis://[user]:password@host[:port] or mysql://user@host[:port], percent-encoded",
            ),
        };

        let threshold = |key| settings.number(key, 0, 0, THRESHOLD_MAX).map(|count| count as u32);
        Ok(Self {
            allow: allow.collect::<Result<_, _>>()?,
            logins: settings.texts("monitor.logins").iter().map(login).collect::<Result<_, _>>()?,
            token: settings.secret(&["acl.tokens.monitor"]),
            thresholds: (threshold("monitor.passing_threshold")?, threshold("monitor.critical_threshold")?),
        })
    }

    /// Creates the settings from the entries of `allow`. Invalid entries are ignored.
    pub fn new(allow: &[&str], token: Secret) -> Self {
        Self { allow: allow.iter().copied().filter_map(parse).collect(), token, ..Self::default() }
    }

    /// Allows every address if `allow` is empty. This is for `-dev`, where the ordinary API can run any check anyway.
    pub(crate) fn allow_all_by_default(&mut self) {
        if self.allow.is_empty() {
            self.allow = ["0.0.0.0/0", "::/0", "127.0.0.0/8", "[::1]"].into_iter().filter_map(parse).collect();
        }
    }

    pub const fn is_enabled(&self) -> bool {
        !self.allow.is_empty()
    }

    pub fn logins(&self) -> &[Database] {
        &self.logins
    }

    /// The monitor's token (`acl.tokens.monitor`).
    pub const fn token(&self) -> &Secret {
        &self.token
    }

    /// How many extra results in a row a vote needs to turn passing, and to turn critical.
    pub const fn thresholds(&self) -> (u32, u32) {
        self.thresholds
    }

    /// Whether a probe may connect to this address and port. A ping has no port.
    pub fn allows(&self, ip: IpAddr, port: Option<u16>) -> bool {
        let ip = ip.to_canonical();
        let covers = |network: &IpNet| {
            network.contains(&ip) && (!is_local(ip) || (is_local(network.network()) && is_local(network.broadcast())))
        };
        // Connections to the unspecified address reach this machine.
        !ip.is_unspecified()
            && !ip.is_multicast()
            && self
                .allow
                .iter()
                .any(|(network, ports)| covers(network) && port.is_none_or(|port| ports.contains(&port)))
    }
}

/// Whether the address is loopback, link-local or a metadata service. A wider network in `allow` does not cover these.
fn is_local(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unicast_link_local() || ip == METADATA,
    }
}

fn parse(text: &str) -> Option<(IpNet, RangeInclusive<u16>)> {
    // Refuse an ambiguous address such as `fd00::7:5432`, whose end may be meant as a port.
    if text.parse::<Ipv6Addr>().is_ok() && text.rsplit(':').next()?.parse::<u16>().is_ok_and(|port| port > 9) {
        return None;
    }

    let network = |text: &str| {
        let text = text.replace(['[', ']'], "");
        text.parse().ok().or_else(|| Some(IpNet::from(text.parse::<IpAddr>().ok()?.to_canonical())))
    };
    if !text.contains("]:")
        && let Some(network) = network(text)
    {
        return Some((network, 1..=u16::MAX));
    }

    let (address, ports) = text.rsplit_once(':')?;
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    Some((network(address)?, first.parse().ok()?..=last.parse().ok()?))
        .filter(|(_, ports)| !ports.is_empty() && *ports.start() > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_addresses_need_their_own_entry() {
        let allows = |entries: &[&str], address: &str| {
            let address: std::net::SocketAddr = address.parse().unwrap();
            MonitorConfig::new(entries, Secret::default()).allows(address.ip(), Some(address.port()))
        };
        for local in
            ["127.0.0.1:1", "0.0.0.0:1", "[::]:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "169.254.1.1:1", "[fe80::1]:1"]
        {
            assert!(!allows(&["0.0.0.0/0", "::/0", "126.0.0.0/7"], local), "{local}");
        }
        for (entry, inside, outside) in [
            ("127.0.0.0/8", "127.0.0.9:1", "10.0.0.1:1"),
            ("10.2.0.0/16:5432", "[::ffff:10.2.3.4]:5432", "10.2.3.4:5433"),
            ("[::1]:80", "[::1]:80", "[::1:80]:80"),
            ("fd00::/64:80-89", "[fd00::7]:89", "[fd00::7]:90"),
        ] {
            assert!(allows(&[entry], inside) && !allows(&[entry], outside), "{entry}");
        }
        assert_eq!(
            ["", "db:5432", "fd00::7:5432", "10.0.0.0/33", "10.0.0.1:0", "10.0.0.1:9-1"].into_iter().find_map(parse),
            None
        );
    }
}
