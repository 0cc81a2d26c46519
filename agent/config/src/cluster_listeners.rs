//! Where the cluster's ports listen. Without `bind_addr`, an agent serves them only at the addresses that it advertises,
//! since its machine may have others in a public network.

use super::settings::Settings;
use super::{ConfigError, Host};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The addresses of each port. None of the lists is empty, and gossip's UDP socket has the first address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterListeners {
    pub lan: Vec<IpAddr>,
    pub wan: Vec<IpAddr>,
    pub rpc: Vec<IpAddr>,
}

impl ClusterListeners {
    pub(crate) fn read(
        settings: &Settings<'_>,
        host: &Host,
        bind: IpAddr,
        advertise: IpAddr,
    ) -> Result<Self, ConfigError> {
        // Ignore invalid advertise addresses here; they are reported where they are resolved.
        let advertised = |path: &str| settings.address(host, path).ok().flatten().filter(|ip| !ip.is_unspecified());

        let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()];
        let loopback = loopback.into_iter().filter(|ip| is_listed(host, *ip) && (ip.is_ipv4() || bind.is_ipv6()));
        let listeners = |needed: &[IpAddr]| {
            // Use the bind address if it is set, or behind NAT, where the local address that peers reach is unknown.
            if settings.text("bind_addr").is_some() || !needed.iter().all(|ip| is_own(host, *ip)) {
                return vec![bind];
            }

            let optional = ["advertise_addr_ipv4", "advertise_addr_ipv6"].into_iter().filter_map(advertised);
            let optional = optional.filter(|ip| is_own(host, *ip));
            let mut addresses = Vec::new();
            for ip in needed.iter().copied().chain(optional).chain(loopback.clone()) {
                if !addresses.contains(&ip) {
                    addresses.push(ip);
                }
            }
            addresses
        };

        let lan = listeners(&[advertise]);
        let rpc = listeners(&[advertised("advertise_addr_wan").unwrap_or(advertise), advertise]);
        Ok(Self {
            lan: settings.address(host, "serf_lan")?.map_or(lan, |ip| vec![ip]),
            wan: settings.address(host, "serf_wan")?.map_or_else(|| rpc.clone(), |ip| vec![ip]),
            rpc,
        })
    }
}

fn is_listed(host: &Host, ip: IpAddr) -> bool {
    host.interfaces.iter().any(|interface| interface.ip() == ip)
}

fn is_own(host: &Host, ip: IpAddr) -> bool {
    ip.is_loopback() || is_listed(host, ip)
}

#[cfg(test)]
mod tests {
    use crate::{AgentArgs, Host};

    fn listeners(text: &str) -> [String; 3] {
        let interfaces = [("lo", [127, 0, 0, 1]), ("private", [10, 0, 0, 1]), ("public", [203, 0, 113, 1])];
        let host = Host::new("h", &interfaces.map(|(name, ip)| (name, ip.into())));
        let args =
            AgentArgs { fragments: vec![format!(r#"data_dir = "/" server = true {text}"#)], ..AgentArgs::default() };
        let super::ClusterListeners { lan, wan, rpc } = crate::load(&args, &host).unwrap().addresses.cluster;
        [lan, wan, rpc].map(|list| Vec::from_iter(list.iter().map(ToString::to_string)).join(" "))
    }

    #[test]
    fn only_advertised_addresses_and_loopback_are_served() {
        let private = "10.0.0.1 127.0.0.1";
        let both = "203.0.113.1 10.0.0.1 127.0.0.1";
        for (text, expected) in [
            ("", [private; 3]),
            (r#"advertise_addr = "127.0.0.9""#, ["127.0.0.9 127.0.0.1"; 3]),
            (r#"advertise_addr_wan = "203.0.113.1""#, [private, both, both]),
            (r#"serf_lan = "0.0.0.0""#, ["0.0.0.0", private, private]),
            (r#"bind_addr = "0.0.0.0""#, ["0.0.0.0"; 3]),
            (r#"bind_addr = "10.0.0.1""#, ["10.0.0.1"; 3]),
            // These are behind NAT.
            (r#"advertise_addr = "198.51.100.1""#, ["0.0.0.0"; 3]),
            (r#"advertise_addr_wan = "198.51.100.1""#, [private, "0.0.0.0", "0.0.0.0"]),
        ] {
            assert_eq!(listeners(text), expected, "{text}");
        }
    }
}
