//! Tries one recursor after the other, and remembers which of them are silent.
//!
//! A silent recursor keeps its place in the order, since it may know names that the others do not. It gets only a short
//! head start, and its first response ends that.

use super::exchange;
use crate::message::Transport;
use crate::server::rng;
use crate::settings::Recursors;
use hickory_proto::op::{Message, ResponseCode};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// How long the next recursor waits for one that is known to be silent.
const HEAD_START: Duration = Duration::from_millis(50);
/// Maximum number of unanswered queries to one silent recursor. Beyond it, the recursor is skipped.
const PROBES_MAX: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Failover(Mutex<HashMap<(SocketAddr, Transport), Arc<Health>>>);

#[derive(Debug)]
struct Health {
    responses: AtomicU64,
    is_silent: AtomicBool,
    probes: Arc<Semaphore>,
}

impl Default for Health {
    fn default() -> Self {
        Self { responses: 0.into(), is_silent: false.into(), probes: Arc::new(Semaphore::new(PROBES_MAX)) }
    }
}

/// Updates a recursor's health when a query ends or is cancelled. It is silent only if it has responded to nothing in
/// the meantime, since one zone may be silent while others work.
struct Attempt {
    health: Arc<Health>,
    responses_before: u64,
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.health.is_silent.store(self.health.responses.load(Relaxed) == self.responses_before, Relaxed);
    }
}

impl Failover {
    /// The first response that says that the name exists, or that it does not.
    pub(super) async fn query(
        &self,
        request: &Message,
        transport: Transport,
        recursors: &Recursors,
    ) -> Option<Message> {
        let mut servers = recursors.servers.clone();
        if recursors.random {
            rng().shuffle(&mut servers);
        }
        let (mut probes, mut skipped) = (Vec::new(), Vec::new());
        for (position, &server) in servers.iter().enumerate() {
            let health = self.health(server, transport, recursors);
            let query = attempt(Arc::clone(&health), server, request.clone(), transport, recursors.timeout);
            let response = if position + 1 == servers.len() || !health.is_silent.load(Relaxed) {
                query.await
            } else if let Ok(permit) = Arc::clone(&health.probes).try_acquire_owned() {
                // A task, so that a late response still shows that the recursor is back.
                let mut probe = tokio::spawn(async move {
                    let _permit = permit;
                    query.await
                });
                let early = timeout(HEAD_START, &mut probe).await;
                probes.extend(early.is_err().then_some(probe));
                early.ok().and_then(Result::ok).flatten()
            } else {
                skipped.push(query);
                None
            };
            if response.is_some() {
                return response;
            }
        }
        for probe in probes {
            if let Ok(Some(response)) = probe.await {
                return Some(response);
            }
        }
        for query in skipped {
            if let Some(response) = query.await {
                return Some(response);
            }
        }
        None
    }

    fn health(&self, server: SocketAddr, transport: Transport, recursors: &Recursors) -> Arc<Health> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|(server, _), _| recursors.servers.contains(server));
        Arc::clone(known.entry((server, transport)).or_default())
    }
}

async fn attempt(
    health: Arc<Health>,
    server: SocketAddr,
    request: Message,
    transport: Transport,
    limit: Duration,
) -> Option<Message> {
    let attempt = Attempt { responses_before: health.responses.load(Relaxed), health };
    let response = exchange::query(server, &request, transport, limit).await;
    let code = response.as_ref().map(|response| response.metadata.response_code);
    attempt.health.responses.fetch_add(code.is_some().into(), Relaxed);
    if matches!(code, Some(ResponseCode::NoError | ResponseCode::NXDomain)) {
        return response;
    }
    tracing::debug!(%server, ?code, "a recursor does not help");
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::{NameServer, question, reply};

    #[tokio::test]
    async fn a_silent_recursor_is_not_waited_for_again() {
        let silent = NameServer::start(|_, _| None);
        let working = NameServer::start(|_, question| Some(reply(question, ResponseCode::NXDomain, Vec::new())));
        let (failover, request) = (Failover::default(), question("example.com. A"));
        let query = async |limit| {
            let recursors = Recursors { servers: vec![silent.address, working.address], random: false, timeout: limit };
            failover.query(&request, Transport::Udp, &recursors).await
        };
        query(Duration::from_millis(50)).await;
        for _ in 0..2 * PROBES_MAX {
            let response = timeout(Duration::from_secs(60), query(Duration::from_secs(3600))).await;
            assert!(response.expect("the second recursor is queried").is_some());
        }
        silent.stop();
        working.stop();
    }
}
