//! Requests to an agent's HTTP API.

use bytes::Bytes;
use http::{HeaderMap, Method};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use std::time::Duration;

/// On responses of `connect/intentions/match`: `allow` or `deny`, for what no intention matches.
pub const DEFAULT_POLICY_HEADER: &str = "x-lictor-default-intention-policy";

const ERROR_TEXT_MAX: usize = 1024;
/// What is escaped in a segment of a path.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The HTTP API, with the client's token.
pub trait Agent {
    /// Any status is a response; the error says why there is none. A request must be given at least 60 s, and may be
    /// cancelled by dropping it.
    fn send(&self, request: Request) -> impl Future<Output = Result<Response, AgentError>>;

    fn sleep(&self, span: Duration) -> impl Future<Output = ()>;

    /// Rises whenever requests get another token.
    fn token_version(&self) -> u64 {
        0
    }
}

impl<A: Agent> Agent for &A {
    fn token_version(&self) -> u64 {
        A::token_version(self)
    }

    fn send(&self, request: Request) -> impl Future<Output = Result<Response, AgentError>> {
        A::send(self, request)
    }

    fn sleep(&self, span: Duration) -> impl Future<Output = ()> {
        A::sleep(self, span)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentError {
    /// The same request may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The token is unknown or lacks a permission. An agent that reaches no server may report this for a valid token.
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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub method: Method,
    /// Escaped.
    pub path: String,
    pub query: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
}

impl Request {
    /// `name` is escaped, and appended to `path`.
    pub fn new(method: Method, path: &str, name: &str) -> Self {
        Self { method, path: format!("{path}{}", escape(name)), query: Vec::new(), body: Vec::new() }
    }

    pub fn query(mut self, key: &'static str, value: impl ToString) -> Self {
        self.query.push((key, value.to_string()));
        self
    }

    pub fn json(self, body: &serde_json::Value) -> Self {
        Self { body: body.to_string().into_bytes(), ..self }
    }
}

/// It has no `Debug`, as it may contain a private key.
pub struct Response {
    pub status: u16,
    pub body: Bytes,
    headers: HeaderMap,
}

impl Response {
    pub fn new(status: u16, headers: HeaderMap, body: impl Into<Bytes>) -> Self {
        Self { status, body: body.into(), headers }
    }

    /// An invalid header is left out.
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.extend(name.parse::<http::HeaderName>().ok().zip(value.parse().ok()));
        self
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub fn index(&self) -> Option<u64> {
        self.header("x-consul-index")?.parse().ok()
    }

    /// Whether ACLs hid some rows.
    pub fn is_filtered(&self) -> bool {
        self.header("x-consul-results-filtered-by-acls") == Some("true")
    }

    /// The rule that the token lacks.
    pub fn missing_rule(&self) -> Option<String> {
        self.header("x-lictor-missing-rule").map(str::to_owned)
    }

    /// The status and the start of the body, for an error message.
    pub fn reason(&self) -> String {
        let text = String::from_utf8_lossy(&self.body[..self.body.len().min(ERROR_TEXT_MAX)]);
        format!("the agent responded {} ({})", self.status, text.trim())
    }

    /// The response, if its status is 200.
    pub fn success(self) -> Result<Self, AgentError> {
        match self.status {
            200 => Ok(self),
            403 => Err(AgentError::Denied { reason: self.reason(), missing_rule: self.missing_rule() }),
            408 | 429 | 500.. => Err(AgentError::Unavailable(self.reason())),
            _ => Err(AgentError::Invalid(self.reason())),
        }
    }

    /// As [`Self::success`], with `None` for 404.
    pub fn found(self) -> Result<Option<Self>, AgentError> {
        if self.status == 404 { Ok(None) } else { self.success().map(Some) }
    }

    pub fn json<T: DeserializeOwned>(&self) -> Result<T, AgentError> {
        serde_json::from_slice(&self.body)
            .map_err(|error| AgentError::Invalid(format!("the response is not an agent's: {error}; check -http-addr")))
    }
}

/// A name as it stands in a path or a SPIFFE ID.
pub fn escape(name: &str) -> impl std::fmt::Display {
    utf8_percent_encode(name, SEGMENT)
}

pub async fn knows_leader(agent: &impl Agent) -> bool {
    let response = agent.send(Request::new(Method::GET, "/v1/status/leader", "")).await;
    response.and_then(|response| response.success()?.json::<String>()).is_ok_and(|leader| !leader.is_empty())
}
