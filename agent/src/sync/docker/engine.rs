//! Reads the containers and the events of Docker or Podman.

use super::Settings;
use super::instances::convert;
use super::inventory::Presence;
use super::objects::{Event, EventDecoder, Info, Summary, decode};
use crate::http_error::causes;
use lictor_base::redact;
use lictor_runtime::net::docker::{self, Docker, DockerError, read_body};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Response;
use serde_json::json;
use std::cell::RefCell;
use std::time::Duration;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum sizes of responses in bytes.
const LIST_SIZE_MAX: usize = 64 << 20;
const RESPONSE_SIZE_MAX: usize = 4 << 20;
/// The container events to subscribe to; `died` and `remove` are Podman's names. The three `exec` events of each
/// HEALTHCHECK run are omitted, since they would take most of an idle sync's time.
const ACTIONS: &[&str] = &[
    "start",
    "restart",
    "health_status",
    "pause",
    "unpause",
    "rename",
    "kill",
    "stop",
    "die",
    "died",
    "destroy",
    "remove",
];

#[derive(Debug, thiserror::Error)]
#[error("cannot {action} at {host}: {cause}; check DOCKER_HOST, that the engine runs, and that this user may use it")]
pub(crate) struct EngineError {
    action: &'static str,
    host: String,
    cause: String,
}

pub(crate) struct Engine {
    docker: Docker,
    /// The engine's URL for error messages, without its password.
    host: String,
    /// The API version prefix of paths, such as `/v1.41`. Cleared after a failure, in case the engine was upgraded.
    prefix: RefCell<Option<String>>,
}

pub(super) struct Subscription {
    response: Response,
    decoder: EventDecoder,
}

impl Engine {
    pub(crate) fn from_environment() -> Result<Self, DockerError> {
        let host = docker::host();
        let docker = Docker::new(&host)?;
        Ok(Self { docker, host: redact::url(&host), prefix: RefCell::default() })
    }

    /// Reads an ID that distinguishes this engine from others that share the agent. A socket proxy may refuse this.
    pub(super) async fn identity(&self) -> Result<String, EngineError> {
        let info = || {
            self.attempt("read /info", async {
                Ok(decode::<Info>(&read_body(self.get("/info").await?, RESPONSE_SIZE_MAX).await?)?)
            })
        };
        tokio::try_join!(info(), info()).map(|(first, second)| first.identity(&second))
    }

    /// Lists the running containers.
    pub(crate) async fn list(&self) -> Result<Vec<Summary>, EngineError> {
        self.attempt("list containers", async {
            let response = self.get("/containers/json").await?;
            Ok(decode(&read_body(response, LIST_SIZE_MAX).await?)?)
        })
        .await
    }

    pub(super) async fn inspect(&self, settings: &Settings, id: &str) -> Result<Presence, EngineError> {
        self.attempt("inspect it", async {
            let response = self.get(&format!("/containers/{id}/json")).await?;
            let is_not_found = response.status() == 404;
            match read_body(response, RESPONSE_SIZE_MAX).await {
                // A proxy in front of the engine may also respond with 404, but does not name the container.
                Err(error) if is_not_found && error.to_string().contains(id) => Ok(Presence::Removed),
                body => Ok(Presence::Present(Box::new(convert(settings, &decode(&body?)?)))),
            }
        })
        .await
    }

    pub(super) async fn subscribe(&self) -> Result<Subscription, EngineError> {
        self.attempt("read events", async {
            let filters = json!({"type": ["container"], "event": ACTIONS}).to_string();
            let response =
                self.get(&format!("/events?filters={}", utf8_percent_encode(&filters, NON_ALPHANUMERIC))).await?;
            if !response.status().is_success() {
                return Err(response.status().to_string().into());
            }
            Ok(Subscription { response, decoder: EventDecoder::default() })
        })
        .await
    }

    /// Waits for the next events. Returns `None` once the engine has ended the stream.
    pub(super) async fn next_events(&self, subscription: &mut Subscription) -> Result<Option<Vec<Event>>, EngineError> {
        let chunk = subscription.response.chunk().await.map_err(|error| self.failed("read events", &error.into()))?;
        let events = chunk.map(|chunk| subscription.decoder.push(&chunk));
        events.transpose().map_err(|error| self.failed("read events", &error.into()))
    }

    async fn get(&self, path: &str) -> Result<Response, DockerError> {
        let known = self.prefix.borrow().clone();
        let prefix = match known {
            Some(prefix) => prefix,
            None => self.negotiate().await?,
        };
        self.docker.get(&format!("{prefix}{path}")).await
    }

    /// Gets the path prefix of the engine's API version: Docker refuses old versions and deprecates unversioned paths.
    async fn negotiate(&self) -> Result<String, DockerError> {
        let response = self.docker.get("/_ping").await?;
        let version = response.headers().get("api-version").and_then(|version| version.to_str().ok());
        let version = version.filter(|version| version.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.'));
        let prefix = version.map_or_else(String::new, |version| format!("/v{version}"));
        self.prefix.replace(Some(prefix.clone()));
        Ok(prefix)
    }

    async fn attempt<T>(
        &self,
        action: &'static str,
        request: impl Future<Output = Result<T, DockerError>>,
    ) -> Result<T, EngineError> {
        let result = timeout(TIMEOUT, request).await;
        let result = result.unwrap_or_else(|_| Err(format!("no response within {} s", TIMEOUT.as_secs()).into()));
        result.map_err(|error| self.failed(action, &error))
    }

    fn failed(&self, action: &'static str, error: &DockerError) -> EngineError {
        self.prefix.take();
        let cause = error.downcast_ref().map_or_else(|| format!("{:.300}", error.to_string()), causes);
        EngineError { action, host: self.host.clone(), cause }
    }
}
