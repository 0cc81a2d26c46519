//! The table of nftables that redirects traffic. It is rendered from numbers and addresses only, never from text.

use ipnet::IpNet;
use std::fmt;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

/// The nftables script that removes the table. It declares the table first, since deleting a missing one fails.
pub(super) const REMOVAL: &str = "table inet lictor\ndelete table inet lictor\n";
/// Matches the SYN of a new connection. `ct state new` would also match open ones if tracking has only just begun.
const OPENS: &str = "tcp flags & (syn | ack) == syn";

pub(super) type Ports = RangeInclusive<u16>;

pub(super) struct Rules {
    /// The port on which the proxy accepts inbound connections.
    pub(super) inbound_port: u16,
    /// The proxy's port in the catalog, to which its callers connect.
    pub(super) registered_port: u16,
    pub(super) outbound_port: u16,
    pub(super) dns_ip: Option<Ipv4Addr>,
    pub(super) dns_port: Option<u16>,
    /// The IDs of the users whose connections are not redirected, including the proxy's user.
    pub(super) excluded_users: Vec<u32>,
    pub(super) excluded_inbound: Vec<Ports>,
    pub(super) excluded_outbound: Vec<Ports>,
    pub(super) excluded_networks: Vec<IpNet>,
}

impl Rules {
    /// Whether other machines no longer reach the listener on this port.
    pub(super) fn captures(&self, port: u16) -> bool {
        port != self.inbound_port && !self.is_excluded(port)
    }

    fn is_excluded(&self, port: u16) -> bool {
        self.excluded_inbound.iter().any(|ports| ports.contains(&port))
    }

    fn outbound(&self) -> Vec<String> {
        let mut rules = self.dns();
        rules.push("ip daddr 127.0.0.1 return".to_owned());
        rules.extend(self.excluded_users.iter().map(|user| format!("meta skuid {user} return")));
        rules.extend(self.excluded_outbound.iter().map(exclusion));
        rules.extend(self.excluded_networks.iter().map(|network| match network.trunc() {
            IpNet::V4(network) => format!("ip daddr {network} return"),
            IpNet::V6(network) => format!("ip6 daddr {network} return"),
        }));
        rules.push(format!("ip protocol tcp {OPENS} redirect to :{}", self.outbound_port));
        rules
    }

    fn dns(&self) -> Vec<String> {
        const QUERIES: &str = "ip protocol { tcp, udp } th dport 53";
        match (self.dns_ip, self.dns_port) {
            (None, None) => Vec::new(),
            (Some(ip), None) if ip.is_loopback() => vec![format!("{QUERIES} dnat ip to {ip}")],
            // A query to a loopback address has a loopback source, which Linux routes nowhere else.
            (Some(ip), None) => {
                vec![format!("ip daddr 127.0.0.0/8 {QUERIES} return"), format!("{QUERIES} dnat ip to {ip}")]
            }
            (ip, Some(port)) => {
                let ip = ip.unwrap_or(Ipv4Addr::LOCALHOST);
                vec![format!("ip daddr {ip} {QUERIES} dnat ip to {ip}:{port}")]
            }
        }
    }

    /// The DNAT rule from the registered to the inbound port. `redirect` would lose a secondary address.
    fn translation(&self) -> Option<String> {
        let Self { inbound_port, registered_port, .. } = *self;
        (![0, inbound_port].contains(&registered_port) && !self.is_excluded(registered_port))
            .then(|| format!("fib daddr type local tcp dport {registered_port} {OPENS} dnat to :{inbound_port}"))
    }

    /// The filter rules against bypassing the proxy. Unlike NAT, they see untracked connections and not forwarded ones.
    fn inbound(&self) -> Vec<String> {
        let mut rules = vec!["iif lo return".to_owned(), format!("tcp dport {} return", self.inbound_port)];
        rules.extend(self.excluded_inbound.iter().map(exclusion));
        rules.push(format!("{OPENS} reject with tcp reset"));
        rules
    }
}

fn exclusion(ports: &Ports) -> String {
    if ports.start() == ports.end() {
        format!("tcp dport {} return", ports.start())
    } else {
        format!("tcp dport {}-{} return", ports.start(), ports.end())
    }
}

/// A script that replaces the table.
impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{REMOVAL}table inet lictor {{")?;
        // Priority -101 runs before other programs' NAT rules at -100. With a tie, the order of loading would decide.
        let chains = [
            ("outbound", "nat hook output priority -101", self.outbound()),
            ("bind_port", "nat hook prerouting priority -101", Vec::from_iter(self.translation())),
            ("inbound", "filter hook input priority 0", self.inbound()),
        ];
        for (name, hook, rules) in chains.iter().filter(|(.., rules)| !rules.is_empty()) {
            writeln!(f, "  chain {name} {{\n    type {hook};\n    {}\n  }}", rules.join("\n    "))?;
        }
        writeln!(f, "}}")
    }
}
