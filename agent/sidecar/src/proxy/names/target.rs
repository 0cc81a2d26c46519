//! Reads where a request is to go, and what a tunnel carries. It has no I/O.

use super::port::{HTTP_PORT, HTTPS_PORT, Port};
use crate::balancer::Address;
use crate::error::Error;
use crate::proxy::Rejection;
use crate::settings::{Protocol, UpstreamSpec};
use hickory_proto::rr::{self, RecordType};
use http::header::HOST;
use http::uri::Authority;
use http::{HeaderValue, Method, StatusCode, Uri, Version, request};
use lictor_dns::name::{Asked, Subject};
use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU16;

const REQUEST_LINE_MAX: usize = 64 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// A service, with the requested port. Without one, each instance is called at its registered port.
    Service(Name, Option<u16>),
    Host(Address),
}

/// A service name from a request, with the selectors that narrow its instances. The parser returns lower case.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Name {
    pub(crate) service: String,
    pub(crate) tag: Option<String>,
    pub(crate) datacenter: Option<String>,
    pub(crate) port: Option<Port>,
}

impl Name {
    /// Reads `[TAG.]NAME`.
    pub(crate) fn of_upstream(text: &str) -> Self {
        let (tag, service) = text.rsplit_once('.').map_or((None, text), |(tag, service)| (Some(tag), service));
        Self {
            service: service.to_ascii_lowercase(),
            tag: tag.map(str::to_ascii_lowercase),
            datacenter: None,
            port: None,
        }
    }

    /// This name with the service capitalized as in the request. `None` if that is the same.
    pub(super) fn as_spelled(&self, head: &request::Parts) -> Option<Self> {
        let host = head.uri.host().or_else(|| head.headers.get(HOST)?.to_str().ok())?;
        let service =
            host.split('.').find(|label| *label != self.service && label.eq_ignore_ascii_case(&self.service))?;
        Some(Self { service: service.to_owned(), ..self.clone() })
    }

    pub(crate) fn spec(&self, listen: SocketAddr) -> UpstreamSpec {
        let Self { service, tag, datacenter, .. } = self.clone();
        UpstreamSpec { tag, datacenter, ..UpstreamSpec::new(service, listen, Protocol::Http) }
    }
}

/// `[TAG.]NAME[@DC][:PORT]`
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.spec(([0; 4], 0).into()).fmt(f)?;
        match &self.port {
            None => Ok(()),
            Some(port) => write!(f, ":{port}"),
        }
    }
}

pub(crate) struct TargetParser {
    dns: lictor_dns::Settings,
    own_ports: Vec<u16>,
    /// Whether the sidecar is in the mesh. Ports are then ignored, since calls go to a service's proxy.
    is_mesh: bool,
}

impl TargetParser {
    /// `domains` are the agents' domain, and their alternative one if they have one.
    pub(crate) fn new(domains: &[String], own_ports: Vec<u16>, is_mesh: bool) -> Result<Self, Error> {
        let mut domains =
            domains.iter().map(|text| lictor_dns::domain(text).ok_or_else(|| Error::Domain(text.clone())));
        // Treat every datacenter as another one: the agent knows which is its own.
        let mut dns = lictor_dns::Settings { datacenter: String::new(), ..lictor_dns::Settings::default() };
        dns.domain = domains.next().transpose()?.unwrap_or(dns.domain);
        dns.alt_domain = domains.next().transpose()?;
        Ok(Self { dns, own_ports, is_mesh })
    }

    pub(crate) fn parse(&self, head: &request::Parts) -> Result<Target, Rejection> {
        let invalid = |reason: &str| Rejection::new(StatusCode::BAD_REQUEST, reason);
        if head.uri.scheme().is_none() && head.uri.authority().is_some() != (head.method == Method::CONNECT) {
            return Err(invalid("the target must be HOST:PORT for CONNECT, and otherwise a URL or a path"));
        }

        let from_header = || Authority::try_from(head.headers.get(HOST)?.as_bytes()).ok();
        let authority = head.uri.authority().cloned().or_else(from_header);
        let default_port = if head.uri.scheme_str() == Some("https") { HTTPS_PORT } else { HTTP_PORT };
        let address = authority.as_ref().and_then(|authority| split(authority, default_port));
        let (host, port) = address.ok_or_else(|| invalid("the request names no valid host and port"))?;

        if let Some(name) = self.service(host) {
            check_scheme(&head.uri)?;
            let is_named = name.port.is_some() && matches!(port, HTTP_PORT | HTTPS_PORT);
            if self.is_mesh || is_named || self.own_ports.contains(&port) {
                return Ok(Target::Service(name, None));
            }
            return Ok(Target::Service(Name { port: None, ..name }, Some(port)));
        }

        // Other hosts need an absolute target: a web page can make a browser send any `Host` here, but not that.
        if head.uri.authority().is_none() || head.version == Version::HTTP_2 {
            let domain = self.dns.domain.to_ascii();
            let reason = format!(
                "{host:?} is not the name of a service; use NAME.service.{}, or use this port as an HTTP proxy",
                domain.trim_end_matches('.')
            );
            return Err(Rejection::new(StatusCode::MISDIRECTED_REQUEST, reason));
        }
        Ok(Target::Host(Address { host: host.to_ascii_lowercase(), port }))
    }

    fn service(&self, host: &str) -> Option<Name> {
        let labels = host.strip_suffix('.').unwrap_or(host).split('.').map(str::as_bytes);
        let asked = Asked::parse(&rr::Name::from_labels(labels).ok()?, RecordType::A, &self.dns);
        let (service, tag, port) = match asked.subject {
            Subject::Service { name, tag } => (name, tag, None),
            Subject::Port { name, tag, .. } if self.is_mesh => (name, tag, None),
            Subject::Port { name, tag, port } => (name, tag, Some(Port::Named(port))),
            Subject::Connect(name) | Subject::Virtual(name) if self.is_mesh => (name, None, None),
            _ => return None,
        };
        (!service.is_empty()).then_some(Name { service, tag, datacenter: asked.elsewhere, port })
    }
}

/// Rejects schemes other than `http` and `ws`. Some clients, such as BusyBox's `wget`, leave TLS to their proxy.
pub(super) fn check_scheme(target: &Uri) -> Result<(), Rejection> {
    let Some(scheme) = target.scheme_str().filter(|scheme| !["http", "ws"].contains(scheme)) else { return Ok(()) };
    let reason = format!(
        "only http:// URLs are forwarded; for {scheme}://, make the client use CONNECT, \
         list the host in no_proxy, or unset http_proxy and https_proxy for this call"
    );
    Err(Rejection::new(StatusCode::BAD_REQUEST, reason))
}

fn without_user(authority: &Authority) -> &str {
    authority.as_str().rsplit('@').next().unwrap_or_default()
}

/// Splits an authority into host and port. `None` for an invalid port, which [`Authority::port`] treats as missing.
pub(super) fn split(authority: &Authority, default_port: u16) -> Option<(&str, u16)> {
    let port = match without_user(authority).strip_prefix(authority.host())? {
        "" | ":" => default_port,
        rest => rest.strip_prefix(':')?.parse::<NonZeroU16>().ok()?.get(),
    };
    let host = authority.host().trim_matches(['[', ']']);
    (!host.is_empty()).then_some((host, port))
}

/// Turns an absolute target into a path. A `Host` that differs stays, as it would on a direct connection.
pub(crate) fn to_origin_form(head: &mut request::Parts) {
    if head.version == Version::HTTP_2 {
        return;
    }
    let Some(authority) = head.uri.authority() else { return };
    if !head.headers.contains_key(HOST) {
        head.headers.extend(HeaderValue::from_str(without_user(authority)).map(|host| (HOST, host)));
    }
    head.uri = head.uri.path_and_query().filter(|path| *path != "/").cloned().map_or_else(Uri::default, Uri::from);
}

/// What a tunnel with these first bytes carries; `None` if that depends on the next ones.
pub(crate) fn protocol(start: &[u8]) -> Option<Protocol> {
    let start = &start[..start.len().min(REQUEST_LINE_MAX)];
    let end = start.iter().position(u8::is_ascii_control);
    let mut words = start[..end.unwrap_or(start.len())].splitn(3, |byte| *byte == b' ');
    let method = words.next().unwrap_or_default();
    if !method.iter().all(u8::is_ascii_uppercase) {
        return Some(Protocol::Tcp);
    }
    if end.is_none() && start.len() < REQUEST_LINE_MAX {
        return None;
    }
    Some(match (method, words.nth(1)) {
        // With CONNECT, the service is a proxy itself.
        (b"" | b"CONNECT", _) => Protocol::Tcp,
        (b"PRI", Some(b"HTTP/2.0")) | (_, Some(b"HTTP/1.0" | b"HTTP/1.1")) => Protocol::Http,
        _ => Protocol::Tcp,
    })
}
