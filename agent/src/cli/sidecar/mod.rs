//! `sidecar`: reads the flags, and connects `lictor_sidecar` to an external or embedded agent.

mod embedded;
mod flags;

pub(crate) use flags::{Flags, arguments, check_flags, proxy_flags};

use super::client::Client;
use super::verb::{Failure, Output, World};
use clap::ArgMatches;
use embedded::AgentConfig;
use lictor_base::time::Instant;
use lictor_mesh::{Agent, AgentError, Request, Response};
use lictor_runtime::embedded::EmbeddedAgent;
use lictor_runtime::os::clock;
use lictor_runtime::telemetry::log;
use lictor_sidecar::Sidecar;
use std::cell::Cell;
use std::time::Duration;

pub(crate) fn run(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let flags = Flags { matches, env: world.env };
    let file = flags.service_file()?;
    let mut options = world.client_options(matches)?;
    options.default_token(&file.token);
    let settings = flags.settings(file.fields)?;
    let extras = flags.options(&settings)?;
    let sidecar = Sidecar::with_options(settings, extras)?;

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

    let agent = AgentClient {
        token_version: Cell::new(0),
        token_failed_at: Cell::new(None),
        client: &client,
        embedded: embedded.as_ref().map(|embedded| &embedded.agent),
    };
    let code = client.block_on(sidecar.run(&agent, agent.exit()))?;
    Ok(Output { code, ..Output::default() })
}

/// Runs a sidecar that has an external agent.
pub(super) fn run_with(sidecar: &Sidecar, client: &Client) -> Result<Output, Failure> {
    let agent = AgentClient { token_version: Cell::new(0), token_failed_at: Cell::new(None), client, embedded: None };
    Ok(Output { code: client.block_on(sidecar.run(&agent, agent.exit()))?, ..Output::default() })
}

struct AgentClient<'a> {
    client: &'a Client,
    token_version: Cell<u64>,
    /// When the token file was last found unusable.
    token_failed_at: Cell<Option<Instant>>,
    embedded: Option<&'a EmbeddedAgent>,
}

impl AgentClient<'_> {
    async fn reload_token(&self) {
        // Slow attempts must not delay every heartbeat.
        const RETRY_INTERVAL: Duration = Duration::from_secs(2);
        if self.token_failed_at.get().is_some_and(|at| clock::now().since(at) < RETRY_INTERVAL) {
            return;
        }
        let result = self.client.reload_token().await;
        match (self.token_failed_at.replace(result.is_err().then(clock::now)), result) {
            (None, Err(error)) => tracing::warn!("the last token stays in use: {error}"),
            (_, Ok(true)) => {
                tracing::info!("the token file has a new token");
                self.token_version.set(self.token_version.get() + 1);
            }
            _ => {}
        }
    }

    async fn exit(&self) -> String {
        match self.embedded {
            Some(agent) => agent.stopped().await,
            None => std::future::pending().await,
        }
    }
}

impl Agent for AgentClient<'_> {
    async fn send(&self, request: Request) -> Result<Response, AgentError> {
        // Unless the embedded agent has its port, another agent might respond there.
        if let Some(agent) = self.embedded
            && !agent.is_running().await
        {
            return Err(AgentError::Unavailable("the embedded agent does not run".to_owned()));
        }
        self.reload_token().await;
        match self.client.send(request.method, &request.path, &request.query, request.body).await {
            Ok(response) => Ok(response),
            Err(error) if error.is_temporary() => Err(AgentError::Unavailable(error.to_string())),
            Err(error) => Err(AgentError::Invalid(error.to_string())),
        }
    }

    fn token_version(&self) -> u64 {
        self.token_version.get()
    }

    async fn sleep(&self, span: Duration) {
        tokio::time::sleep(span).await;
    }
}
