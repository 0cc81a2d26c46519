//! A contender for a lock: keeps a session alive, and sends the requests of [`Slots`] to acquire, watch and release a
//! slot. Starts no program and prints nothing.

use super::slots::{ConflictError, LockState, Row, Slots};
use crate::cli::client::{Client, ClientError};
use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_client::{Agent as _, Request, Response};
use serde::Deserialize;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::{Sleep, sleep, timeout};

/// Lifetime of a session without a renewal. It is renewed after half of it.
const TTL: Duration = Duration::from_secs(15);
/// Delay between a failure and the next attempt.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const START: Cursor = Cursor::new(Backoff::new(RETRY_DELAY, RETRY_DELAY));
/// How long one read waits for a change; well below the timeout of a request.
const WAIT: &str = "30s";
/// The wait after a free slot was refused. It is short, since the end of a lock delay wakes no blocking query.
const WAIT_REFUSED: &str = "1s";

/// Why a slot was not acquired, or was lost.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LockError {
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

/// The time until which a session is certainly valid: its TTL after the last successful renewal was sent.
pub(crate) struct SessionLease(Pin<Box<Sleep>>);

impl SessionLease {
    fn begin() -> Self {
        Self(Box::pin(sleep(TTL)))
    }
}

pub(crate) struct LockHolder<'a> {
    client: &'a Client,
    slots: Slots,
    /// Number of consecutive failures that are tolerated.
    pub(crate) retries: u32,
}

impl<'a> LockHolder<'a> {
    /// Creates a session with these fields, and a TTL.
    pub(crate) async fn start(
        client: &'a Client,
        slots: impl FnOnce(String) -> Slots,
        mut session: serde_json::Value,
        retries: u32,
    ) -> Result<(Self, SessionLease), ClientError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "UPPERCASE")]
        struct Created {
            id: String,
        }
        session["TTL"] = format!("{}s", TTL.as_secs()).into();
        let lease = SessionLease::begin();
        let mut response = client.send(Request::put("/v1/session/create").json(&session)).await?;
        if response.body.ends_with(b"Missing node registration") {
            let remedy = ": a session needs this agent's node in the catalog; for another datacenter, use one of its agents with -http-addr";
            response.body = [&response.body, remedy.as_bytes()].concat().into();
        }
        let response = accepted(response)?;
        let Created { id } = response.json()?;
        Ok((Self { client, slots: slots(id), retries }, lease))
    }

    /// Renews the session until that fails or takes too long, and returns the reason.
    pub(crate) async fn keep_alive(&self, mut lease: SessionLease) -> LockError {
        loop {
            tokio::select! {
                // After the machine was suspended both are ready at once, and the expiry takes precedence.
                biased;
                () = &mut lease.0 => return LockError::SessionUnconfirmed,
                renewed = self.renew() => match renewed {
                    Ok(longer) => lease = longer,
                    Err(error) => return error,
                },
            }
        }
    }

    async fn renew(&self) -> Result<SessionLease, LockError> {
        sleep(TTL / 2).await;
        let session = self.slots.session();
        loop {
            let lease = SessionLease::begin();
            match self.client.send(Request::put("/v1/session/renew/").name(session)).await.and_then(accepted) {
                Ok(_) => return Ok(lease),
                Err(error) if error.is_not_found() => return Err(LockError::SessionEnded(session.to_owned())),
                Err(error) if error.is_temporary() => sleep(RETRY_DELAY).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits for a slot and takes it. Returns the sequencer that proves it. `observe` is given the lock's value
    /// each time that it is read.
    pub(crate) async fn acquire(&self, observe: impl Fn(&[u8])) -> Result<String, LockError> {
        if let Some(enter) = self.slots.enter()
            && !self.write(enter).await?
        {
            return Err(LockError::Contender(self.slots.own_key()));
        }
        let mut cursor = START;
        let mut wait = WAIT;
        loop {
            let state = self.read_state(&mut cursor, wait).await?;
            wait = WAIT;
            observe(state.value());
            // An earlier request may have taken the slot although its response was lost.
            if self.slots.is_held(&state) {
                return self.sequencer().await;
            }
            if self.slots.is_free(&state) {
                if self.write(self.slots.take(&state)).await? {
                    return self.sequencer().await;
                }
                wait = WAIT_REFUSED;
            }
        }
    }

    async fn sequencer(&self) -> Result<String, LockError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Held {
            sequencer: String,
            session: String,
        }
        let key = self.slots.own_key();
        let response = self.send(Request::get("/v1/lock/sequencer/").key(&key).query("consistent", "")).await?;
        if response.status == 200 {
            let held: Held = response.json()?;
            if held.session == self.slots.session() {
                return Ok(held.sequencer);
            }
        }
        Err(LockError::Taken(key))
    }

    /// Replaces the value of a lock of [`Slots::with_value`] that this session holds.
    pub(crate) async fn store(&self, value: Vec<u8>) -> Result<(), LockError> {
        if self.write(self.slots.store(value)).await? { Ok(()) } else { Err(LockError::Taken(self.slots.lock_key())) }
    }

    /// Watches the slot. Returns the reason why it is lost. `observe`: as for [`LockHolder::acquire`].
    pub(crate) async fn lost(&self, observe: impl Fn(&[u8])) -> LockError {
        let mut cursor = START;
        loop {
            match self.read_state(&mut cursor, WAIT).await {
                Ok(state) if self.slots.is_held(&state) => observe(state.value()),
                Ok(_) => return LockError::Taken(self.slots.lock_key()),
                Err(error) => return error,
            }
        }
    }

    /// Releases the slot if it is held, and destroys the session. Returns whether the lock's key was removed too,
    /// because it was unused.
    pub(crate) async fn release(self) -> Result<bool, LockError> {
        timeout(TTL, self.release_and_destroy()).await.unwrap_or(Err(LockError::Slow))
    }

    async fn release_and_destroy(&self) -> Result<bool, LockError> {
        let left = self.leave().await;
        self.send(Request::put("/v1/session/destroy/").name(self.slots.session())).await?;
        left
    }

    async fn leave(&self) -> Result<bool, LockError> {
        loop {
            let state = self.read_state(&mut START.clone(), WAIT).await?;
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

    /// The holders. If the cursor has an index, waits until it differs or the wait is over.
    async fn read_state(&self, cursor: &mut Cursor, wait: &str) -> Result<LockState, LockError> {
        sleep(cursor.delay()).await;
        let mut request = self.slots.read_state();
        if let Some(index) = cursor.index() {
            request = request.query("index", index).query("wait", wait);
        }
        let response = self.send(request).await?;
        let rows: Vec<Row> = if response.status == 404 { Vec::new() } else { response.json()? };
        cursor.advance(response.index());
        Ok(self.slots.read(&rows)?)
    }

    /// Sends a write, and returns whether it was applied.
    async fn write(&self, request: Request) -> Result<bool, LockError> {
        Ok(self.send(request).await?.json()?)
    }

    /// Sends a request, and repeats it after temporary failures. All requests are safe to repeat.
    async fn send(&self, request: Request) -> Result<Response, ClientError> {
        let mut failures = 0;
        loop {
            let response = self.client.send(request.clone()).await.and_then(accepted);
            match response {
                Err(error) if error.is_temporary() && failures < self.retries => failures += 1,
                other => return other,
            }
            sleep(RETRY_DELAY).await;
        }
    }
}

/// Accepts 200, and a 404 that means that there is no such key.
fn accepted(response: Response) -> Result<Response, ClientError> {
    if response.is_missing_key() { Ok(response) } else { response.success() }
}
