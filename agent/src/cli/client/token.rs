//! Keeps a client's token equal to that in `-token-file`.

use super::{Client, read_token};
use lictor_base::time::Instant;
use lictor_client::{ClientError, Request, Response};
use lictor_config::LogLevel;
use lictor_runtime::console;
use lictor_runtime::os::clock::now;
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// How often the file is read between requests, or while it is unusable.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Token {
    secret: RefCell<String>,
    pub(super) version: Cell<u64>,
    pub(super) changed: Notify,
    changed_at: Cell<Option<Instant>>,
    /// When the file was last found unusable.
    failed_at: Cell<Option<Instant>>,
}

impl Token {
    pub(super) fn new(secret: &str) -> Self {
        Self { secret: secret.to_owned().into(), ..Self::default() }
    }

    pub(super) fn secret(&self) -> String {
        self.secret.borrow().clone()
    }

    /// Sets the token's secret, and returns whether it has changed.
    fn replace(&self, secret: &str) -> bool {
        let has_changed = self.secret.replace(secret.to_owned()) != secret;
        if has_changed {
            self.version.update(|version| version + 1);
            self.changed_at.set(Some(now()));
            self.changed.notify_waiters();
        }
        has_changed
    }

    pub(super) fn is_new(&self) -> bool {
        self.changed_at.get().is_some_and(|at| now().since(at) < 2 * INTERVAL)
    }
}

impl Client {
    /// Uses this token from now on, unless the options name one.
    pub(crate) fn set_default_token(&self, secret: &str) {
        if self.takes_default_token() {
            self.token.replace(secret);
        }
    }

    pub(crate) fn takes_default_token(&self) -> bool {
        self.options.lacks_token() && self.options.token_file.is_none()
    }

    /// Reloads the token file periodically, so that a new token is noticed during a long blocking query too.
    pub(super) async fn poll_token_file(&self) -> Infallible {
        while self.options.token_file.is_some() {
            sleep(INTERVAL).await;
            self.reload_token().await;
        }
        std::future::pending().await
    }

    pub(super) async fn reload_token(&self) {
        // Only a regular file is read again, since reading a pipe would block.
        let Some(path) = self.options.token_file.as_ref().filter(|path| path.is_file() || !path.exists()) else {
            return;
        };
        // After a failure, wait before the next attempt: a slow one would otherwise delay every heartbeat.
        if self.token.failed_at.get().is_some_and(|at| now().since(at) < INTERVAL) {
            return;
        }
        let result = self.load_token(path).await;
        let previous_failure = self.token.failed_at.replace(result.is_err().then(now));
        if let (None, Err(error)) = (previous_failure, result) {
            tracing::warn!("the last token stays in use: {error}");
            // `watch` and `lock` have no log, so the problem goes to standard error.
            if !tracing::enabled!(tracing::Level::ERROR) {
                console::write(LogLevel::Warn, &format!("Warning: the last token stays in use: {error}"));
            }
        }
    }

    /// Switches to the token in the file if the agent accepts it. An unknown token may be from a partly written file.
    async fn load_token(&self, path: &Path) -> Result<(), ClientError> {
        let secret = read_token("-token-file", path)?;
        if secret.is_empty() || secret == self.token.secret() {
            return Ok(());
        }
        // Boxed, so that it does not enlarge every request.
        let response = Box::pin(self.exchange(&secret, Request::get("/v1/acl/token/self")));
        // 401: there are no ACLs.
        let Ok(Ok(Response { status: 200 | 401, .. })) = timeout(INTERVAL, response).await else {
            let problem = format!("the agent does not confirm the token in {}", path.display());
            return Err(ClientError::Option { option: "-token-file", problem });
        };
        // A concurrent request may have loaded the same token already.
        if self.token.replace(&secret) {
            tracing::info!("the token file has a new token");
        }
        Ok(())
    }
}
