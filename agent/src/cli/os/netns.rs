//! The packet filter, the addresses and the listeners of a network namespace of Linux.

use lictor_base::cause::cause;
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::process::{Command, Stdio};

#[derive(Debug, thiserror::Error)]
pub(crate) enum NftError {
    #[error("Error running {program}: {}; this needs Linux with nftables, and nsenter for -netns", cause(.source))]
    Run { program: String, source: io::Error },
    #[error("The rules are unchanged: {0}\nThis needs nftables and CAP_NET_ADMIN, and CAP_SYS_ADMIN for -netns")]
    Refused(String),
}

/// The namespace with this path, or that of this process.
pub(crate) struct Namespace(pub(crate) Option<String>);

impl Namespace {
    fn command(&self, program: &str) -> Command {
        let Some(path) = &self.0 else { return Command::new(program) };
        let mut command = Command::new("nsenter");
        command.args([&format!("--net={path}"), "--", program]);
        command
    }

    /// Applies a script of nftables as one transaction.
    pub(crate) fn apply(&self, script: &str) -> Result<(), NftError> {
        let mut command = self.command("nft");
        let program = command.get_program().display().to_string();
        let failed = |source| NftError::Run { program: program.clone(), source };
        let mut child =
            command.args(["-f", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(failed)?;
        let written = child.stdin.take().expect("it is piped").write_all(script.as_bytes());
        let output = child.wait_with_output().map_err(failed)?;
        if !output.status.success() {
            return Err(NftError::Refused(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
        }
        written.map_err(failed)
    }

    /// The status is ignored, because a kernel without IPv6 lacks some files.
    fn output(&self, program: &str, arguments: &[&str]) -> Option<String> {
        let output = self.command(program).args(arguments).output().ok()?;
        (output.status.success() || !output.stdout.is_empty()).then(|| String::from_utf8_lossy(&output.stdout).into())
    }

    /// The TCP listeners of the namespace; `None` if they cannot be read.
    pub(crate) fn listeners(&self) -> Option<Vec<Listener>> {
        Some(self.output("cat", &["/proc/net/tcp", "/proc/net/tcp6"])?.lines().filter_map(Listener::parse).collect())
    }

    /// Without loopback.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        let tables = self.output("cat", &["/proc/net/fib_trie", "/proc/net/if_inet6"]).unwrap_or_default();
        addresses(&tables).filter(|address| !address.is_loopback()).collect()
    }

    /// What other programs' rules translate, as for a container. `None` if that is unknown.
    pub(crate) fn publications(&self) -> Option<Vec<Publication>> {
        let ruleset = self.output("nft", &["list", "ruleset"])?;
        // nftables does not list the rules of legacy iptables, whose program has either name.
        let legacy = ["iptables-legacy-save", "iptables-save"].iter().find_map(|program| self.output(program, &[]));
        let tables = ruleset.split("\n}").filter(|table| !table.trim_start().starts_with("table inet lictor "));
        Some(tables.chain(legacy.as_deref()).flat_map(str::lines).filter_map(Publication::parse).collect())
    }
}

pub(crate) struct Listener {
    pub(crate) address: SocketAddr,
    pub(crate) user: u32,
}

impl Listener {
    /// From a row of `/proc/net/tcp`.
    fn parse(row: &str) -> Option<Self> {
        const LISTEN: &str = "0A";
        let [_, local, _, LISTEN, _, _, _, user, ..] = Vec::from_iter(row.split_whitespace())[..] else { return None };
        let (address, port) = local.split_once(':')?;
        // The address is printed as words of 32 bits in the machine's byte order.
        let word = |at| u32::from_str_radix(address.get(at..at + 8)?, 16).ok().map(u32::to_ne_bytes);
        let address = match (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.as_slice() {
            [octets] => IpAddr::from(*octets),
            words => IpAddr::from(<[u8; 16]>::try_from(words.as_flattened()).ok()?),
        };
        let address = SocketAddr::new(address.to_canonical(), u16::from_str_radix(port, 16).ok()?);
        Some(Self { address, user: user.parse().ok()? })
    }

    pub(crate) fn accepts(&self, address: SocketAddr) -> bool {
        self.address == address || (self.address.ip().is_unspecified() && self.address.port() == address.port())
    }
}

/// In `fib_trie`, the line after an address gives its kind. Each line of `if_inet6` begins with one in hexadecimal.
fn addresses(tables: &str) -> impl Iterator<Item = IpAddr> {
    let mut last = None;
    tables.lines().map(str::trim).filter_map(move |line| {
        if let Some(address) = line.strip_prefix("|-- ") {
            last = address.parse().ok();
        }
        match u128::from_str_radix(line.get(..32).unwrap_or_default(), 16) {
            Ok(bits) => Some(Ipv6Addr::from_bits(bits).into()),
            Err(_) => last.filter(|_| line == "/32 host LOCAL"),
        }
    })
}

/// The TCP ports whose destination a rule translates.
#[derive(Debug, PartialEq)]
pub(crate) struct Publication {
    /// `None` unless the rule is for one address.
    address: Option<IpAddr>,
    pub(crate) ports: Vec<RangeInclusive<u16>>,
}

impl Publication {
    /// From a rule of nftables or iptables.
    fn parse(rule: &str) -> Option<Self> {
        let rule = rule.to_ascii_lowercase();
        let (_, rest) = rule.split_once("dport").filter(|_| rule.contains("dnat") && rule.contains("tcp"))?;
        let range = |word: &str| {
            let (first, last) = word.split_once([':', '-']).unwrap_or((word, word));
            Some(first.parse().ok()?..=last.parse().ok()?)
        };
        // A list is `dport { 80, 90-99 }` or `--dports 80,90:99`.
        let words = rest.trim_start_matches('s').split([' ', ',', '{']).filter(|word| !word.is_empty());
        let address = rule.split_whitespace().skip_while(|word| !["daddr", "-d"].contains(word)).nth(1);
        let address = address.and_then(|text| text.trim_end_matches("/32").parse().ok());
        Some(Self { address, ports: words.map_while(range).collect() })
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

    #[test]
    fn only_local_addresses_are_those_of_the_namespace() {
        let tables = "  |-- 10.0.0.0\n     /24 link UNICAST\n  |-- 10.0.0.2\n     /32 host LOCAL\n\
                      fd000000000000000000000000000002 02 40 00 82     eth0\n";
        assert_eq!(Vec::from_iter(addresses(tables).map(|address| address.to_string())), ["10.0.0.2", "fd00::2"]);
    }
}
