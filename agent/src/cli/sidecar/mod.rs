//! `sidecar`: reads the flags, and connects `lictor_sidecar` to an external or embedded agent.

mod embedded;
mod flags;

pub(crate) use flags::{Flags, arguments, check_flags, proxy_flags};

use super::client::Client;
use super::verb::{CommandError, Environment, Output};
use clap::ArgMatches;
use embedded::AgentConfig;
use lictor_base::time::Instant;
use lictor_client::{Agent, AgentError, Request, Response};
use lictor_runtime::embedded::EmbeddedAgent;
use lictor_runtime::os::clock;
use lictor_runtime::telemetry::log;
use lictor_sidecar::Sidecar;
use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;

/// How often the token file is read between requests, or while it is unusable.
const TOKEN_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    super::os::require_unix("sidecar")?;
    let flags = Flags { matches, env: environment.env };
    let file = flags.service_file()?;
    let mut options = environment.client_options(matches)?;
    options.default_token(&file.token);
    let settings = flags.settings(file.fields)?;
    let config = AgentConfig::read(&flags)?;
    let extras = flags.options(&settings, config.as_ref().map(|config| &config.resolved))?;
    let sidecar = Sidecar::with_options(settings, extras)?;

    let log_config = config.as_ref().map_or_else(|| flags.log(), |config| Ok(config.resolved.log.clone()))?;
    let log = log::start_on_stderr(&log_config).map_err(|error| CommandError::Refused(error.to_string()))?;
    file.warnings.lines().for_each(|warning| tracing::warn!("{warning}"));
    for name in flags::unknown_variables() {
        tracing::warn!("{name} is ignored: it names no flag that a variable can set; see lictor sidecar -h");
    }
    if let Some(config) = &config {
        options.set_address(&config.http_address()?, false)?;
    }
    let client = Client::new(options)?;
    let embedded = config.map(|config| config.spawn(log)).transpose()?;

    AgentClient::new(&client, embedded.as_ref().map(|embedded| &embedded.agent)).run(&sidecar)
}

/// Runs a sidecar that has an external agent.
pub(super) fn run_with(sidecar: &Sidecar, client: &Client) -> Result<Output, CommandError> {
    AgentClient::new(client, None).run(sidecar)
}

struct AgentClient<'a> {
    client: &'a Client,
    token_version: Cell<u64>,
    token_change: Notify,
    token_changed_at: Cell<Option<Instant>>,
    /// When the token file was last found unusable.
    token_failed_at: Cell<Option<Instant>>,
    embedded: Option<&'a EmbeddedAgent>,
}

impl<'a> AgentClient<'a> {
    fn new(client: &'a Client, embedded: Option<&'a EmbeddedAgent>) -> Self {
        Self {
            client,
            token_version: Cell::new(0),
            token_change: Notify::new(),
            token_changed_at: Cell::new(None),
            token_failed_at: Cell::new(None),
            embedded,
        }
    }

    fn run(&self, sidecar: &Sidecar) -> Result<Output, CommandError> {
        let code = self.client.block_on(async {
            tokio::select! {
                code = sidecar.run(self, self.exit()) => code,
                never = self.poll_token_file() => match never {},
            }
        })?;
        Ok(Output { code, ..Output::default() })
    }

    /// Queries that wait would not notice a new token by themselves.
    async fn poll_token_file(&self) -> Infallible {
        while self.client.has_token_file() {
            tokio::time::sleep(TOKEN_INTERVAL).await;
            self.reload_token().await;
        }
        std::future::pending().await
    }

    async fn reload_token(&self) {
        // Slow attempts must not delay every heartbeat.
        if self.token_failed_at.get().is_some_and(|at| clock::now().since(at) < TOKEN_INTERVAL) {
            return;
        }
        let result = self.client.reload_token().await;
        match (self.token_failed_at.replace(result.is_err().then(clock::now)), result) {
            (None, Err(error)) => tracing::warn!("the last token stays in use: {error}"),
            (_, Ok(true)) => {
                tracing::info!("the token file has a new token");
                self.token_version.set(self.token_version.get() + 1);
                self.token_changed_at.set(Some(clock::now()));
                self.token_change.notify_waiters();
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
    async fn send(&self, mut request: Request) -> Result<Response, AgentError> {
        // Unless the embedded agent has its port, another agent might respond there.
        if let Some(agent) = self.embedded
            && !agent.is_running().await
        {
            return Err(AgentError::Unavailable("the embedded agent does not run".to_owned()));
        }
        self.reload_token().await;
        // Another token may see other rows at the same index, so a blocking query is repeated with a short wait.
        let wait = request.query.iter().position(|(name, _)| *name == "wait");
        let result = loop {
            let is_new = self.token_changed_at.get().is_some_and(|at| clock::now().since(at) < 2 * TOKEN_INTERVAL);
            if let Some(wait) = wait.filter(|_| is_new) {
                "1s".clone_into(&mut request.query[wait].1);
            }
            let response =
                self.client.send(request.method.clone(), &request.path, &request.query, request.body.clone());
            tokio::select! {
                result = response => break result,
                () = self.token_change.notified(), if wait.is_some() => {}
            }
        };
        match result {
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
