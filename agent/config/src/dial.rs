//! Addresses to connect to, in the forms that Go's `net.Dial` accepts.

use std::borrow::Cow;

/// An address or URL whose host is this machine if it names none, as in `:9000` and `http://:8500/`.
#[must_use]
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

/// The path of `unix:///path` or `unixgram:///path`.
#[must_use]
pub fn unix_path(address: &str) -> Option<&str> {
    address.strip_prefix("unix://").or_else(|| address.strip_prefix("unixgram://"))
}

#[cfg(test)]
mod tests {
    use super::*;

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
