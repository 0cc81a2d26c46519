//! The inherited proxies, through which other hosts are reached.

use super::port::HTTP_PORT;
use crate::balancer::Address;
use http::{HeaderValue, Method, Uri, request};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

pub(crate) struct NextHop {
    pub(crate) address: Address,
    /// For `Proxy-Authorization`.
    pub(crate) credentials: Option<HeaderValue>,
}

impl NextHop {
    /// `None` unless the URL is that of a plain HTTP proxy.
    pub(crate) fn parse(url: &str) -> Option<Self> {
        let hop = Self::new(&Matcher::builder().http(url).build().intercept(&Uri::from_static("http://host"))?)?;
        // With a `/` in the password, the credentials would be taken for the address, and logged.
        (hop.credentials.is_some() || !url.contains('@')).then_some(hop)
    }

    fn new(proxy: &Intercept) -> Option<Self> {
        let authority = proxy.uri().authority()?;
        // With a second `@`, the password has been cut short.
        if proxy.uri().scheme_str() != Some("http") || authority.as_str().contains('@') {
            return None;
        }
        let (host, port) = super::target::split(authority)?;
        Some(Self { address: Address { host: host.to_owned(), port }, credentials: proxy.basic_auth().cloned() })
    }
}

pub(crate) struct NextHops {
    matcher: Matcher,
    /// The entries of `no_proxy`. The matcher knows no ports, and does not apply `*` to addresses.
    exceptions: Vec<String>,
}

impl NextHops {
    /// An empty URL stands for direct connections.
    pub(crate) fn new(http: &str, https: &str, no_proxy: &str) -> Self {
        let entries = no_proxy.split([',', ' ']).chain(["localhost", "127.0.0.1", "::1"]);
        let exceptions = Vec::from_iter(entries.map(|entry| entry.trim_start_matches("*.").to_ascii_lowercase()));
        Self { matcher: Matcher::builder().http(http).https(https).no(exceptions.join(",")).build(), exceptions }
    }

    /// `None` for a direct connection.
    pub(crate) fn select(&self, target: &Address, head: &request::Parts) -> Option<NextHop> {
        // A tunnel does not name its scheme.
        let is_https =
            head.uri.scheme_str() == Some("https") || (head.method == Method::CONNECT && target.port != HTTP_PORT);
        let scheme = if is_https { "https" } else { "http" };
        let authority = target.to_string();
        if self.exceptions.iter().any(|entry| entry == "*" || *entry == authority) {
            return None;
        }
        NextHop::new(&self.matcher.intercept(&format!("{scheme}://{authority}").parse().ok()?)?)
    }
}
