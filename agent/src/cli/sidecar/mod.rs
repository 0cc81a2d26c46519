//! `sidecar`: reads the flags, and connects `lictor_sidecar` to an external or embedded agent.

mod embedded;
mod flags;

pub(crate) use flags::{Flags, arguments, check_flags, proxy_flags};

use super::client::{self, Client};
use super::verb::{Failure, Output, World};
use clap::ArgMatches;
use embedded::AgentConfig;
use lictor_runtime::embedded::EmbeddedAgent;
use lictor_runtime::telemetry::log;
use lictor_sidecar::{Agent, AgentError, Request, Response, Sidecar};
use reqwest::Method;
use std::time::Duration;

pub(crate) fn run(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let flags = Flags { matches, env: world.env };
    let file = flags.service_file()?;
    let mut options = world.client_options(matches)?;
    options.default_token(&file.token);
    let sidecar = Sidecar::new(flags.settings(file.fields)?)?;

    let config = AgentConfig::read(&flags)?;
    let log_config = config.as_ref().map_or_else(|| flags.log(), |config| Ok(config.resolved.log.clone()))?;
    let log = log::start_on_stderr(&log_config).map_err(Failure::Refused)?;
    file.warnings.lines().for_each(|warning| tracing::warn!("{warning}"));
    for name in flags::unknown_variables() {
        tracing::warn!("{name} is ignored: it names no flag that a variable can set; see lictor sidecar -h");
    }
    if let Some(config) = &config {
        options.set_address(&config.http_address()?, false)?;
    }
    let client = Client::new(options)?;
    let embedded = config.map(|config| config.spawn(log)).transpose()?;

    let agent = AgentClient { client: &client, embedded: embedded.as_ref().map(|embedded| &embedded.agent) };
    let code = client.block_on(sidecar.run(&agent, agent.exit()))?;
    Ok(Output { code, ..Output::default() })
}

/// Runs a sidecar that has an external agent.
pub(super) fn run_with(sidecar: &Sidecar, client: &Client) -> Result<Output, Failure> {
    let agent = AgentClient { client, embedded: None };
    Ok(Output { code: client.block_on(sidecar.run(&agent, agent.exit()))?, ..Output::default() })
}

struct AgentClient<'a> {
    client: &'a Client,
    embedded: Option<&'a EmbeddedAgent>,
}

impl AgentClient<'_> {
    async fn exit(&self) -> String {
        match self.embedded {
            Some(agent) => agent.stopped().await,
            None => std::future::pending().await,
        }
    }

    /// Unless the embedded agent has its port, another agent might respond there.
    async fn check_running(&self) -> Result<(), String> {
        match self.embedded {
            Some(agent) if !agent.is_running().await => Err("the embedded agent does not run".to_owned()),
            _ => Ok(()),
        }
    }
}

impl Agent for AgentClient<'_> {
    async fn send(&self, request: Request<'_>) -> Result<Response, AgentError> {
        self.check_running().await.map_err(AgentError::Unavailable)?;
        let Request { method, path, name, query, body } = request;
        let path = format!("{path}{}", client::escape(name));
        match self.client.send(method, &path, &query, body).await {
            Ok(client::Answer { status, body, index, missing_rule, filtered, .. }) => {
                Ok(Response { status, body, index, filtered, missing_rule })
            }
            Err(error) if error.is_temporary() => Err(AgentError::Unavailable(error.to_string())),
            Err(error) => Err(AgentError::Invalid(error.to_string())),
        }
    }
}

impl lictor_mesh::Agent for AgentClient<'_> {
    async fn send(&self, request: lictor_mesh::Request) -> Result<lictor_mesh::Response, String> {
        self.check_running().await?;
        let method = Method::from_bytes(request.method().as_bytes()).map_err(|error| error.to_string())?;
        let sent = self.client.send(method, &request.escaped_path(), &request.query, request.body).await;
        let client::Answer { status, body, headers, .. } = sent.map_err(|error| error.to_string())?;
        Ok(lictor_mesh::Response::new(status, body, |name| headers.get(name)?.to_str().ok()))
    }

    async fn sleep(&self, span: Duration) {
        tokio::time::sleep(span).await;
    }
}
