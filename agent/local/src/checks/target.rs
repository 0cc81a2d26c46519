//! The target of an HTTP or gRPC check, for a proxy that exposes the check's path.

use super::http::HttpCheck;
use super::kind::{Kind, grpc_target};
use http::Uri;
use http::uri::Authority;
use lictor_catalog::mesh::{ExposePath, or};

const GRPC_PATH: &str = "/grpc.health.v1.Health/Check";

pub(crate) struct Target {
    /// The path to expose, without its listener's port.
    pub(crate) path: ExposePath,
    kind: Kind,
    authority: Authority,
}

impl Target {
    /// The target of an HTTP or gRPC check; `None` for other kinds, and with TLS, which exposed paths do not support.
    pub(crate) fn of(kind: &Kind) -> Option<Self> {
        let (authority, default_port, path, protocol) = match kind {
            Kind::Http(check) => {
                let uri = check.url.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some("http"))?;
                (uri.authority()?.clone(), Some(80), uri.path().to_owned(), "http")
            }
            Kind::Grpc { target, use_tls: false, .. } => {
                (grpc_target(target).0.parse::<Authority>().ok()?, None, GRPC_PATH.to_owned(), "http2")
            }
            Kind::Expect { check, .. } => return Some(Self { kind: kind.clone(), ..Self::of(check)? }),
            _ => return None,
        };
        let local_path_port = authority.port_u16().or(default_port)?;
        let protocol = protocol.to_owned();
        let path = ExposePath { listener_port: 0, path, local_path_port, protocol, parsed_from_check: true };
        Some(Self { path, kind: kind.clone(), authority })
    }

    /// Whether the check connects to a loopback address or to one of these, and so tests the proxy's own service.
    pub(crate) fn is_at(&self, addresses: [&str; 3]) -> bool {
        is_host_at(self.authority.host(), addresses)
    }

    /// The same check at another address. An empty host keeps the check's own.
    pub(crate) fn through(&self, host: &str, port: u16) -> Kind {
        let old = self.authority.as_str();
        let credentials = old.rfind('@').map_or("", |at| &old[..=at]);
        let new = format!("{credentials}{}", host_and_port(or(host, self.authority.host()), port));
        let mut kind = self.kind.clone();
        let inner = match &mut kind {
            Kind::Expect { check, .. } => &mut **check,
            other => other,
        };
        if let Kind::Http(HttpCheck { url: target, .. }) | Kind::Grpc { target, .. } = inner {
            // The authority follows the scheme, which may contain the same text.
            let start = target.find("://").filter(|at| !target[..*at].contains('/')).map_or(0, |at| at + 3);
            *target = format!("{}{}", &target[..start], target[start..].replacen(old, &new, 1));
        }
        kind
    }
}

/// Whether a host is a loopback address, or one of these.
pub(crate) fn is_host_at(host: &str, addresses: [&str; 3]) -> bool {
    let host = host.trim_matches(['[', ']']);
    let is_loopback = host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback() || ip.is_unspecified());
    is_loopback || addresses.into_iter().chain(["", "localhost"]).any(|address| address.eq_ignore_ascii_case(host))
}

/// Formats `host:port`, with brackets around an IPv6 address.
pub fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') && !host.starts_with('[') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_base::json::Object;
    use serde_json::{Value, json};

    fn kind(body: &Value) -> Kind {
        Kind::of(Object::decode(body).unwrap()).unwrap().unwrap()
    }

    #[test]
    fn a_check_of_another_machine_is_not_local() {
        let is_local = |url| Target::of(&kind(&json!({"HTTP": url}))).unwrap().is_at(["192.0.2.1", "", "web"]);
        assert!(["http://192.0.2.1:80", "http://[::1]:80", "http://LocalHost", "http://web"].into_iter().all(is_local));
        assert!(!["http://192.0.2.2:80", "http://db"].into_iter().any(is_local));
    }

    #[test]
    fn only_the_host_and_the_port_change() {
        for (key, given, host, expected, path, port) in [
            ("HTTP", "http://a:81/x?a:81", "", "http://a:9/x?a:81", "/x", 81),
            ("HTTP", "http://t", "::1", "http://[::1]:9", "/", 80),
            ("HTTP", "http://u:p@[::1]:81/%20", "b", "http://u:p@b:9/%20", "/%20", 81),
            ("GRPC", "a:81/pkg.Svc", "b", "b:9/pkg.Svc", GRPC_PATH, 81),
        ] {
            let target = Target::of(&kind(&json!({key: given}))).unwrap();
            assert_eq!(target.through(host, 9), kind(&json!({key: expected})));
            assert_eq!((&*target.path.path, target.path.local_path_port), (path, port));
        }
        for direct in [
            json!({"HTTP": "https://a:1/"}),
            json!({"GRPC": "a:1", "GRPCUseTLS": true}),
            json!({"GRPC": "unix:///s"}),
            json!({"TCP": "a:1"}),
        ] {
            assert!(Target::of(&kind(&direct)).is_none(), "{direct}");
        }
    }
}
