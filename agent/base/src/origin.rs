//! Which web pages may send requests from a browser. A browser sends whatever a page requests, and names the page's
//! site in `Origin`; other clients send no such header.

use http::HeaderMap;
use std::net::IpAddr;

/// The host names of this agent's own page, and other sites that may write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origins {
    /// The node's name and `ui_config.hosts`.
    pub hosts: Vec<String>,
    /// The DNS domains that the agent answers for, without the final dot.
    pub domains: Vec<String>,
    /// `Access-Control-Allow-Origin` of `http_config.response_headers`.
    pub allowed: Option<String>,
}

impl Origins {
    /// The reason to refuse a write that a page of another site has requested. `host` is the host that the request was
    /// sent to: if that name is not this agent's, the other site may have pointed it at the agent.
    pub fn refuse(&self, origin: &str, host: &str) -> Option<String> {
        let own = || is_same_origin(origin, host) && self.is_own(host_name(host));
        if origin.is_empty() || own() || self.allows(origin) {
            return None;
        }
        Some(format!(
            "a page of {origin:?} may not write at {host:?}: open this agent's own page by its address, or add the name to \
             ui_config.hosts or the origin to http_config.response_headers as Access-Control-Allow-Origin"
        ))
    }

    /// The reason to refuse any request of a browser: another site may have pointed this host name at the agent (DNS
    /// rebinding), and its page could then read the response.
    pub fn refuse_host(&self, origin: &str, host: &str) -> Option<String> {
        let trusted = self.is_own(host_name(host)) || self.allows(origin);
        (!trusted).then(|| {
            format!(
                "Browsers may not reach this agent as {host:?}, since another site could have pointed that name here. Use \
                 the agent's IP address, or add the name to ui_config.hosts in its configuration.\n"
            )
        })
    }

    fn allows(&self, origin: &str) -> bool {
        self.allowed.as_deref().is_some_and(|allowed| allowed == "*" || allowed == origin)
    }

    fn is_own(&self, name: &str) -> bool {
        let equals = |own: &str| name.eq_ignore_ascii_case(own);
        let is_subdomain = |domain: &String| {
            let host = name.len().checked_sub(domain.len() + 1).and_then(|at| name.split_at_checked(at));
            host.is_some_and(|(_, end)| end.strip_prefix('.').is_some_and(|end| end.eq_ignore_ascii_case(domain)))
        };
        name.parse::<IpAddr>().is_ok()
            || equals("localhost")
            || self.hosts.iter().any(|own| equals(own))
            || self.domains.iter().any(|domain| !domain.is_empty() && is_subdomain(domain))
    }
}

/// Whether a browser sent a request. A page can suppress `Referer`, but not `Accept-Language`. `User-Agent` is no sign,
/// since many programs imitate a browser's.
pub fn is_browser(headers: &HeaderMap) -> bool {
    let has = |name: &str| headers.contains_key(name);
    // Node's `fetch` also sends `Accept-Language`, but with a lone `Sec-Fetch-Mode`, which no page can send.
    let language = has("accept-language") && !has("sec-fetch-mode");
    language || ["origin", "referer", "sec-fetch-site"].into_iter().any(has)
}

/// Whether a page of this origin came from this host. Default ports may be left out.
fn is_same_origin(origin: &str, host: &str) -> bool {
    let Some((scheme, authority)) = origin.split_once("://") else { return false };
    let port = if scheme == "https" { ":443" } else { ":80" };
    let normalize = |authority: &str| authority.strip_suffix(port).unwrap_or(authority).to_ascii_lowercase();
    !authority.is_empty() && normalize(authority) == normalize(host)
}

/// A host without its port, and without the brackets of an IPv6 address.
pub fn host_name(host: &str) -> &str {
    if let Some((address, _)) = host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return address;
    }
    host.rsplit_once(':').map_or(host, |(name, _)| name).trim_end_matches('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origins() -> Origins {
        let hosts = vec!["web-1".to_owned(), "discovery.example.com".to_owned()];
        Origins { hosts, domains: vec!["consul".to_owned()], allowed: Some("https://admin.example.com".to_owned()) }
    }

    #[track_caller]
    fn check(origin: &str, host: &str, allowed: bool) {
        assert_eq!(origins().refuse(origin, host).is_none(), allowed, "{origin} at {host}");
    }

    #[test]
    fn pages_of_other_sites_cannot_write() {
        for host in ["127.0.0.1:8500", "localhost:8500", "10.0.0.1"] {
            check("http://other.example", host, false);
            check("null", host, false);
            check("http://127.0.0.1:9999", host, false);
            check("", host, true);
        }
        check("https://admin.example.com", "127.0.0.1:8500", true);
        check("http://admin.example.com", "127.0.0.1:8500", false);
    }

    #[test]
    fn its_own_page_can_by_the_names_that_the_agent_has() {
        for host in [
            "127.0.0.1:8500",
            "[::1]:8500",
            "localhost:8500",
            "WEB-1:8500",
            "web-1.node.consul:8500",
            "discovery.example.com",
            "10.0.0.1",
        ] {
            check(&format!("http://{host}"), host, true);
        }
        check("https://discovery.example.com", "discovery.example.com:443", true);
        check("http://web-1:8500", "web-1", false);
        // A foreign name that points at the agent.
        check("http://evil.example:8500", "evil.example:8500", false);
        check("http://notconsul:8500", "notconsul:8500", false);
        check("http://consul.evil.example", "consul.evil.example", false);
    }

    #[test]
    fn any_page_can_where_the_operator_allows_all() {
        let origins = Origins { allowed: Some("*".to_owned()), ..Origins::default() };
        assert_eq!(origins.refuse("http://other.example", "127.0.0.1:8500"), None);
    }
}
