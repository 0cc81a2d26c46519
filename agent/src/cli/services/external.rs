//! `services register -node`: an instance on a machine without an agent, which monitors check.

use crate::cli::client::{self, Client, ClientError};
use crate::cli::verb::CommandError;
use lictor_client::Request;
use lictor_client::bodies::catalog::{CheckGiven, Deregistration, Probe, ProbeTarget, Registration, ServiceGiven};
use lictor_client::bodies::check::CheckDefinition;
use lictor_client::bodies::service::ServiceDefinition;
use lictor_client::rows::Check;
use serde_json::Value;

/// The key of a node's metadata that says that it has no agent.
pub(crate) const EXTERNAL: &str = "external-node";

/// Writes a service, as the flags define it, to the catalog. A node that exists keeps its address and metadata.
pub(super) fn register(client: &Client, node: &str, service: ServiceDefinition) -> Result<(), CommandError> {
    let context = || CommandError::context(format!("Error registering the service on node {node:?}"));
    let stored: Value = client.get(&format!("/v1/catalog/node/{}", client::escape(node)), &[]).map_err(context())?;
    let exists = !stored.is_null();
    if exists && stored["Node"]["Meta"][EXTERNAL] != "true" {
        return Err(CommandError::Usage(format!(
            "The node {node:?} is not external, as it lacks the metadata {EXTERNAL}=true. If it has an agent, register \
             the service there, without -node"
        )));
    }
    if !exists && service.address.is_empty() {
        return Err(CommandError::Usage(format!("The node {node:?} is new, so it needs -address")));
    }
    let body = registration(node, exists, service);
    client.send_ok(Request::put("/v1/catalog/register").json(&body)).map_err(context())?;
    remove_replaced_checks(client, node, &body.checks).map_err(context())
}

/// Deregisters the old checks numbered beyond `checks`, so that the new set replaces the old one, as at an agent.
fn remove_replaced_checks(client: &Client, node: &str, checks: &[Option<Box<CheckGiven>>]) -> Result<(), ClientError> {
    let Some(id) = checks.iter().flatten().map(|check| &check.service_id).next() else { return Ok(()) };
    let stored: Vec<Check> = client.get(&format!("/v1/health/node/{}", client::escape(node)), &[])?;
    for check in stored.iter().filter(|check| check.service == *id) {
        let number = check.id.strip_prefix(&format!("service:{id}:")).and_then(|number| number.parse::<usize>().ok());
        if number.is_some_and(|number| number > checks.len()) {
            let body =
                Deregistration { node: node.to_owned(), check_id: check.id.to_string(), ..Deregistration::default() };
            client.send_ok(Request::put("/v1/catalog/deregister").json(&body))?;
        }
    }
    Ok(())
}

/// The check of an instance in a registration. `number` counts from 1.
fn check(instance: &str, number: usize, definition: CheckDefinition) -> CheckGiven {
    let id = if number == 1 { format!("service:{instance}") } else { format!("service:{instance}:{number}") };
    let CheckDefinition { http, tcp, grpc, interval, timeout, .. } = definition;
    let target = ProbeTarget { http, tcp, grpc, interval, timeout, ..ProbeTarget::default() };
    CheckGiven {
        check_id: id,
        name: format!("Service '{instance}' check"),
        service_id: instance.to_owned(),
        definition: Some(Probe { target, ..Probe::default() }),
        ..CheckGiven::default()
    }
}

/// Builds a catalog registration from the fields of `definition` that the flags can set.
fn registration(node: &str, exists: bool, definition: ServiceDefinition) -> Registration {
    let ServiceDefinition { name, id, kind, tags, address, port, socket_path, tagged_addresses, meta, checks, .. } =
        definition;
    let instance = if id.is_empty() { &name } else { &id };
    Registration {
        node: node.to_owned(),
        address: address.clone(),
        node_meta: [(EXTERNAL.to_owned(), "true".to_owned())].into(),
        skip_node_update: exists,
        checks: checks
            .into_iter()
            .flatten()
            .zip(1..)
            .map(|(definition, number)| Some(check(instance, number, *definition).into()))
            .collect(),
        service: Some(ServiceGiven {
            service: name,
            id,
            kind,
            tags,
            address,
            port,
            socket_path,
            tagged_addresses,
            meta,
            ..ServiceGiven::default()
        }),
        ..Registration::default()
    }
}
