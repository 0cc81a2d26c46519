//! Finds the instances that a load balancer has registered at the ordinary ports of several servers, and those that a
//! program has left behind at the shared port.

use super::report::{Finding, Report};
use crate::cli::client::{self, Client, ClientError};
use lictor_base::list::short_list;
use lictor_catalog::model::SERVERS_SERVICE;
use lictor_catalog::shared_node::SHARED_NODE;
use lictor_client::rows::{HealthEntry, NodeServices, Service};
use std::collections::BTreeMap;
use std::net::IpAddr;

const REMEDY: &str = "A load balancer before the ordinary port gives each server a copy, and heartbeats reach only one. Open \
ports.shared_http or ports.shared_https on the servers, and balance that port. Then deregister the copies.";

/// Whether an instance has a non-local address. With an empty or local one, it runs on the server's own machine.
fn is_elsewhere(instance: &Service) -> bool {
    let is_loopback = instance.address.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    !instance.address.is_empty() && instance.address != "localhost" && !is_loopback
}

/// Reports duplicate instances, of all services or only of `service`.
pub(super) fn examine(client: &Client, service: Option<&str>, report: &mut Report) {
    match find(client, service) {
        Ok(finding) => report.findings.extend(finding),
        Err(error) => report.unexamined(format!("The instances on the servers' nodes: {error}")),
    }
    match find_restarted(client, service) {
        Ok(finding) => report.findings.extend(finding),
        Err(error) => report.unexamined(format!("The instances of the shared port: {error}")),
    }
}

fn instances_on(client: &Client, node: &str, service: Option<&str>) -> Result<Vec<Service>, ClientError> {
    let path = format!("/v1/catalog/node-services/{}", client::escape(node));
    let node: Option<NodeServices<Vec<Service>>> = client.get(&path, &[("stale", String::new())])?;
    let mut instances = node.and_then(|node| node.services).unwrap_or_default();
    instances.retain(|instance| service.is_none_or(|name| name.eq_ignore_ascii_case(&instance.name)));
    Ok(instances)
}

/// Finds instances at the shared port that differ only in ID, as left by a program that restarts before a check fails.
fn find_restarted(client: &Client, service: Option<&str>) -> Result<Option<Finding>, ClientError> {
    let mut copies = BTreeMap::<_, usize>::new();
    for instance in instances_on(client, SHARED_NODE, service)?.into_iter().filter(|instance| instance.port != 0) {
        *copies.entry((instance.name, instance.address, instance.port, instance.tags)).or_default() += 1;
    }

    let describe =
        |((name, address, port, _), count)| format!("{name} has {count} instances at {address}, port {port}");
    let duplicates = Vec::from_iter(copies.into_iter().filter(|(_, count)| *count > 1).map(describe));
    let remedy = "Their program gets more than its share of the traffic. Give it the same ID at each start, and deregister the others.";
    Ok((!duplicates.is_empty()).then(|| {
        Finding::warning("duplicate-instances", "Registered under several IDs", short_list(duplicates.iter()), remedy)
    }))
}

fn find(client: &Client, service: Option<&str>) -> Result<Option<Finding>, ClientError> {
    let query = [("stale", String::new()), client::NO_CALLER];
    let servers: Vec<HealthEntry> = client.get(&format!("/v1/health/service/{SERVERS_SERVICE}"), &query)?;
    let mut copies = BTreeMap::<_, usize>::new();
    for server in servers {
        for instance in instances_on(client, &server.node.name, service)?.into_iter().filter(is_elsewhere) {
            *copies.entry((instance.id, instance.address, instance.port)).or_default() += 1;
        }
    }
    let describe = |((id, address, _), count)| format!("{id} at {address} is on {count} servers");
    let duplicates = Vec::from_iter(copies.into_iter().filter(|(_, count)| *count > 1).map(describe));
    let title = "Registered at several servers";
    Ok((!duplicates.is_empty())
        .then(|| Finding::warning("duplicate-instances", title, short_list(duplicates.iter()), REMEDY)))
}
