//! A contender for a lock: keeps a session alive, and sends the requests of [`Slots`] to acquire, watch and release a
//! slot. Starts no program and prints nothing.

use super::slots::{Conflict, Holding, Request, Row, Slots};
use crate::cli::client::{Client, ClientError, escape};
use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_mesh::Response;
use reqwest::Method;
use serde::Deserialize;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::{Sleep, sleep, timeout};

/// Lifetime of a session without a renewal. It is renewed after half of it.
const TTL: Duration = Duration::from_secs(15);
/// Delay between a failure and the next attempt.
const PAUSE: Duration = Duration::from_secs(1);
const START: Cursor = Cursor::new(Backoff::new(PAUSE, PAUSE));
/// How long one read waits for a change; well below the timeout of a request.
const WAIT: &str = "30s";
/// The wait after a free slot was refused. It is short, since the end of a lock delay wakes no blocking query.
const WAIT_REFUSED: &str = "1s";

/// Why a slot was not acquired, or was lost.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LockError {
    #[error(transparent)]
    Asking(#[from] ClientError),
    #[error(transparent)]
    Conflict(#[from] Conflict),
    #[error("failed to make contender entry: {0} is locked by another session")]
    Contender(String),
    #[error("the session {0} has ended, as it was destroyed or its agent failed")]
    SessionEnded(String),
    #[error("for {}s no agent confirmed the session, so that it may have ended", TTL.as_secs())]
    SessionUnsure,
    #[error("{0} says that somebody else may hold the lock")]
    Taken(String),
    #[error("no answer within {}s; the session ends by itself, and the lock with it", TTL.as_secs())]
    Slow,
}

/// The time until which a session is certainly valid: its TTL after the last successful renewal was sent.
pub(crate) struct Life(Pin<Box<Sleep>>);

impl Life {
    fn begin() -> Self {
        Self(Box::pin(sleep(TTL)))
    }
}

pub(crate) struct Holder<'a> {
    client: &'a Client,
    slots: Slots,
    /// Number of consecutive failures that are tolerated.
    pub(crate) retries: u32,
}

impl<'a> Holder<'a> {
    /// Creates a session with these fields, and a TTL.
    pub(crate) async fn start(
        client: &'a Client,
        slots: impl FnOnce(String) -> Slots,
        mut session: serde_json::Value,
        retries: u32,
    ) -> Result<(Self, Life), ClientError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "UPPERCASE")]
        struct Made {
            id: String,
        }
        session["TTL"] = format!("{}s", TTL.as_secs()).into();
        let life = Life::begin();
        let body = session.to_string().into_bytes();
        let mut answer = client.send(Method::PUT, "/v1/session/create", &[], body).await?;
        if answer.body.ends_with(b"Missing node registration") {
            let remedy = ": a session needs this agent's node in the catalog; for another datacenter, use one of its agents with -http-addr";
            answer.body = [&answer.body, remedy.as_bytes()].concat().into();
        }
        let answer = accepted(answer)?;
        let Made { id } = client.parse(&answer.body)?;
        Ok((Self { client, slots: slots(id), retries }, life))
    }

    /// Renews the session until that fails or takes too long, and returns the reason.
    pub(crate) async fn keep_alive(&self, mut life: Life) -> LockError {
        loop {
            tokio::select! {
                // After the machine was suspended both are ready at once, and the expiry takes precedence.
                biased;
                () = &mut life.0 => return LockError::SessionUnsure,
                renewed = self.renew() => match renewed {
                    Ok(longer) => life = longer,
                    Err(error) => return error,
                },
            }
        }
    }

    async fn renew(&self) -> Result<Life, LockError> {
        sleep(TTL / 2).await;
        let session = self.slots.session();
        loop {
            let life = Life::begin();
            let path = format!("/v1/session/renew/{session}");
            match self.client.send(Method::PUT, &path, &[], Vec::new()).await.and_then(accepted) {
                Ok(_) => return Ok(life),
                Err(error) if error.is_not_found() => return Err(LockError::SessionEnded(session.to_owned())),
                Err(error) if error.is_temporary() => sleep(PAUSE).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Waits for a slot and takes it. Returns the sequencer that proves it. `observe` is given the lock's value
    /// each time that it is read.
    pub(crate) async fn acquire(&self, observe: impl Fn(&[u8])) -> Result<String, LockError> {
        if let Some(enter) = self.slots.enter()
            && !self.done(&enter).await?
        {
            return Err(LockError::Contender(self.slots.own_key()));
        }
        let mut cursor = START;
        let mut wait = WAIT;
        loop {
            let holding = self.look(&mut cursor, wait).await?;
            wait = WAIT;
            observe(holding.value());
            // An earlier request may have taken the slot although its response was lost.
            if self.slots.is_held(&holding) {
                return self.sequencer().await;
            }
            if self.slots.is_free(&holding) {
                if self.done(&self.slots.take(&holding)).await? {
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
        let query = [("consistent", String::new())];
        let answer = self.ask(Method::GET, &format!("/v1/lock/sequencer/{}", escape(&key)), &query, &[]).await?;
        if answer.status == 200 {
            let held: Held = self.client.parse(&answer.body)?;
            if held.session == self.slots.session() {
                return Ok(held.sequencer);
            }
        }
        Err(LockError::Taken(key))
    }

    /// Replaces the value of a lock of [`Slots::with_value`] that this session holds.
    pub(crate) async fn store(&self, value: Vec<u8>) -> Result<(), LockError> {
        if self.done(&self.slots.store(value)).await? { Ok(()) } else { Err(LockError::Taken(self.slots.lock_key())) }
    }

    /// Watches the slot. Returns the reason why it is lost. `observe`: as for [`Holder::acquire`].
    pub(crate) async fn lost(&self, observe: impl Fn(&[u8])) -> LockError {
        let mut cursor = START;
        loop {
            match self.look(&mut cursor, WAIT).await {
                Ok(holding) if self.slots.is_held(&holding) => observe(holding.value()),
                Ok(_) => return LockError::Taken(self.slots.lock_key()),
                Err(error) => return error,
            }
        }
    }

    /// Releases the slot if it is held, and destroys the session. Returns whether the lock's key was removed too,
    /// because it was unused.
    pub(crate) async fn release(self) -> Result<bool, LockError> {
        timeout(TTL, self.give_back()).await.unwrap_or(Err(LockError::Slow))
    }

    async fn give_back(&self) -> Result<bool, LockError> {
        let left = self.leave().await;
        let path = format!("/v1/session/destroy/{}", self.slots.session());
        self.ask(Method::PUT, &path, &[], &[]).await?;
        left
    }

    async fn leave(&self) -> Result<bool, LockError> {
        loop {
            let holding = self.look(&mut START.clone(), WAIT).await?;
            if self.slots.is_held(&holding) {
                self.done(&self.slots.leave(&holding)).await?;
                continue;
            }
            return match self.slots.sweep(&holding) {
                Some(sweep) => self.done(&sweep).await,
                None => Ok(holding.is_unused()),
            };
        }
    }

    /// The holders. If the cursor has an index, waits until it differs or the wait is over.
    async fn look(&self, cursor: &mut Cursor, wait: &str) -> Result<Holding, LockError> {
        sleep(cursor.delay()).await;
        let Request { method, key, mut query, body } = self.slots.look();
        query.push(("consistent", String::new()));
        if let Some(index) = cursor.index() {
            query.extend([("index", index.to_string()), ("wait", wait.to_owned())]);
        }
        let answer = self.ask(method, &format!("/v1/kv/{}", escape(&key)), &query, &body).await?;
        let rows: Vec<Row> = if answer.status == 404 { Vec::new() } else { self.client.parse(&answer.body)? };
        cursor.advance(answer.index());
        Ok(self.slots.read(&rows)?)
    }

    /// Sends a write, and returns whether it was applied.
    async fn done(&self, request: &Request) -> Result<bool, LockError> {
        let path = format!("/v1/kv/{}", escape(&request.key));
        let answer = self.ask(request.method.clone(), &path, &request.query, &request.body).await?;
        Ok(self.client.parse(&answer.body)?)
    }

    /// Sends a request, and repeats it after temporary failures. All requests are safe to repeat.
    async fn ask(
        &self,
        method: Method,
        path: &str,
        query: &[(&str, String)],
        body: &[u8],
    ) -> Result<Response, ClientError> {
        let mut failures = 0;
        loop {
            let answer = self.client.send(method.clone(), path, query, body.to_vec()).await.and_then(accepted);
            match answer {
                Err(error) if error.is_temporary() && failures < self.retries => failures += 1,
                other => return other,
            }
            sleep(PAUSE).await;
        }
    }
}

/// Accepts 200, and a 404 that means that there is no such key.
fn accepted(answer: Response) -> Result<Response, ClientError> {
    match answer.status {
        200 => Ok(answer),
        404 if answer.body.is_empty() => Ok(answer),
        _ => Err(answer.into()),
    }
}
