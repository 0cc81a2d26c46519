//! The proxies in the environment, by the rules of Go: `HTTP_PROXY`, `HTTPS_PROXY`, and `NO_PROXY` for exceptions.
//! Loopback addresses are never reached through a proxy.

use super::connection::Failure;
use crate::tls::Stream;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::legacy::connect::proxy::{SocksV4, SocksV5, Tunnel};
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use reqwest::Url;
use std::future::{Ready, ready};
use std::io;
use std::net::IpAddr;
use std::task::{Context, Poll};
use tower_service::Service;

const SOCKS_PORT: u16 = 1080;

/// Chooses the proxy for a URL.
#[derive(Debug, Default)]
pub(super) struct Proxies {
    http: Option<Url>,
    https: Option<Url>,
    exceptions: Vec<Exception>,
}

/// An entry of `NO_PROXY`.
#[derive(Debug)]
enum Exception {
    All,
    Network(IpNet),
    Address(IpAddr, Option<u16>),
    /// A domain; `suffix` has a leading dot. `matches_apex`: the entry matches the domain too, not only its subdomains.
    Domain {
        suffix: String,
        matches_apex: bool,
        port: Option<u16>,
    },
}

impl Proxies {
    pub(super) fn of_environment() -> Self {
        let value = |name: &str| {
            let names = [name.to_owned(), name.to_lowercase()];
            names.iter().find_map(|name| std::env::var(name).ok().filter(|value| !value.is_empty())).unwrap_or_default()
        };
        Self::new(&value("HTTP_PROXY"), &value("HTTPS_PROXY"), &value("NO_PROXY"))
    }

    pub(super) fn new(http: &str, https: &str, exceptions: &str) -> Self {
        let exceptions = exceptions.split(',').filter_map(|entry| Exception::parse(entry.trim())).collect();
        Self { http: proxy(http), https: proxy(https), exceptions }
    }

    /// The proxy for this URL; `None` for a direct connection.
    pub(super) fn of(&self, url: &Url) -> Option<Url> {
        let proxy = match url.scheme() {
            "http" => &self.http,
            "https" => &self.https,
            _ => &None,
        };

        let host = url.host_str()?.trim_start_matches('[').trim_end_matches(']').trim_end_matches('.');
        let address = host.parse::<IpAddr>().ok();
        let port = url.port_or_known_default();
        let is_loopback = host == "localhost" || address.is_some_and(|address| address.is_loopback());
        let direct = is_loopback || self.exceptions.iter().any(|exception| exception.covers(host, address, port));
        if direct { None } else { proxy.clone() }
    }
}

pub(super) fn is_socks(proxy: &Url) -> bool {
    proxy.scheme().starts_with("socks")
}

/// The `host:port` of a URL.
pub(super) fn address(url: &Url) -> String {
    format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(SOCKS_PORT))
}

fn login(url: &Url) -> Option<[Vec<u8>; 2]> {
    let parts = [url.username(), url.password().unwrap_or_default()];
    (!url.username().is_empty() || url.password().is_some())
        .then(|| parts.map(|part| percent_decode_str(part).collect()))
}

/// The user and the password of a URL, for basic authentication.
pub(super) fn basic_credentials(url: &Url) -> Option<HeaderValue> {
    format!("Basic {}", BASE64_STANDARD.encode(login(url)?.join(&b':'))).parse().ok()
}

/// Asks the proxy at the other end of `stream` to connect to `host:port`. As in Go, the proxy looks it up.
pub(super) async fn tunnel(stream: Box<dyn Stream>, proxy: &Url, target: &str) -> Result<Box<dyn Stream>, Failure> {
    let target: Uri = target.parse()?;
    let connector = Connector(Some(stream));
    let stream = if proxy.scheme().starts_with("socks4") {
        SocksV4::new(Uri::default(), connector).call(target).await?
    } else if is_socks(proxy) {
        let mut socks = SocksV5::new(Uri::default(), connector);
        if let Some([user, password]) = login(proxy) {
            socks = socks.with_auth(String::from_utf8(user)?, String::from_utf8(password)?);
        }
        socks.call(target).await?
    } else {
        let mut tunnel = Tunnel::new(Uri::default(), connector);
        if let Some(credentials) = basic_credentials(proxy) {
            tunnel = tunnel.with_auth(credentials);
        }
        tunnel.call(target).await?
    };
    Ok(stream.into_inner())
}

/// Gives hyper-util the connection that a check has opened.
struct Connector(Option<Box<dyn Stream>>);

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        ready(self.0.take().map(TokioIo::new).ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

/// Parses the URL of a proxy. Without a scheme, it is HTTP.
fn proxy(text: &str) -> Option<Url> {
    let text = &*lictor_config::dial::with_host(text);
    let whole = Url::parse(text).ok().filter(Url::has_host);
    whole.or_else(|| Url::parse(&format!("http://{text}")).ok())
}

impl Exception {
    fn parse(entry: &str) -> Option<Self> {
        if entry == "*" {
            return Some(Self::All);
        }
        if let Ok(network) = entry.parse() {
            return Some(Self::Network(network));
        }

        let (host, port) = match entry.rsplit_once(':') {
            // An IPv6 address contains colons itself.
            Some((host, port)) if host.ends_with(']') || !host.contains(':') => (host, Some(port.parse().ok()?)),
            _ => (entry, None),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']').to_lowercase();
        if let Ok(address) = host.parse() {
            return Some(Self::Address(address, port));
        }

        let domain = host.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(&host);
        let matches_apex = !domain.starts_with('.');
        let suffix = if matches_apex { format!(".{domain}") } else { domain.to_owned() };
        (suffix.len() > 1).then_some(Self::Domain { suffix, matches_apex, port })
    }

    fn covers(&self, host: &str, address: Option<IpAddr>, port: Option<u16>) -> bool {
        let port_matches = |own: &Option<u16>| own.is_none() || *own == port;
        match self {
            Self::All => true,
            Self::Network(network) => address.is_some_and(|address| network.contains(&address)),
            Self::Address(own, at) => address == Some(*own) && port_matches(at),
            Self::Domain { suffix, matches_apex, port: at } => {
                address.is_none()
                    && port_matches(at)
                    && (host.ends_with(suffix) || *matches_apex && *host == suffix[1..])
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_takes_the_proxy_that_go_would_take() {
        let none =
            "10.1.0.0/16, 192.0.2.7, 192.0.2.8:81, example.com,.below.org ,*.star.net,ported.io:8080,2001:db8::1";
        let proxies = Proxies::new("proxy:3128", "https://user@secure:99/", none);
        for (url, expected) in [
            ("http://www.example.org/x", Some("http://proxy:3128/")),
            ("https://www.example.org/", Some("https://user@secure:99/")),
            ("http://localhost:80/", None),
            ("http://127.9.9.9/", None),
            ("http://[::1]:80/", None),
            ("http://10.1.2.3/", None),
            ("http://10.2.2.3/", Some("http://proxy:3128/")),
            ("http://192.0.2.7:99/", None),
            ("http://192.0.2.8:81/", None),
            ("http://192.0.2.8/", Some("http://proxy:3128/")),
            ("http://[2001:db8::1]/", None),
            ("http://Example.com/", None),
            ("http://a.example.com./", None),
            ("http://notexample.com/", Some("http://proxy:3128/")),
            ("http://a.below.org/", None),
            ("http://below.org/", Some("http://proxy:3128/")),
            ("http://a.star.net/", None),
            ("http://star.net/", Some("http://proxy:3128/")),
            ("http://ported.io:8080/", None),
            ("http://ported.io/", Some("http://proxy:3128/")),
        ] {
            let found = proxies.of(&Url::parse(url).expect("a URL"));
            assert_eq!(found.as_ref().map(Url::as_str), expected, "{url}");
        }
        let all = Proxies::new("http://proxy", "", "a,*");
        assert_eq!(all.of(&Url::parse("http://b/").expect("a URL")), None);
        assert_eq!(Proxies::new("", "", "").of(&Url::parse("http://b/").expect("a URL")), None);
    }
}
