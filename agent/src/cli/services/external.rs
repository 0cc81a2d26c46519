//! `services register -node`: an instance on a machine without an agent, which monitors check.

use crate::cli::client::{self, Client};
use crate::cli::verb::CommandError;
use lictor_client::Request;
use serde_json::{Value, json};

const EXTERNAL: &str = "external-node";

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
    client.send_ok(Request::put("/v1/catalog/register").json(&body)).map(drop).map_err(context())
}

fn registration(node: &str, exists: bool, mut service: Value) -> Value {
    let mut take = |key| service.as_object_mut().and_then(|fields| fields.remove(key)).unwrap_or_default();
    let name = take("Name");
    let definitions = take("Checks");
    let id = service["ID"].as_str().filter(|id| !id.is_empty()).or_else(|| name.as_str());
    let id = id.unwrap_or_default().to_owned();
    let check = |(definition, number): (&Value, usize)| {
        let check_id = if number == 1 { format!("service:{id}") } else { format!("service:{id}:{number}") };
        json!({"CheckID": check_id, "Name": format!("Service '{id}' check"), "ServiceID": id, "Definition": definition})
    };
    let checks: Vec<Value> = definitions.as_array().into_iter().flatten().zip(1..).map(check).collect();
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
