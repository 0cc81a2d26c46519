//! The inherited proxies, through which other hosts are reached.

use super::port::{HTTP_PORT, HTTPS_PORT};
use crate::balancer::Address;
use http::{HeaderValue, Method, Uri, request};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

/// Marks a CONNECT whose tunnel has begun with plain HTTP/1.
#[derive(Clone, Copy)]
pub(super) struct PlainTunnel;

#[derive(PartialEq)]
pub(crate) struct NextHop {
    pub(crate) address: Address,
    /// The value of `Proxy-Authorization`, if the proxy's URL has credentials.
    pub(crate) credentials: Option<HeaderValue>,
}

impl NextHop {
    /// Parses a proxy's URL. `None` unless it is that of a plain HTTP proxy.
    pub(crate) fn parse(url: &str) -> Option<Self> {
        let hop = Self::new(&Matcher::builder().http(url).build_lossy().intercept(&Uri::from_static("http://host"))?)?;
        // With a `/` in the password, the credentials would be taken for the address, and logged.
        (hop.credentials.is_some() || !url.contains('@')).then_some(hop)
    }

    fn new(proxy: &Intercept) -> Option<Self> {
        let authority = proxy.uri().authority()?;
        // With a second `@`, the password has been cut short.
        if proxy.uri().scheme_str() != Some("http") || authority.as_str().contains('@') {
            return None;
        }
        let (host, port) = super::target::split(authority, HTTP_PORT)?;
        Some(Self { address: Address { host: host.to_owned(), port }, credentials: proxy.basic_auth().cloned() })
    }
}

pub(crate) struct NextHops {
    matcher: Matcher,
    /// The entries of `no_proxy`, to match those with a port, which `matcher` ignores.
    exceptions: Vec<String>,
}

impl NextHops {
    /// Takes the proxy URLs for HTTP and HTTPS. An empty URL means direct connections.
    pub(crate) fn new(http: &str, https: &str, no_proxy: &str) -> Self {
        let entries = no_proxy.split([',', ' ']).chain(["localhost", "127.0.0.1", "::1"]);
        let exceptions = Vec::from_iter(entries.map(|entry| entry.trim_start_matches("*.").to_ascii_lowercase()));
        Self { matcher: Matcher::builder().http(http).https(https).no(exceptions.join(",")).build_lossy(), exceptions }
    }

    /// The proxy through which a request reaches `target`. `None` for a direct connection.
    pub(crate) fn select(&self, target: &Address, head: &request::Parts) -> Option<NextHop> {
        let is_https = if head.method == Method::CONNECT {
            target.port != HTTP_PORT && head.extensions.get::<PlainTunnel>().is_none()
        } else {
            head.uri.scheme_str() == Some("https")
        };
        self.for_scheme(if is_https { "https" } else { "http" }, target)
    }

    /// Whether a tunnel's next hop depends on its first bytes. CONNECT has no scheme, and Node uses it for HTTP too.
    pub(super) fn depends_on_content(&self, target: &Address) -> bool {
        !matches!(target.port, HTTP_PORT | HTTPS_PORT)
            && self.for_scheme("http", target) != self.for_scheme("https", target)
    }

    fn for_scheme(&self, scheme: &str, target: &Address) -> Option<NextHop> {
        let authority = target.to_string();
        if self.exceptions.iter().any(|entry| entry == "*" || *entry == authority) {
            return None;
        }
        NextHop::new(&self.matcher.intercept(&format!("{scheme}://{authority}").parse().ok()?)?)
    }
}
