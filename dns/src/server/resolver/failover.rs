//! Tries one recursor after the other, and remembers which of them are silent.
//!
//! A silent recursor keeps its place in the order, since it may know names that the others do not. It gets only a short
//! head start, and its first response ends that. It may also just be slow, so a response that overtakes it is provisional.

use super::exchange;
use crate::lock;
use crate::message::Transport;
use crate::server::rng;
use crate::settings::Recursors;
use hickory_proto::op::{Message, ResponseCode};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// How long the next recursor waits for one that is known to be silent.
const HEAD_START: Duration = Duration::from_millis(50);
/// Additional time to wait for an unresponsive recursor, if the next recursor's response has no records.
const NEGATIVE_GRACE: Duration = Duration::from_millis(450);
/// Maximum TTL, in seconds, of a response from a later recursor while a preferred one has not responded.
const PROVISIONAL_TTL: u32 = 5;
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
    /// The first NOERROR or NXDOMAIN response.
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

        let mut probes = Vec::new();
        let mut skipped = Vec::new();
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
                if early.is_err() {
                    probes.push(probe);
                }
                early.ok().and_then(Result::ok).flatten()
            } else {
                skipped.push(query);
                None
            };

            match response {
                Some(response) if probes.is_empty() && skipped.is_empty() => return Some(response),
                Some(response) => return Some(provisional(response, probes.first_mut()).await),
                None => {}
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
        let mut known = lock(&self.0);
        known.retain(|(server, _), _| recursors.servers.contains(server));
        Arc::clone(known.entry((server, transport)).or_default())
    }
}

/// Chooses the response while a preferred recursor has not responded. If `response` is negative, that recursor gets
/// more time. Otherwise, or after that time, `response` is used with a short TTL.
async fn provisional(mut response: Message, probe: Option<&mut JoinHandle<Option<Message>>>) -> Message {
    if response.answers.is_empty()
        && let Some(probe) = probe
        && let Ok(Ok(Some(preferred))) = timeout(NEGATIVE_GRACE, probe).await
    {
        return preferred;
    }
    for record in super::records(&mut response) {
        record.ttl = record.ttl.min(PROVISIONAL_TTL);
    }
    response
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
    use hickory_proto::rr::RData;

    #[tokio::test]
    async fn a_response_that_overtakes_a_slow_recursor_is_provisional() {
        let query = question("db.corp. A");
        let record = |ttl| (ttl, RData::A(std::net::Ipv4Addr::LOCALHOST.into()));
        let preferred = reply(&query, ResponseCode::NoError, vec![record(900)]);
        let mut probe = tokio::spawn(std::future::ready(Some(preferred)));
        let response = provisional(reply(&query, ResponseCode::NXDomain, Vec::new()), Some(&mut probe)).await;
        assert_eq!(response.answers[0].ttl, 900, "the earlier recursor knows the name");
        let response = provisional(reply(&query, ResponseCode::NoError, vec![record(900)]), None).await;
        assert_eq!(response.answers[0].ttl, PROVISIONAL_TTL);
    }

    #[tokio::test]
    async fn a_silent_recursor_is_not_waited_for_again() {
        let silent = NameServer::start(|_, _| None);
        let working = NameServer::start(|_, question| Some(reply(question, ResponseCode::NXDomain, Vec::new())));
        let failover = Failover::default();
        let request = question("example.com. A");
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
