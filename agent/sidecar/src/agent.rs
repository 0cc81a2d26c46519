//! Requests to the agent's HTTP API.

use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_base::rng::Rng;
use lictor_client::ClientError;
use lictor_runtime::os::clock;
use std::time::Duration;

/// Backoff for requests to the agent. An error is logged when it first appears.
pub(crate) struct Retry {
    task: String,
    pub(crate) cursor: Cursor,
    rng: Rng,
    error: Option<String>,
}

impl Retry {
    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

    pub(crate) fn new(task: String) -> Self {
        Self { task, cursor: Cursor::new(Self::BACKOFF), rng: Rng::new(clock::now().0), error: None }
    }

    /// Returns the delay before the next attempt.
    pub(crate) fn failed(&mut self, error: ClientError) -> Duration {
        let message = explain(&error);
        if self.error.as_ref() != Some(&message) {
            let note =
                if error.is_denied() { " (an agent that reaches no server denies valid tokens too)" } else { "" };
            tracing::warn!("{} fails and is retried: {message}{note}", self.task);
            self.error = Some(message);
        }
        self.cursor.fail(&mut self.rng);
        self.cursor.delay()
    }

    /// As [`Cursor::advance`].
    pub(crate) fn succeeded(&mut self, index: Option<u64>) -> bool {
        if self.error.take().is_some() {
            tracing::info!("{} works again", self.task);
        }
        self.cursor.advance(index)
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
