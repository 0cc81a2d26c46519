//! The proxy environment variables. The program's variables point to `-http-proxy`, which in turn uses the proxies that
//! the sidecar has inherited as its next hops.
//!
//! The values may hold passwords, so messages show only the variables' names.

#[cfg(test)]
mod tests;

use crate::discovery::is_own_listener;
use crate::proxy::names::{NextHop, NextHops};
use std::net::SocketAddr;

/// The hosts added to `no_proxy`. `::1` is missing because some versions of httpx fail on it; it is passed through.
const LOOPBACK: &str = "localhost,127.0.0.1";
const BYPASS: &str = "no_proxy makes the program bypass -http-proxy and any mesh for";
/// The variables that name the proxy for HTTP, in order of precedence.
const HTTP_VARIABLES: [&str; 4] = ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"];
/// The variables that name the proxy for tunnels, in order of precedence. Node and gRPC fall back on `http_proxy`.
const HTTPS_VARIABLES: [&str; 7] =
    ["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY", "grpc_proxy", "http_proxy", "HTTP_PROXY"];

pub(crate) type Variables = Vec<(&'static str, String)>;

/// The proxy variables to set for the program, with warnings about them.
#[derive(Default)]
pub(crate) struct Environment {
    pub(crate) variables: Variables,
    pub(crate) warnings: Vec<String>,
    /// An inherited variable with which even plain HTTP calls by name bypass the sidecar.
    pub(crate) bypass: Option<&'static str>,
}

/// The environment variables that the sidecar has inherited.
pub(crate) struct Inheritance<'a> {
    pub(crate) read: &'a dyn Fn(&str) -> Option<String>,
    /// The addresses on which `-http-proxy` listens. A variable that names one of them is not a next hop.
    pub(crate) listeners: &'a [SocketAddr],
}

impl Inheritance<'_> {
    fn get(&self, name: &str) -> Option<String> {
        (self.read)(name).filter(|value| !value.is_empty())
    }

    /// The first of these variables that names another proxy, and its URL.
    fn proxy(&self, names: &[&'static str]) -> Option<(&'static str, String)> {
        let is_own = |url: &str| NextHop::parse(url).is_some_and(|hop| is_own_listener(&hop.address, self.listeners));
        names.iter().filter_map(|name| Some((*name, self.get(name)?))).find(|(_, url)| !is_own(url))
    }

    /// The first of these variables that names another proxy, if the sidecar cannot use it. The program keeps it.
    fn unsupported_proxy(&self, names: &[&'static str]) -> Option<&'static str> {
        let (name, url) = self.proxy(names)?;
        NextHop::parse(&url).is_none().then_some(name)
    }

    pub(crate) fn next_hops(&self) -> NextHops {
        // `http_proxy=` also turns `HTTP_PROXY` off.
        let is_enabled = |name: &&&str| (self.read)(&name.to_ascii_lowercase()).is_none_or(|value| !value.is_empty());
        let url = |names: &[&'static str]| {
            let mut urls = names.iter().filter(is_enabled).filter_map(|name| self.proxy(&[name])).map(|(_, url)| url);
            urls.find(|url| NextHop::parse(url).is_some()).unwrap_or_default()
        };
        let no_proxy = self.get("no_proxy").or_else(|| self.get("NO_PROXY")).unwrap_or_default();
        NextHops::new(&url(&HTTP_VARIABLES), &url(&HTTPS_VARIABLES), &no_proxy)
    }

    pub(crate) fn for_program(&self, domains: &[String]) -> Environment {
        let mut environment = Environment::default();
        let Some(listen) = self.listeners.last() else { return environment };
        if let Some(name) = self.unsupported_proxy(&HTTP_VARIABLES) {
            let warning =
                format!("the program keeps the proxy in {name}; unset that, or configure the program to use {listen}");
            return Environment { warnings: vec![warning], bypass: Some(name), ..environment };
        }

        for name in HTTPS_VARIABLES {
            let is_replaced = match self.proxy(&[name]) {
                // `HTTP_PROXY` is always replaced, since Go prefers it to `http_proxy`.
                Some((_, url)) => name == "HTTP_PROXY" || NextHop::parse(&url).is_some(),
                None => name == "http_proxy",
            };
            if is_replaced {
                environment.variables.push((name, format!("http://{listen}")));
            }
        }
        let node = self.get("NODE_USE_ENV_PROXY").unwrap_or_else(|| "1".to_owned());
        environment.variables.push(("NODE_USE_ENV_PROXY", node));

        let remaining = self.unsupported_proxy(&HTTPS_VARIABLES).or_else(|| self.unsupported_proxy(&["grpc_proxy"]));
        if let Some(name) = remaining {
            environment.warnings.push(format!(
                "the program keeps the proxy in {name}, so HTTPS and gRPC may bypass -http-proxy and any mesh; \
                 set grpc_proxy=http://{listen} for gRPC clients"
            ));
        }

        // Clients differ in the spelling that they prefer.
        for (name, other) in [("no_proxy", "NO_PROXY"), ("NO_PROXY", "no_proxy")] {
            let hosts = self.get(name).or_else(|| self.get(other)).unwrap_or_default();
            environment.set_exceptions(name, &hosts, domains, remaining.is_some());
        }
        environment
    }
}

impl Environment {
    /// Adds a warning unless it is a duplicate, as those for `no_proxy` and `NO_PROXY` usually are.
    fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            self.warnings.push(warning);
        }
    }

    /// Sets `no_proxy` or `NO_PROXY`, without entries that match all services, unless the program keeps another proxy.
    fn set_exceptions(&mut self, name: &'static str, hosts: &str, domains: &[String], has_other_proxy: bool) {
        let mut entries = Vec::new();
        for entry in hosts.split([',', ' ']).filter(|entry| !entry.is_empty()) {
            match Coverage::of(entry, domains) {
                Coverage::AllServices if !has_other_proxy => {
                    self.warn(format!(
                        "the entry {entry} is removed from no_proxy, so calls by name go to -http-proxy, or to a proxy that \
                         the program sets itself; to call a service directly, list its whole name in no_proxy"
                    ));
                    continue;
                }
                Coverage::AllServices => {
                    self.bypass = Some("no_proxy or NO_PROXY");
                    self.warn(format!("{BYPASS} {entry}; remove that entry"));
                }
                Coverage::OneService => self.warn(format!("{BYPASS} {entry}")),
                Coverage::Nothing => {}
            }
            entries.push(entry);
        }
        // curl treats `*` as a wildcard only if it is the only entry.
        if entries != ["*"] {
            entries.push(LOOPBACK);
        }
        self.variables.push((name, entries.join(",")));
    }
}

/// Which service names an entry of `no_proxy` matches.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Coverage {
    Nothing,
    OneService,
    /// All services of at least one datacenter.
    AllServices,
}

impl Coverage {
    fn of(entry: &str, domains: &[String]) -> Self {
        let widest = domains.iter().map(|domain| Self::in_domain(entry, domain)).max();
        widest.unwrap_or_else(|| Self::in_domain(entry, "consul"))
    }

    fn in_domain(entry: &str, domain: &str) -> Self {
        let as_suffix = |name: &str| format!(".{}", name.trim_matches(['*', '.']).to_ascii_lowercase());
        let suffix = as_suffix(entry.split_once(':').map_or(entry, |(host, _port)| host));
        let domain = as_suffix(domain);
        if entry == "*" || domain.ends_with(&suffix) {
            return Self::AllServices;
        }
        let Some(rest) = suffix.strip_suffix(&domain) else { return Self::Nothing };
        let labels = Vec::from_iter(rest.split('.').skip(1));
        match labels.iter().rposition(|label| ["service", "connect", "virtual"].contains(label)) {
            Some(0) => Self::AllServices,
            Some(_) => Self::OneService,
            // A single unknown label may be a datacenter, as in `dc1.consul`.
            None if matches!(labels[..], [label] if !["node", "query", "addr", "ingress"].contains(&label)) => {
                Self::AllServices
            }
            None => Self::Nothing,
        }
    }
}
