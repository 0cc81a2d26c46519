//! The DNS names in the certificate of an ingress gateway.
//!
//! The leader takes them from the gateway's config entry, so a token for a service cannot choose any. The gateway's
//! agent watches that entry to know when the certificate is outdated.

use super::leaves::{PAUSE, blocking_get};
use crate::driver::dispatch::Dispatcher;
use lictor_api::call::{Call, LeafRead};
use lictor_api::host::Host as _;
use lictor_catalog::Store;
use lictor_catalog::mesh::{ConfigEntry, IngressGateway, Kind};
use lictor_catalog::model::ServiceKind;
use lictor_config::Resolved;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeSet;

/// The result of [`IngressGateway::certificate_hosts`].
pub(super) type Hosts = Option<BTreeSet<String>>;

/// The DNS names of a service: none, unless it is an ingress gateway with TLS.
pub(crate) fn dns_names(store: &Store, config: &Resolved, service: &str) -> Vec<String> {
    let entry = store.config_entries().get(Kind::IngressGateway, service).map(|row| &*row.entry);
    let Some(ConfigEntry::IngressGateway(gateway)) = entry else { return Vec::new() };
    // Entries are found in any case, but tokens are checked against the exact name.
    let Some(hosts) = gateway.certificate_hosts().filter(|_| gateway.name == service) else { return Vec::new() };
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

/// Follows the entry of a gateway during one read of its certificate.
pub(super) struct EntryWatch<'a> {
    dispatcher: &'a Dispatcher,
    read: &'a LeafRead,
    is_gateway: bool,
    index: Option<u64>,
    /// `None` until the entry has been read, and for other services.
    pub(super) hosts: Option<Hosts>,
}

impl<'a> EntryWatch<'a> {
    /// Waits only briefly for the entry, as a cached certificate also serves without servers.
    pub(super) async fn start(dispatcher: &'a Dispatcher, read: &'a LeafRead) -> Self {
        let is_gateway = (dispatcher.local().services.values())
            .any(|service| service.kind == ServiceKind::IngressGateway && *service.name == *read.service);
        let mut watch = Self { dispatcher, read, is_gateway, index: None, hosts: None };
        if is_gateway {
            let _ = tokio::time::timeout(PAUSE, watch.next()).await;
        }
        watch
    }

    /// Returns when the entry may have changed.
    pub(super) async fn next(&mut self) {
        if !self.is_gateway {
            return std::future::pending().await;
        }
        let path = format!("/v1/config/ingress-gateway/{}", utf8_percent_encode(&self.read.service, NON_ALPHANUMERIC));
        let call = Call { token: self.read.token.reveal().to_owned(), ..blocking_get(&path, self.index) };
        let reply = self.dispatcher.serve(call).await;
        let entry = match reply.status {
            200 => serde_json::from_slice(&reply.body).ok(),
            404 => Some(IngressGateway::default()),
            _ => None,
        };
        self.index = reply.index().filter(|_| entry.is_some());
        if let Some(entry) = entry {
            self.hosts = Some(entry.certificate_hosts());
        }
        if self.index.is_none() {
            tokio::time::sleep(PAUSE).await;
        }
    }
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
