//! Requests to the agent's HTTP API.

use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_client::{ClientError, ProblemLog};
use lictor_runtime::os::clock;
use std::time::Duration;

pub(crate) const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// Backoff for requests to the agent. An error is logged when it first appears.
pub(crate) struct Retry {
    task: String,
    backoff: Backoff,
    problems: ProblemLog,
}

impl Retry {
    pub(crate) fn new(task: String) -> Self {
        Self { task, backoff: BACKOFF, problems: ProblemLog::default() }
    }

    /// Returns the delay before the next attempt.
    pub(crate) fn failed(&mut self, error: ClientError) -> Duration {
        let message = explain(&error);
        if self.problems.set(&message) {
            let note =
                if error.is_denied() { " (an agent that reaches no server denies valid tokens too)" } else { "" };
            tracing::warn!("{} fails and is retried: {message}{note}", self.task);
        }
        self.backoff.delay(&mut Rng::new(clock::now().0))
    }

    pub(crate) fn succeeded(&mut self) {
        self.backoff = BACKOFF;
        if self.problems.clear() {
            tracing::info!("{} works again", self.task);
        }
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
