//! Requests to the agent's HTTP API.

use http::Method;
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_local::Refused;
use lictor_runtime::os::clock;
use serde::de::DeserializeOwned;
use std::time::Duration;

const ERROR_TEXT_MAX: usize = 1024;

/// Sends requests to an agent, with the sidecar's token.
pub trait Agent {
    /// Any status is a response. The request must be given at least 60 s, and may be cancelled by dropping it.
    fn send(&self, request: Request<'_>) -> impl Future<Output = Result<Response, AgentError>>;
}

#[derive(Debug)]
pub struct Request<'a> {
    pub method: Method,
    pub path: &'static str,
    /// The end of the path, not yet escaped.
    pub name: &'a str,
    pub query: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
}

#[derive(Debug, Default)]
pub struct Response {
    pub status: u16,
    pub body: Vec<u8>,
    /// `X-Consul-Index`.
    pub index: Option<u64>,
    /// `X-Consul-Results-Filtered-By-ACLs`.
    pub filtered: bool,
    /// `X-Lictor-Missing-Rule`.
    pub missing_rule: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentError {
    /// The same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The token is unknown or lacks a permission. An agent without servers may say so of a valid token.
    #[error("{reason}; {}", remedy(.missing_rule.as_deref()))]
    Denied { reason: String, missing_rule: Option<String> },
    /// The request or the client's settings are wrong.
    #[error("{0}")]
    Invalid(String),
}

fn remedy(missing_rule: Option<&str>) -> String {
    match missing_rule {
        Some(rule) => format!("use a token with the rule {rule}"),
        None => "check -token, -token-file or CONSUL_HTTP_TOKEN".to_owned(),
    }
}

impl<'a> Request<'a> {
    pub(crate) const fn new(method: Method, path: &'static str, name: &'a str) -> Self {
        Self { method, path, name, query: Vec::new(), body: Vec::new() }
    }

    pub(crate) fn query(mut self, key: &'static str, value: impl ToString) -> Self {
        self.query.push((key, value.to_string()));
        self
    }

    pub(crate) fn json(self, body: &serde_json::Value) -> Self {
        Self { body: body.to_string().into_bytes(), ..self }
    }
}

impl Response {
    /// The response, if its status is 200.
    pub(crate) fn success(self) -> Result<Self, AgentError> {
        if self.status == 200 {
            return Ok(self);
        }
        let text = String::from_utf8_lossy(&self.body[..self.body.len().min(ERROR_TEXT_MAX)]);
        let reason = format!("the agent responded {} ({})", self.status, text.trim());
        Err(match self.status {
            403 => AgentError::Denied { reason, missing_rule: self.missing_rule },
            // Consul reports this mistake of the client as 500.
            500 if text == Refused::RemoteScriptsDisabled.to_string() => AgentError::Invalid(reason),
            408 | 429 | 500.. => AgentError::Unavailable(reason),
            _ => AgentError::Invalid(reason),
        })
    }

    /// As [`Self::success`], with `None` for 404.
    pub(crate) fn found(self) -> Result<Option<Self>, AgentError> {
        if self.status == 404 { Ok(None) } else { self.success().map(Some) }
    }

    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, AgentError> {
        serde_json::from_slice(&self.body)
            .map_err(|error| AgentError::Invalid(format!("the response is not an agent's: {error}; check -http-addr")))
    }
}

pub(crate) async fn knows_leader(agent: &impl Agent) -> bool {
    let response = agent.send(Request::new(Method::GET, "/v1/status/leader", "")).await;
    response.and_then(|response| response.success()?.json::<String>()).is_ok_and(|leader| !leader.is_empty())
}

/// Backoff for requests to the agent. An error is logged when it first appears.
pub(crate) struct Retry {
    task: String,
    backoff: Backoff,
    rng: Rng,
    error: Option<AgentError>,
}

impl Retry {
    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

    pub(crate) fn new(task: String) -> Self {
        Self { task, backoff: Self::BACKOFF, rng: Rng::new(clock::now().0), error: None }
    }

    /// Returns the delay before the next attempt.
    pub(crate) fn failed(&mut self, error: AgentError) -> Duration {
        if self.error.as_ref() != Some(&error) {
            let is_denial = matches!(error, AgentError::Denied { .. });
            let note = if is_denial { " (an agent that reaches no server denies valid tokens too)" } else { "" };
            tracing::warn!("{} fails and is retried: {error}{note}", self.task);
            self.error = Some(error);
        }
        self.backoff.delay(&mut self.rng)
    }

    pub(crate) fn succeeded(&mut self) {
        if self.error.take().is_some() {
            tracing::info!("{} works again", self.task);
        }
        self.backoff = Self::BACKOFF;
    }
}
