//! The variables that make a program use `-http-proxy`.

use std::net::SocketAddr;

/// Without `::1`, on which some versions of httpx fail. The proxy passes that address through.
const LOOPBACK: &str = "localhost,127.0.0.1";

pub(crate) type Variables = Vec<(&'static str, String)>;

/// Empty if the program inherits another proxy, which it may need to reach other hosts.
pub(crate) fn for_proxy(
    listen: SocketAddr,
    domains: &[String],
    inherited: impl Fn(&str) -> Option<String>,
) -> Variables {
    let inherited = |name| inherited(name).filter(|value| !value.is_empty());
    let own = [listen.to_string(), format!("localhost:{}", listen.port())];
    let is_own = |url: &str| own.iter().any(|own| own == url.trim_start_matches("http://").trim_end_matches('/'));
    for name in ["http_proxy", "HTTP_PROXY", "all_proxy", "ALL_PROXY"] {
        if inherited(name).is_some_and(|url| !is_own(&url)) {
            // Its value may hold a password.
            tracing::warn!(
                "the program keeps the proxy in {name}; unset that, or configure the program to use {listen}"
            );
            return Variables::new();
        }
    }
    if inherited("grpc_proxy").or_else(|| inherited("https_proxy")).is_some_and(|url| !is_own(&url)) {
        tracing::warn!(
            "gRPC clients prefer the inherited https_proxy or grpc_proxy; set grpc_proxy=http://{listen} for them"
        );
    }
    let node = inherited("NODE_USE_ENV_PROXY").unwrap_or_else(|| "1".to_owned());
    let mut variables = vec![("http_proxy", format!("http://{listen}")), ("NODE_USE_ENV_PROXY", node)];
    let services = format!(".service.{}", domains.first().map_or("consul", |domain| domain.trim_end_matches('.')));
    let covers_services =
        |host: &str| host == "*" || services.ends_with(&format!(".{}", host.trim_matches(['*', '.'])));
    // Clients differ in the spelling that they prefer.
    for (name, other) in [("no_proxy", "NO_PROXY"), ("NO_PROXY", "no_proxy")] {
        if inherited(name).is_some_and(|hosts| hosts.split(',').map(str::trim).any(covers_services)) {
            tracing::warn!("{name} makes the program bypass -http-proxy for *{services}; remove that entry");
        }
        let hosts = match inherited(name).or_else(|| inherited(other)) {
            None => LOOPBACK.to_owned(),
            // For curl, it is a wildcard only if it stands alone.
            Some(hosts) if hosts == "*" => hosts,
            Some(hosts) => format!("{hosts},{LOOPBACK}"),
        };
        variables.push((name, hosts));
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(name: &str, value: &str) -> Vec<String> {
        let inherited = |asked: &str| (asked == name).then(|| value.to_owned());
        let variables = for_proxy("127.0.0.1:4140".parse().unwrap(), &[], inherited);
        variables.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    #[test]
    fn loopback_is_appended_in_both_spellings() {
        let expected = [
            "http_proxy=http://127.0.0.1:4140",
            "NODE_USE_ENV_PROXY=1",
            "no_proxy=.corp,localhost,127.0.0.1",
            "NO_PROXY=.corp,localhost,127.0.0.1",
        ];
        assert_eq!(with("no_proxy", ".corp"), expected);
        assert_eq!(with("NO_PROXY", ".corp"), expected);
        assert_eq!(with("no_proxy", "*")[2..], ["no_proxy=*", "NO_PROXY=*"]);
    }

    #[test]
    fn only_another_proxy_for_http_is_left_alone() {
        for name in ["http_proxy", "HTTP_PROXY", "ALL_PROXY"] {
            assert!(with(name, "http://squid:3128").is_empty());
            for own in ["", "127.0.0.1:4140", "http://localhost:4140/"] {
                assert_eq!(with(name, own), with("https_proxy", "http://squid:3128"));
            }
        }
        assert_eq!(with("https_proxy", "http://squid:3128").len(), 4);
    }
}
