//! Reads and writes the services of the local agent.

use super::Settings;
use super::checks::{container_check_id, service_check_id};
use super::marks::AgentState;
use super::mirror::{Action, Write};
use lictor_client::rows::AgentSelf;
use lictor_client::{Agent, ClientError, Request, check_update};
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::timeout;

/// How long the sync waits for a check that it has asked the agent to run. The agent finishes a slower one anyway.
const RUN_TIMEOUT: Duration = Duration::from_millis(200);

/// Reads the agent's services and checks, but not the node's address, which needs another permission.
pub(super) async fn read(client: &impl Agent) -> Result<AgentState, ClientError> {
    let services = list(client, "/v1/agent/services").await?;
    Ok(AgentState { services, checks: list(client, "/v1/agent/checks").await?, address: None })
}

async fn list<T: DeserializeOwned>(client: &impl Agent, path: &str) -> Result<BTreeMap<String, T>, ClientError> {
    let rows: BTreeMap<String, T> = client.send(Request::get(path)).await?.success()?.json()?;
    Ok(rows.into_iter().map(|(id, row)| (id.to_lowercase(), row)).collect())
}

/// Reads the address of the agent's node; `None` if the token may not read it.
pub(super) async fn node_address(client: &impl Agent) -> Result<Option<IpAddr>, ClientError> {
    match client.send(Request::get("/v1/agent/self")).await?.success() {
        Err(error) if error.is_denied() => Ok(None),
        response => Ok(response?.json::<AgentSelf>()?.member.addr.parse().ok()),
    }
}

pub(super) async fn write(client: &impl Agent, settings: &Settings, write: &Write) -> Result<(), ClientError> {
    let send = async |request| client.send(request).await?.success().map(drop);
    match &write.action {
        Action::Register(registration) => {
            let mut request = Request::put("/v1/agent/service/register").json(&registration.body(settings));
            // Check the node's address: on loopback, Docker's proxy accepts even if the container does not listen.
            if registration.target.is_none() {
                request = request.query("check-node-address", "");
            }
            send(request).await
        }
        Action::SetHealth(health) => {
            let output = format!("The container is {}.", health.as_str());
            send(check_update(&container_check_id(&write.id), health.status(), &output)).await
        }
        Action::RunCheck => {
            let request = Request::put("/v1/agent/check/run/").key(&service_check_id(&write.id));
            timeout(RUN_TIMEOUT, send(request)).await.unwrap_or(Ok(()))
        }
        Action::RemoveCheck => {
            send(Request::put("/v1/agent/check/deregister/").key(&service_check_id(&write.id))).await
        }
        Action::Deregister => send(Request::put("/v1/agent/service/deregister/").key(&write.id)).await,
    }
}
