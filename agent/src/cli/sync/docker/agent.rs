//! Reads and writes the services of the local agent.

use super::Settings;
use super::checks::{container_check_id, service_check_id};
use super::mirror::{Action, Write};
use super::ownership::AgentState;
use crate::cli::client::{Client, ClientError, escape};
use bytes::Bytes;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use tokio::time::timeout;

/// How long the run of a check is awaited. The agent completes a slower one on its own.
const RUN_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
pub(super) struct Agent<'a>(pub(super) &'a Client);

impl Agent<'_> {
    /// All but the node's address, which needs another permission.
    pub(super) async fn read(self) -> Result<AgentState, ClientError> {
        Ok(AgentState { services: self.list("services").await?, checks: self.list("checks").await?, address: None })
    }

    /// `None` if the token may not read it.
    pub(super) async fn node_address(self) -> Result<Option<IpAddr>, ClientError> {
        let body = match self.send(Method::GET, "self", &[], String::new()).await {
            Err(ClientError::Status { status: 403, .. }) => return Ok(None),
            body => body?,
        };
        let agent: Value = self.0.parse(&body)?;
        Ok(agent["Member"]["Addr"].as_str().and_then(|address| address.parse().ok()))
    }

    pub(super) async fn write(self, settings: &Settings, Write { action, id }: &Write) -> Result<(), ClientError> {
        match action {
            Action::Register(registration) => {
                let mut query = vec![("replace-existing-checks", registration.replaces_checks.to_string())];
                // On loopback, Docker's proxy accepts connections even if the container does not listen.
                if registration.target.is_none() {
                    query.push(("check-node-address", String::new()));
                }
                self.send(Method::PUT, "service/register", &query, registration.body(settings).to_string())
                    .await
                    .map(drop)
            }
            Action::SetHealth(health) => {
                let update =
                    json!({"Status": health.status(), "Output": format!("The container is {}.", health.as_str())});
                self.put("check/update", &container_check_id(id), update.to_string()).await
            }
            Action::RunCheck => {
                let id = service_check_id(id);
                timeout(RUN_TIMEOUT, self.put("check/run", &id, String::new())).await.unwrap_or(Ok(()))
            }
            Action::Deregister => self.put("service/deregister", id, String::new()).await,
        }
    }

    async fn list<T: DeserializeOwned>(self, route: &str) -> Result<BTreeMap<String, T>, ClientError> {
        let rows: BTreeMap<String, T> = self.0.parse(&self.send(Method::GET, route, &[], String::new()).await?)?;
        Ok(rows.into_iter().map(|(id, row)| (id.to_lowercase(), row)).collect())
    }

    async fn put(self, route: &str, id: &str, body: String) -> Result<(), ClientError> {
        self.send(Method::PUT, &format!("{route}/{}", escape(id)), &[], body).await.map(drop)
    }

    async fn send(
        self,
        method: Method,
        route: &str,
        query: &[(&str, String)],
        body: String,
    ) -> Result<Bytes, ClientError> {
        let response = self.0.send(method, &format!("/v1/agent/{route}"), query, body.into_bytes()).await?;
        if response.status == 200 { Ok(response.body) } else { Err(response.into()) }
    }
}
