//! The ports that NAT rules publish.

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

/// Parses a port, or a range as iptables (`80:90`) or nftables (`80-90`) writes it.
pub(crate) fn port_range(text: &str) -> Option<RangeInclusive<u16>> {
    let (first, last) = text.split_once([':', '-']).unwrap_or((text, text));
    let range = first.parse().ok()?..=last.parse().ok()?;
    (!range.is_empty()).then_some(range)
}

/// The TCP ports that one destination NAT rule publishes, such as those of a container.
#[derive(Debug, PartialEq)]
pub(crate) struct Publication {
    /// The destination address that the rule matches; `None` unless it is a single address.
    address: Option<IpAddr>,
    pub(crate) ports: Vec<RangeInclusive<u16>>,
}

impl Publication {
    /// Parses a rule of nftables or iptables.
    pub(super) fn parse(rule: &str) -> Option<Self> {
        let rule = rule.to_ascii_lowercase();
        if !rule.contains("dnat") || !rule.contains("tcp") {
            return None;
        }

        let (_, rest) = rule.split_once("dport")?;
        // A list is `dport { 80, 90-99 }` or `--dports 80,90:99`.
        let words = rest.trim_start_matches('s').split([' ', ',', '{']).filter(|word| !word.is_empty());
        let address = rule.split_whitespace().skip_while(|word| !["daddr", "-d"].contains(word)).nth(1);
        let address = address.and_then(|text| text.trim_end_matches("/32").parse().ok());
        Some(Self { address, ports: words.map_while(port_range).collect() })
    }

    pub(crate) fn covers(&self, target: SocketAddr) -> bool {
        self.address.is_none_or(|address| address == target.ip())
            && self.ports.iter().any(|ports| ports.contains(&target.port()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::single_range_in_vec_init, reason = "lists of ranges")]
    fn published_ports_are_found_in_both_syntaxes() {
        for (rule, expected) in [
            (r#"iifname != "docker0" tcp dport 81 counter packets 0 bytes 0 dnat to 172.17.0.2:80"#, vec![81..=81]),
            ("tcp dport { 80, 90-99 } dnat ip to 10.0.0.1", vec![80..=80, 90..=99]),
            ("-A DOCKER ! -i docker0 -p tcp -m tcp --dport 81 -j DNAT --to-destination 172.17.0.2:80", vec![81..=81]),
            ("-A A -p tcp -m multiport --dports 80,90:99 -j DNAT --to-destination 10.0.0.1", vec![80..=80, 90..=99]),
            ("udp dport 81 dnat to 172.17.0.2:80", vec![]),
            ("tcp dport 81 accept", vec![]),
        ] {
            assert_eq!(Publication::parse(rule).map(|found| found.ports).unwrap_or_default(), expected, "{rule}");
        }
        for rule in ["ip daddr 10.0.0.5 tcp dport 22 dnat to 10.1.0.2", "-A A -d 10.0.0.5/32 -p tcp --dport 22 -j DNAT"]
        {
            let covers = |target: &str| Publication::parse(rule).unwrap().covers(target.parse().unwrap());
            assert_eq!(["10.0.0.5:22", "10.0.0.1:22", "0.0.0.0:22"].map(covers), [true, false, false], "{rule}");
        }
    }
}
