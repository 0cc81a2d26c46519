//! Serves any number of the clients' blocking queries with the connections that Consul allows.
//!
//! One client of each distinct query waits at Consul, or polls if no connection is left. After a change, the clients with
//! other tokens read for themselves.

use super::{Consul, TIMEOUT, WAIT};
use crate::bridge::state::SendError;
use crate::forward::Wait;
use crate::host::{Host, sleep, unless, with_timeout};
use lictor_api::acl::digest;
use lictor_api::call::{Call, Reply};
use lictor_base::sync::lock;
use std::time::Duration;

const POLL_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The poll interval grows by this much for each polled query, which limits the load on Consul.
const POLL_SPACING: Duration = Duration::from_millis(5);
/// How long a query may take to reach Consul and its response to return.
const TRANSIT_MAX: Duration = Duration::from_secs(2);

impl<H: Host> Consul<'_, H> {
    /// Serves a blocking query, sharing one request to Consul among equal ones. `call` has neither `index` nor `wait`.
    pub(crate) async fn watch(&self, call: &Call, wait: Wait) -> Result<Reply, SendError> {
        let token = digest(&call.token);
        let subscription = self.state.queries.subscribe(call, wait.index, token);
        let query = &subscription.query;

        // A token that Consul refuses must not learn when the data changes.
        if *lock(&query.accepted_token) != Some(token) {
            let reply = self.send(call, TIMEOUT).await?;
            if !is_unchanged(&reply, wait) {
                return Ok(reply);
            }
        }

        let turn = with_timeout(self.host, wait.until.since(self.host.now()), query.turn.lock()).await;
        if turn.is_some() && query.change.get().is_none() {
            let reply = self.await_change(call, wait).await?;
            if !is_result(&reply) {
                *lock(&query.accepted_token) = None;
            } else if reply.index() > Some(wait.index) {
                query.change.get_or_init(|| (token, reply.clone()));
            }
            return Ok(reply);
        }
        drop(turn);

        match query.change.get() {
            // A consistent read cannot share the response, which may have been sent before this request arrived.
            Some((other, reply)) if *other == token && !call.params.has("consistent") => Ok(reply.clone()),
            _ => self.send(call, TIMEOUT).await,
        }
    }

    /// Waits at Consul for a change, in short blocking queries, so that an abandoned one soon frees its connection.
    async fn await_change(&self, call: &Call, wait: Wait) -> Result<Reply, SendError> {
        let mut poll = None;
        loop {
            let started = self.host.now();
            let step = wait.until.since(started).min(WAIT);
            // Consul adds up to a sixteenth of the wait as jitter.
            let end = started + step + step / 16 + TRANSIT_MAX;
            let mut response = None;
            if let Some(address) = self.link.begin_wait(started, end) {
                poll = None;
                let mut call = call.clone();
                call.params.push("index", wait.index.to_string());
                call.params.push("wait", format!("{}ms", step.as_millis() + 1));
                let result = with_timeout(self.host, end.since(started) + TIMEOUT, self.attempt(&address, &call)).await;
                if matches!(result, Some(Ok(_) | Err(SendError::NotSent(_)))) {
                    self.link.end_wait(&address, end);
                }
                response = result.and_then(Result::ok).filter(|reply| reply.status != 429);
            } else if poll.is_none() {
                poll = Some(self.state.queries.poll());
            }
            let reply = match response {
                Some(reply) => reply,
                None => self.send(call, TIMEOUT).await?,
            };
            let now = self.host.now();
            if !is_unchanged(&reply, wait) || now >= wait.until {
                return Ok(reply);
            }
            if now < started + step {
                let delay = self.poll_interval(call).min(wait.until.since(now));
                unless(self.await_probe(|| self.outage(call).is_some()), sleep(self.host, delay)).await;
            }
        }
    }

    /// The delay between two polls of a query. Consistent queries get the shortest: the holder of a lock watches its
    /// key with one, and must notice its loss within the lock-delay.
    fn poll_interval(&self, call: &Call) -> Duration {
        let others = if call.params.has("consistent") { 0 } else { self.state.queries.polled() };
        POLL_SPACING.saturating_mul(others.try_into().unwrap_or(u32::MAX)).max(POLL_INTERVAL_MIN)
    }
}

const fn is_result(reply: &Reply) -> bool {
    matches!(reply.status, 200 | 404)
}

fn is_unchanged(reply: &Reply, wait: Wait) -> bool {
    is_result(reply) && reply.index().is_some_and(|index| index <= wait.index)
}
