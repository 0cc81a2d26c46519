//! The DNS names in the certificate of an ingress gateway.
//!
//! The leader takes them from the gateway's config entry, so a token for a service cannot choose any. The gateway's
//! agent watches that entry to know when the certificate is outdated.

use lictor_catalog::Store;
use lictor_catalog::mesh::{ConfigEntry, Kind};
use lictor_config::Resolved;

/// The DNS names of a service: none, unless it is an ingress gateway with TLS.
pub fn dns_names(store: &Store, config: &Resolved, service: &str) -> Vec<String> {
    let entry = store.config_entries().get(Kind::IngressGateway, service).map(|row| &*row.entry);
    let Some(ConfigEntry::IngressGateway(gateway)) = entry else { return Vec::new() };
    // The lookup ignores case, but ACLs authorize the exact name, so require an exact match.
    if gateway.name != service {
        return Vec::new();
    }
    let Some(hosts) = gateway.certificate_hosts() else { return Vec::new() };

    let domains = [&config.dns_config.domain, &config.dns_config.alt_domain].map(|domain| domain.trim_matches('.'));
    let wildcards = |domain| [format!("*.ingress.{domain}"), format!("*.ingress.{}.{domain}", config.datacenter)];
    let hosts = hosts.into_iter().filter(|host| !covers_servers(host, domains[0]));
    domains.into_iter().filter(|domain| !domain.is_empty()).flat_map(wildcards).chain(hosts).collect()
}

/// Whether a certificate for this host is also valid for `server.<datacenter>.<domain>`.
fn covers_servers(host: &str, domain: &str) -> bool {
    let host = host.to_ascii_lowercase();
    let labels: Vec<_> = host.splitn(3, '.').collect();
    matches!(labels[..], ["server" | "*", _, rest] if rest.eq_ignore_ascii_case(domain))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::command::MESH_LEVEL;
    use lictor_catalog::{Command, Entry, Index, MeshCommand};

    #[test]
    fn only_the_exact_gateway_gets_names_and_never_those_of_servers() {
        let hosts = ["shop.example.com.", "10.0.0.5:80", "[::1]:80", "Server.dc1.consul", "*.dc2.consul"];
        let listener =
            serde_json::json!({"Port": 80, "Protocol": "http", "Services": [{"Name": "web", "Hosts": hosts}]});
        let entries = [
            serde_json::json!({"Kind": "service-defaults", "Name": "web", "Protocol": "http"}),
            serde_json::json!({"Kind": "ingress-gateway", "Name": "edge", "TLS": {"Enabled": true}, "Listeners": [listener]}),
        ];
        let put = |entry| MeshCommand::Put { entry: ConfigEntry::decode(&entry).unwrap().into(), cas: None };
        let commands = [Command::FeatureLevel(MESH_LEVEL)].into_iter().chain(entries.map(put).map(Command::Mesh));
        let mut store = Store::default();
        for (index, command) in (1..).zip(commands) {
            store.apply(Index(index), &Entry { time_ms: 0, id: 0, command });
        }
        let config = lictor_config::of(r#"data_dir = "/" bind_addr = "127.0.0.1""#);
        let expected = ["*.ingress.consul", "*.ingress.dc1.consul", "10.0.0.5", "::1", "shop.example.com"];
        assert_eq!(dns_names(&store, &config, "edge"), expected);
        assert_eq!(dns_names(&store, &config, "Edge"), [""; 0]);
    }
}
