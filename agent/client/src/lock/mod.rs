//! A client for Consul's locks and semaphores. It keeps a session alive, and sends the requests of [`Slots`] to
//! acquire, watch and release a slot, which is the right to be one of the lock's holders.

mod slots;

pub use slots::{ConflictError, Slots, clean_prefix};

use crate::rows::ObjectId;
use crate::{Agent, ClientError, Request, Response, Watch, race};
use futures_util::FutureExt as _;
use lictor_base::backoff::Backoff;
use lictor_base::time::{Instant, format_duration};
use lictor_bodies::session::SessionRequest;
use serde::Deserialize;
use slots::LockState;
use std::cell::Cell;
use std::time::Duration;

/// The session's TTL. The session is renewed when half of the TTL has passed.
const TTL: Duration = Duration::from_secs(15);
/// Delay between a failure and the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The backoff of the lock's watches. It is zero, since `Lock::retry` already delays the retries of failed reads.
const NO_BACKOFF: Backoff = Backoff::new(Duration::ZERO, Duration::ZERO);
/// How long a blocking query on the lock waits for a change; well below the request timeout.
const WAIT: &str = "30s";
/// Replaces `WAIT` after a failed attempt at a free slot. Short, since the end of a lock delay wakes no blocking query.
const WAIT_REFUSED: &str = "1s";

/// Why a slot was not acquired, or was lost.
#[derive(Debug, thiserror::Error)]
pub enum LockError {
    #[error(transparent)]
    Request(#[from] ClientError),
    #[error(transparent)]
    Conflict(#[from] ConflictError),
    #[error("failed to make contender entry: {0} is locked by another session")]
    Contender(String),
    #[error("the session {0} has ended, as it was destroyed or its agent failed")]
    SessionEnded(String),
    #[error("for {}s no agent confirmed the session, so that it may have ended", TTL.as_secs())]
    SessionUnconfirmed,
    #[error("{0} says that somebody else may hold the lock")]
    Taken(String),
    #[error("no answer within {}s; the session ends by itself, and the lock with it", TTL.as_secs())]
    Slow,
}

impl LockError {
    pub fn message_with_missing_rule(&self) -> String {
        if let Self::Request(error) = self { error.message_with_missing_rule() } else { self.to_string() }
    }
}

/// The settings of a lock's session on the agent's node.
pub fn session(name: &str) -> SessionRequest {
    SessionRequest {
        name: name.to_owned(),
        ttl: format_duration(TTL),
        behavior: "release".to_owned(),
        ..SessionRequest::default()
    }
}

/// The settings of a session that survives the agent at which it was created. It has no lock delay, so writes must be fenced.
pub fn session_on_node(name: &str, node: &str) -> SessionRequest {
    let lock_delay = Duration::from_millis(1).into();
    SessionRequest { node: node.to_owned(), node_checks: Some(Vec::new()), lock_delay, ..session(name) }
}

/// A contender for a lock, with its session.
///
/// The session is renewed only while [`Lock::acquire`], [`Lock::lost`] or [`Lock::hold`] runs.
pub struct Lock<'a, A> {
    agent: &'a A,
    slots: Slots,
    /// How many consecutive failures of a request are retried.
    retries: u32,
    /// When the last successful renewal was sent. The session is certainly valid for its TTL from then.
    renewed_at: Cell<Instant>,
}

impl<'a, A: Agent> Lock<'a, A> {
    /// Creates the session with which this contender will acquire a slot.
    pub async fn open(
        agent: &'a A,
        slots: Slots,
        mut session: SessionRequest,
        retries: u32,
    ) -> Result<Self, ClientError> {
        // A semaphore has a key for each contender, which must be deleted with its session.
        if !slots.is_mutex() {
            "delete".clone_into(&mut session.behavior);
        }
        let renewed_at = Cell::new(agent.now());
        let mut response = agent.send(Request::put("/v1/session/create").json(&session)).await?;
        // As in Consul, only the text distinguishes this from other errors with the status 500.
        if response.body.ends_with(b"Missing node registration") {
            let remedy = ": a session needs this agent's node in the catalog; for another datacenter, use one of its agents with -http-addr";
            response.body = [&response.body, remedy.as_bytes()].concat().into();
        }
        let ObjectId { id } = response.success()?.json()?;
        Ok(Self { agent, slots: slots.with_session(id), retries, renewed_at })
    }

    /// Acquires a slot, and runs `work` with the sequencer (a fencing token). Cancels `work` if the slot is lost.
    pub async fn hold<T, E: From<LockError>>(
        &self,
        observe: impl Fn(&[u8]),
        work: impl AsyncFnOnce(Option<String>) -> Result<T, E>,
    ) -> Result<T, E> {
        let sequencer = self.acquire(&observe).await?;
        tracing::info!("acquired the lock");
        race(self.lost(observe).map(|error| Err(error.into())), work(sequencer)).await
    }

    /// Renews the session until that fails or takes too long, and returns the reason.
    async fn keep_alive(&self) -> LockError {
        loop {
            let remaining = (self.renewed_at.get() + TTL).since(self.agent.now());
            let expiry = self.agent.sleep(remaining).map(|()| Err(LockError::SessionUnconfirmed));
            // If the process was suspended, both futures are ready at once, and the expiry must win.
            match race(expiry, self.renew(remaining.saturating_sub(TTL / 2))).await {
                Ok(sent_at) => self.renewed_at.set(sent_at),
                Err(error) => return error,
            }
        }
    }

    async fn renew(&self, mut delay: Duration) -> Result<Instant, LockError> {
        let session = self.slots.session();
        loop {
            self.agent.sleep(delay).await;
            let sent_at = self.agent.now();
            match self.agent.send(Request::put("/v1/session/renew/").name(session)).await.and_then(Response::success) {
                Ok(_) => return Ok(sent_at),
                Err(error) if error.is_not_found() => return Err(LockError::SessionEnded(session.to_owned())),
                Err(error) if error.is_temporary() => delay = RETRY_DELAY,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits for a free slot and acquires it. Returns the sequencer (a fencing token), or `None` from a Consul agent,
    /// which has none. `observe` is called with the lock's value after each read.
    pub async fn acquire(&self, observe: impl Fn(&[u8])) -> Result<Option<String>, LockError> {
        race(self.keep_alive().map(Err), self.take_slot(observe)).await
    }

    async fn take_slot(&self, observe: impl Fn(&[u8])) -> Result<Option<String>, LockError> {
        if let Some(enter) = self.slots.enter()
            && !self.write(enter).await?
        {
            return Err(LockError::Contender(self.slots.own_key()));
        }
        let mut watch = Watch::new(self.agent, WAIT, NO_BACKOFF);
        loop {
            let state = self.read_state(&mut watch).await?;
            watch.wait = WAIT;
            observe(state.value());
            // An earlier request may have taken the slot although its response was lost.
            if self.slots.is_held(&state) {
                return self.sequencer().await;
            }
            if self.slots.is_free(&state) {
                if self.write(self.slots.take(&state)).await? {
                    return self.sequencer().await;
                }
                watch.wait = WAIT_REFUSED;
            }
        }
    }

    async fn sequencer(&self) -> Result<Option<String>, LockError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Held {
            sequencer: String,
            session: String,
        }
        let key = self.slots.own_key();
        let response = self.send(Request::get("/v1/lock/sequencer/").key(&key).query("consistent", "")).await;
        let Held { sequencer, session } = match response.and_then(Response::success) {
            // Either the slot is lost, or the agent does not have this route.
            Err(error) if error.is_not_found() => {
                let state = self.read_state(&mut Watch::new(self.agent, WAIT, NO_BACKOFF)).await?;
                return if self.slots.is_held(&state) { Ok(None) } else { Err(LockError::Taken(key)) };
            }
            response => response?.json()?,
        };
        if session == self.slots.session() { Ok(Some(sequencer)) } else { Err(LockError::Taken(key)) }
    }

    /// Replaces the lock's value. The lock must come from [`Slots::with_value`], and this session must hold it.
    pub async fn store(&self, value: Vec<u8>) -> Result<(), LockError> {
        if self.write(self.slots.store(value)).await? { Ok(()) } else { Err(LockError::Taken(self.slots.lock_key())) }
    }

    /// Waits until the slot is lost, and returns the reason. `observe` is called with the lock's value after each read.
    pub async fn lost(&self, observe: impl Fn(&[u8])) -> LockError {
        race(self.keep_alive(), self.watch_slot(observe)).await
    }

    async fn watch_slot(&self, observe: impl Fn(&[u8])) -> LockError {
        let mut watch = Watch::new(self.agent, WAIT, NO_BACKOFF);
        loop {
            match self.read_state(&mut watch).await {
                Ok(state) if self.slots.is_held(&state) => observe(state.value()),
                Ok(_) => return LockError::Taken(self.slots.lock_key()),
                Err(error) => return error,
            }
        }
    }

    /// Disables retries, so that a release does not wait. If the release fails, the session expires by itself.
    pub const fn stop_retrying(&mut self) {
        self.retries = 0;
    }

    /// Releases the slot if it is held, and destroys the session. Returns whether the lock's key was removed too,
    /// because it was unused.
    pub async fn release(self) -> Result<bool, LockError> {
        race(self.release_and_destroy(), self.agent.sleep(TTL).map(|()| Err(LockError::Slow))).await
    }

    async fn release_and_destroy(&self) -> Result<bool, LockError> {
        let left = self.leave().await;
        self.send(Request::put("/v1/session/destroy/").name(self.slots.session())).await?;
        left
    }

    async fn leave(&self) -> Result<bool, LockError> {
        loop {
            let state = self.read_state(&mut Watch::new(self.agent, WAIT, NO_BACKOFF)).await?;
            if self.slots.is_held(&state) {
                self.write(self.slots.leave(&state)).await?;
                continue;
            }
            return match self.slots.delete_if_unused(&state) {
                Some(sweep) => self.write(sweep).await,
                None => Ok(state.is_unused()),
            };
        }
    }

    async fn read_state(&self, watch: &mut Watch<&A>) -> Result<LockState, LockError> {
        let decode =
            |response: Response| if response.is_missing_key() { Ok(Vec::new()) } else { response.success()?.json() };
        let rows = self.retry(async || watch.next(self.slots.read_state(), decode).await).await?;
        Ok(self.slots.read(&rows)?)
    }

    /// Sends a write, and returns whether it was applied.
    async fn write(&self, request: Request) -> Result<bool, LockError> {
        Ok(self.send(request).await?.json()?)
    }

    async fn send(&self, request: Request) -> Result<Response, ClientError> {
        let accept = |response: Response| if response.is_missing_key() { Ok(response) } else { response.success() };
        self.retry(async || accept(self.agent.send(request.clone()).await?)).await
    }

    /// Retries a request after temporary failures. All of a lock's requests are safe to repeat.
    async fn retry<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
        let mut failures = 0;
        loop {
            match attempt().await {
                Err(error) if error.is_temporary() && failures < self.retries => failures += 1,
                result => return result,
            }
            self.agent.sleep(RETRY_DELAY).await;
        }
    }
}
