//! Requests to the agent's HTTP API.

use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_base::rng::Rng;
use lictor_client::AgentError;
use lictor_runtime::os::clock;
use std::time::Duration;

/// Backoff for requests to the agent. An error is logged when it first appears.
pub(crate) struct Retry {
    task: String,
    pub(crate) cursor: Cursor,
    rng: Rng,
    error: Option<AgentError>,
}

impl Retry {
    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

    pub(crate) fn new(task: String) -> Self {
        Self { task, cursor: Cursor::new(Self::BACKOFF), rng: Rng::new(clock::now().0), error: None }
    }

    /// Returns the delay before the next attempt.
    pub(crate) fn failed(&mut self, error: AgentError) -> Duration {
        if self.error.as_ref() != Some(&error) {
            let is_denial = matches!(error, AgentError::Denied { .. });
            let note = if is_denial { " (an agent that reaches no server denies valid tokens too)" } else { "" };
            tracing::warn!("{} fails and is retried: {error}{note}", self.task);
            self.error = Some(error);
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
