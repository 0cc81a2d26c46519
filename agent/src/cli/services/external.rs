//! `services register -node`: an instance on a machine without an agent, which monitors check.

use crate::cli::client::{self, Client, ClientError};
use crate::cli::verb::CommandError;
use lictor_client::Request;
use lictor_client::rows::Check;
use serde_json::{Value, json};

/// The key of a node's metadata that says that it has no agent.
pub(crate) const EXTERNAL: &str = "external-node";

/// Writes a service, as the flags define it, to the catalog. A node that exists keeps its address and metadata.
pub(super) fn register(client: &Client, node: &str, service: Value) -> Result<(), CommandError> {
    let context = || CommandError::context(format!("Error registering the service on node {node:?}"));
    let stored: Value = client.get(&format!("/v1/catalog/node/{}", client::escape(node)), &[]).map_err(context())?;
    let exists = !stored.is_null();
    if exists && stored["Node"]["Meta"][EXTERNAL] != "true" {
        return Err(CommandError::Usage(format!(
            "The node {node:?} is not external, as it lacks the metadata {EXTERNAL}=true. If it has an agent, register \
             the service there, without -node"
        )));
    }
    if !exists && service["Address"].is_null() {
        return Err(CommandError::Usage(format!("The node {node:?} is new, so it needs -address")));
    }
    let body = registration(node, exists, service);
    client.send_ok(Request::put("/v1/catalog/register").json(&body)).map_err(context())?;
    remove_replaced_checks(client, node, &body["Checks"]).map_err(context())
}

/// As at an agent, a registration with checks replaces those of the earlier one, which have higher numbers.
fn remove_replaced_checks(client: &Client, node: &str, checks: &Value) -> Result<(), ClientError> {
    let Some((count, id)) = checks.as_array().map(Vec::len).zip(checks[0]["ServiceID"].as_str()) else { return Ok(()) };
    let stored: Vec<Check> = client.get(&format!("/v1/health/node/{}", client::escape(node)), &[])?;
    for check in stored.iter().filter(|check| check.service == id) {
        let number = check.id.strip_prefix(&format!("service:{id}:")).and_then(|number| number.parse::<usize>().ok());
        if number.is_some_and(|number| number > count) {
            client
                .send_ok(Request::put("/v1/catalog/deregister").json(&json!({"Node": node, "CheckID": &*check.id})))?;
        }
    }
    Ok(())
}

/// The check of an instance in a registration. `number` counts from 1.
fn check(instance: &str, number: usize, definition: &Value) -> Value {
    let id = if number == 1 { format!("service:{instance}") } else { format!("service:{instance}:{number}") };
    json!({"CheckID": id, "Name": format!("Service '{instance}' check"), "ServiceID": instance, "Definition": definition})
}

fn registration(node: &str, exists: bool, mut service: Value) -> Value {
    let mut take = |key| service.as_object_mut().and_then(|fields| fields.remove(key)).unwrap_or_default();
    let name = take("Name");
    let definitions = take("Checks");
    let id = service["ID"].as_str().filter(|id| !id.is_empty()).or_else(|| name.as_str());
    let id = id.unwrap_or_default().to_owned();
    let checks: Vec<Value> = definitions
        .as_array()
        .into_iter()
        .flatten()
        .zip(1..)
        .map(|(definition, number)| check(&id, number, definition))
        .collect();
    service["Service"] = name;
    json!({
        "Node": node,
        "Address": service["Address"],
        "NodeMeta": {EXTERNAL: "true"},
        "SkipNodeUpdate": exists,
        "Service": service,
        "Checks": checks,
    })
}
