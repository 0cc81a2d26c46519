//! The three requests that a service sends to its local agent.

use anyhow::{Context as _, Result, bail};
use reqwest::{Client, RequestBuilder, Response};
use serde::Deserialize;
use serde_json::json;
use std::collections::HashSet;
use std::env;
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the agent holds a blocking query if nothing changes.
const WAIT: Duration = Duration::from_secs(60);

/// A client of one agent's HTTP API.
#[derive(Clone)]
pub struct Agent {
    http: Client,
    url: String,
    token: String,
}

/// The healthy instances of a service.
pub struct Healthy {
    pub urls: HashSet<String>,
    pub index: u64,
}

impl Agent {
    /// Reads `CONSUL_HTTP_ADDR` (default `127.0.0.1:8500`) and `CONSUL_HTTP_TOKEN`.
    pub fn from_env() -> Result<Self> {
        let address = env::var("CONSUL_HTTP_ADDR").unwrap_or_else(|_| "127.0.0.1:8500".to_owned());
        Ok(Self {
            http: Client::builder().no_proxy().timeout(TIMEOUT).build()?,
            url: format!("http://{}/v1", address.trim_start_matches("http://")),
            token: env::var("CONSUL_HTTP_TOKEN").unwrap_or_default(),
        })
    }

    pub async fn register(&self, name: &str, id: &str, address: SocketAddr) -> Result<()> {
        let service = json!({
            "ID": id,
            "Name": name,
            "Address": address.ip(),
            "Port": address.port(),
            "Check": {"GRPC": address, "Interval": "2s", "DeregisterCriticalServiceAfter": "10m"},
        });
        self.send(self.http.put(format!("{}/agent/service/register", self.url)).json(&service)).await?;
        Ok(())
    }

    pub async fn deregister(&self, id: &str) -> Result<()> {
        self.send(self.http.put(format!("{}/agent/service/deregister/{id}", self.url))).await?;
        Ok(())
    }

    /// Waits until the service has changed since `index`, or for `WAIT`. With the index 0, it returns at once.
    pub async fn healthy(&self, service: &str, index: u64) -> Result<Healthy> {
        let url = format!("{}/health/service/{service}?passing&index={index}&wait={}s", self.url, WAIT.as_secs());
        let response = self.send(self.http.get(url).timeout(WAIT + TIMEOUT)).await?;
        let index = response.headers().get("X-Consul-Index").context("the response has no index")?.to_str()?.parse()?;
        let instances: Vec<Instance> = response.json().await?;
        Ok(Healthy { urls: instances.iter().map(Instance::url).collect(), index })
    }

    async fn send(&self, request: RequestBuilder) -> Result<Response> {
        let response = request.header("X-Consul-Token", &self.token).send().await?;
        let status = response.status();
        if !status.is_success() {
            bail!("{status}: {}", response.text().await?);
        }
        Ok(response)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Node,
    service: Service,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    address: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    address: String,
    #[serde(default)]
    port: u16,
}

impl Instance {
    fn url(&self) -> String {
        // An instance without an address of its own has that of its node.
        let host = if self.service.address.is_empty() { &self.node.address } else { &self.service.address };
        let port = self.service.port;
        if host.contains(':') { format!("http://[{host}]:{port}") } else { format!("http://{host}:{port}") }
    }
}
