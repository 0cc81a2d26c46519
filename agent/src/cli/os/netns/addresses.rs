//! The local addresses in the kernel's tables.

use std::net::{IpAddr, Ipv6Addr};

/// Parses the local addresses in `fib_trie` (kind on the next line) and `if_inet6` (hexadecimal, first on a line).
pub(super) fn addresses(tables: &str) -> impl Iterator<Item = IpAddr> {
    let mut last = None;
    tables.lines().map(str::trim).filter_map(move |line| {
        if let Some(address) = line.strip_prefix("|-- ") {
            last = address.parse().ok();
        }
        match u128::from_str_radix(line.get(..32).unwrap_or_default(), 16) {
            Ok(bits) => Some(Ipv6Addr::from_bits(bits).into()),
            Err(_) if line == "/32 host LOCAL" => last,
            Err(_) => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_local_addresses_are_those_of_the_namespace() {
        let tables = "  |-- 10.0.0.0\n     /24 link UNICAST\n  |-- 10.0.0.2\n     /32 host LOCAL\n\
                      fd000000000000000000000000000002 02 40 00 82     eth0\n";
        assert_eq!(Vec::from_iter(addresses(tables).map(|address| address.to_string())), ["10.0.0.2", "fd00::2"]);
    }
}
