//! What the rules would do to the listeners of a namespace, and to the agent's checks of them.

use super::rules::Rules;
use crate::cli::client::Client;
use crate::cli::os::netns::{Listener, Namespace};
use lictor_client::Request;
use lictor_mesh::Registration;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::ToSocketAddrs as _;

/// The types of checks that open a TCP connection.
const CONNECTING: [&str; 4] = ["http", "tcp", "grpc", "h2ping"];

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "ServiceID")]
    service_id: String,
    #[serde(rename = "Type")]
    kind: String,
    #[serde(default)]
    exposed_port: u16,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Endpoint {
    host: String,
    port: u16,
}

/// Names the listeners that other machines no longer reach, and those that NAT keeps open.
pub(super) fn of_ports(namespace: &Namespace, listeners: Option<&[Listener]>, rules: &Rules) -> Vec<String> {
    let Some(listeners) = listeners else {
        return vec!["the listening ports that these rules capture cannot be read".to_owned()];
    };
    let public = listeners.iter().map(|listener| listener.address).filter(|address| !address.ip().is_loopback());
    let ports: BTreeSet<u16> = public.map(|address| address.port()).filter(|port| rules.captures(*port)).collect();
    let translated = namespace.translated_ports();
    let (published, captured): (Vec<u16>, Vec<u16>) =
        ports.into_iter().partition(|port| translated.iter().flatten().any(|ports| ports.contains(port)));
    let list = |ports: &[u16]| Vec::from_iter(ports.iter().map(u16::to_string)).join(", ");
    let mut warnings = Vec::new();
    if !captured.is_empty() {
        let exception = if translated.is_none() { ", unless a container engine publishes them" } else { "" };
        warnings.push(format!(
            "these rules capture the listening ports {}{exception}; -exclude-inbound-port keeps one reachable, without intentions",
            list(&captured)
        ));
    }
    if !published.is_empty() {
        warnings.push(format!(
            "NAT rules publish the ports {}, which can stay reachable without intentions; stop publishing one to close it",
            list(&published)
        ));
    }
    warnings
}

/// Names the checks that the rules would fail or falsify.
pub(super) fn of_checks(
    client: &Client,
    proxy: &Registration,
    namespace: &Namespace,
    listeners: &[Listener],
    rules: &Rules,
) -> Vec<String> {
    let addresses = client.addresses();
    match listeners.iter().find(|listener| addresses.iter().any(|address| listener.accepts(*address))) {
        // An agent in the namespace connects over loopback, which stays open.
        Some(agent) if rules.excluded_users.contains(&agent.user) => Vec::new(),
        Some(Listener { user, .. }) => vec![format!(
            "these rules redirect the agent's connections, so its TCP checks pass for dead programs; add -exclude-uid={user}"
        )],
        // It is reached at a unix socket.
        None if addresses.is_empty() && namespace.0.is_none() => Vec::new(),
        None => refused_checks(client, proxy, namespace, rules),
    }
}

/// For an agent outside the namespace.
fn refused_checks(client: &Client, proxy: &Registration, namespace: &Namespace, rules: &Rules) -> Vec<String> {
    let checks: BTreeMap<String, Check> = match client.get("/v1/agent/checks", &[]) {
        Ok(checks) => checks,
        Err(error) => return vec![format!("the checks that these rules would fail cannot be read: {error}")],
    };
    let own_addresses = namespace.addresses();
    let refused_port = |id: &str, check: &Check| {
        let response = client.send_ok(Request::get("/v1/agent/check/endpoint/").key(id));
        let port = match response.and_then(|response| response.json::<Endpoint>()) {
            Ok(Endpoint { host, port }) => {
                let mut targets = format!("{host}:{port}").to_socket_addrs().ok()?;
                targets.any(|target| own_addresses.contains(&target.ip())).then_some(port)?
            }
            // The agent is of an earlier release, or the token may not write the check's service.
            Err(_) => {
                (check.service_id == proxy.proxy.destination_service_id).then_some(proxy.proxy.local_service_port)?
            }
        };
        rules.captures(port).then_some(port)
    };
    let direct = checks.iter().filter(|(_, check)| CONNECTING.contains(&&*check.kind) && check.exposed_port == 0);
    let warning = |(id, check): (&String, &Check)| {
        let port = refused_port(id, check)?;
        Some(format!(
            "the check {id:?} will fail, because these rules close its port {port} to the agent; use an HTTP or gRPC check \
             without TLS and set Expose.Checks for the proxy, or add -exclude-inbound-port={port}"
        ))
    };
    direct.filter_map(warning).collect()
}
