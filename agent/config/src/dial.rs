//! Addresses to connect to, in the forms that Go's `net.Dial` accepts.

use std::borrow::Cow;

/// An address or URL whose host is this machine if it names none, as in `:9000` and `http://:8500/`.
pub fn with_host(address: &str) -> Cow<'_, str> {
    let start = address.find("://").map_or(0, |scheme| scheme + "://".len());
    let authority = address[start..].split(['/', '?', '#']).next().unwrap_or_default();
    let host = authority.rfind('@').map_or(0, |credentials| credentials + 1);
    match authority[host..].strip_prefix(':') {
        Some(port) if port.parse::<u16>().is_ok() => {
            let (before, after) = address.split_at(start + host);
            format!("{before}127.0.0.1{after}").into()
        }
        _ => address.into(),
    }
}

/// The host and port of `host`, `host:port`, `:port`, `v6`, `[v6]` and `[v6]:port`. `None` for any other text.
pub fn split(address: &str) -> Option<(&str, Option<u16>)> {
    let address = address.trim();
    let (host, port) = match (address.strip_prefix('['), address.rsplit_once(':')) {
        (Some(rest), _) => match rest.split_once(']')? {
            (host, "") => (host, None),
            (host, rest) => (host, Some(rest.strip_prefix(':')?)),
        },
        (None, Some((host, port))) if !is_ipv6(address) => (host, Some(port)),
        (None, _) => (address, None),
    };
    (!host.contains(':') || is_ipv6(host)).then_some((host, port.map(str::parse).transpose().ok()?))
}

/// As [`split`], but the port is required, so `::1:80` is the host `::1` with port 80.
pub fn host_and_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.trim().rsplit_once(':')?;
    let (host, None) = split(host)? else { return None };
    Some((host, port.parse().ok()?))
}

/// Whether `host` is an IPv6 address, with or without a zone.
fn is_ipv6(host: &str) -> bool {
    let (ip, zone) = host.split_once('%').unwrap_or((host, ""));
    ip.parse::<std::net::Ipv6Addr>().is_ok() && !zone.contains(':')
}

/// The path of `unix:///path` or `unixgram:///path`.
pub fn unix_path(address: &str) -> Option<&str> {
    address.strip_prefix("unix://").or_else(|| address.strip_prefix("unixgram://"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_an_address_is_split() {
        for (text, host, port) in [
            ("web", "web", None),
            (" web:1\n", "web", Some(1)),
            (":1", "", Some(1)),
            ("fd00::1:80", "fd00::1:80", None),
            ("[::1]", "::1", None),
            ("[::1]:80", "::1", Some(80)),
            ("fe80::1%eth0", "fe80::1%eth0", None),
            ("[fe80::1%eth0]:1", "fe80::1%eth0", Some(1)),
        ] {
            assert_eq!(split(text), Some((host, port)), "{text}");
        }
        for text in ["[::1", "[::1]80", "web:", "web:65536", "http://web:80"] {
            assert_eq!(split(text), None, "{text}");
        }
        assert_eq!(["::1:80", "[::1]:80", "[::1]"].map(host_and_port), [Some(("::1", 80)), Some(("::1", 80)), None]);
    }

    #[test]
    fn only_a_missing_host_is_replaced() {
        assert_eq!(with_host(":9000"), "127.0.0.1:9000");
        assert_eq!(with_host("http://:8500/a?b=:1"), "http://127.0.0.1:8500/a?b=:1");
        assert_eq!(with_host("https://user:secret@:443"), "https://user:secret@127.0.0.1:443");
        for address in ["", "a:1", "::1", "[::1]:1", "http://:1@a/", "http://a/@:1", "unix:///:1"] {
            assert_eq!(with_host(address), address);
        }
    }
}
