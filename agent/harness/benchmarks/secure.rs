//! Shared by the benchmarks: a cluster that `lictor secure` sets up, and requests with its management token.

use lictor_harness::cluster::{Agent, Cluster, Result, lictor, until};
use reqwest::Method;
use serde_json::Value;
use tokio::process::Command;

pub(crate) struct SecureCluster {
    pub(crate) cluster: Cluster,
    pub(crate) token: String,
}

impl SecureCluster {
    pub(crate) fn new() -> Result<Self> {
        Ok(Self { cluster: Cluster::new()?, token: String::new() })
    }

    /// Call this after `secure init`.
    pub(crate) fn read_token(&mut self) -> Result<()> {
        self.token =
            std::fs::read_to_string(self.cluster.dir.join("secure/operator/management-token"))?.trim().to_owned();
        Ok(())
    }

    /// Runs `lictor secure` in the cluster's directory, and returns its output.
    pub(crate) async fn secure(&self, args: impl IntoIterator<Item = String>) -> Result<String> {
        self.command(["secure".to_owned()].into_iter().chain(args)).await
    }

    /// The same for any command of lictor.
    pub(crate) async fn command(&self, args: impl IntoIterator<Item = String>) -> Result<String> {
        let output = Command::new(lictor()?).args(args).current_dir(&self.cluster.dir).output().await?;
        if !output.status.success() {
            return Err(String::from_utf8(output.stderr)?.into());
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Returns the directory with the configuration of a new client agent.
    pub(crate) async fn invite(&self, name: &str, datacenter: &str) -> Result<String> {
        let dir = format!("{name}.d");
        let invite = ["join-token".to_owned(), format!("-node={name}"), format!("-datacenter={datacenter}")];
        let invitation = self.secure(invite).await?;
        self.secure(invitation.split_whitespace().skip(2).map(str::to_owned).chain([format!("-folder={dir}")])).await?;
        Ok(dir)
    }

    pub(crate) async fn request(&self, agent: &Agent, method: Method, path: &str, body: &Value) -> Result<String> {
        let request = self.cluster.http.request(method, agent.url(path)).bearer_auth(&self.token);
        let response = request.body(body.to_string()).send().await?;
        if response.status().is_success() { Ok(response.text().await?) } else { Err(response.text().await?.into()) }
    }

    pub(crate) async fn wait(&self, agent: &Agent, path: &str) -> Result<String> {
        until(path, async || self.request(agent, Method::GET, path, &Value::Null).await.ok()).await
    }
}
