//! Requests to the agent's HTTP API.

use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_client::{Agent, ClientError, ProblemLog, Request, Response};
use lictor_runtime::os::clock;
use std::time::Duration;

pub(crate) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// An `Agent` that adds `?caller=` to the mesh's health queries, so that the agent records which service depends on the
/// instances. Upstreams outside the mesh add it themselves.
pub(crate) struct MeshLookups<'a, A> {
    pub(crate) agent: &'a A,
    pub(crate) caller: Option<&'a str>,
}

impl<A: Agent> Agent for MeshLookups<'_, A> {
    fn send(&self, request: Request) -> impl Future<Output = Result<Response, ClientError>> {
        let is_lookup =
            request.path.starts_with("/v1/health/") && request.query.iter().all(|(name, _)| *name != "caller");
        let caller = if is_lookup { self.caller } else { None };
        self.agent.send(request.queries(caller.map(|name| ("caller", name.to_owned()))))
    }

    fn now(&self) -> Instant {
        self.agent.now()
    }

    fn sleep(&self, span: Duration) -> impl Future<Output = ()> {
        self.agent.sleep(span)
    }

    fn token_version(&self) -> u64 {
        self.agent.token_version()
    }
}

/// Logs the error of a repeated request when it first appears, and when it ends.
pub(crate) struct FailureLog {
    task: String,
    problems: ProblemLog,
}

impl FailureLog {
    pub(crate) fn new(task: String) -> Self {
        Self { task, problems: ProblemLog::default() }
    }

    pub(crate) fn failed(&mut self, error: &ClientError) {
        let message = explain(error);
        if self.problems.set(&message) {
            let note =
                if error.is_denied() { " (an agent that reaches no server denies valid tokens too)" } else { "" };
            tracing::warn!("{} fails and is retried: {message}{note}", self.task);
        }
    }

    pub(crate) fn succeeded(&mut self) {
        if self.problems.clear() {
            tracing::info!("{} works again", self.task);
        }
    }
}

/// A [`FailureLog`] with a backoff.
pub(crate) struct Retry {
    log: FailureLog,
    backoff: Backoff,
}

impl Retry {
    pub(crate) fn new(task: String) -> Self {
        Self { log: FailureLog::new(task), backoff: BACKOFF }
    }

    /// Logs a failure, and returns the delay before the next attempt.
    pub(crate) fn failed(&mut self, error: ClientError) -> Duration {
        self.log.failed(&error);
        self.backoff.delay(&mut Rng::new(clock::now().0))
    }

    pub(crate) fn succeeded(&mut self) {
        self.log.succeeded();
        self.backoff = BACKOFF;
    }
}

/// The cause of a failed request, and its remedy.
pub(crate) fn explain(error: &ClientError) -> String {
    let reason = error.reason();
    match error.missing_rule() {
        Some(rule) => format!("{reason}; use a token with the rule {rule}"),
        None if error.is_denied() => format!("{reason}; check -token, -token-file or CONSUL_HTTP_TOKEN"),
        None if matches!(error, ClientError::Decode { .. }) => format!("{reason}; check -http-addr"),
        None => reason,
    }
}
