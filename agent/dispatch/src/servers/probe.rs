//! Probes tell a silent server from a slow one: before a write, and while a caller waits.

use super::state::{Choice, Observation, Problem, Urgency};
use super::{Link, SERVER_HOLD, table, timing};
use crate::host::{Host, sleep, unless};
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError};
use lictor_base::time::Instant;
use std::time::Duration;

/// How long a caller waits before its server is probed. The interval doubles while the server responds.
const DELAY: Duration = Duration::from_millis(250);
const DELAY_MAX: Duration = Duration::from_secs(2);
/// The timeout of a probe when no better server is left. It equals that of the connection's own pings.
const LAST_TIMEOUT: Duration = Duration::from_secs(3);
/// A write needs no probe if its server was in contact with this agent and with the leader this recently.
const CONFIRMATION_TTL: Duration = Duration::from_millis(400);

/// Whether to probe this server before a write, which could be lost there. A new connection's handshake suffices.
pub(super) fn is_needed_for_write<H: Host>(host: &H, choice: Choice) -> bool {
    if !choice.is_open || choice.problem() == Some(Problem::NotServing) {
        return false;
    }
    let now = host.now();
    // A follower hears from its leader all the time.
    if host.facts().config.server && host.view().age(now) < CONFIRMATION_TTL {
        return false;
    }
    let table = table(host);
    let since = now - CONFIRMATION_TTL;
    let reaches_leader =
        table.leader() == Some(choice.key.server) || table.is_confirmed_since(choice.key.server, since);
    !reaches_leader || !table.has_arrival_since(choice.key, since)
}

/// Probes whether a server responds and, unless it `is_last` to be tried, is in contact with the leader.
pub(super) async fn is_fit_for_write<H: Host>(link: Link<'_, H>, is_last: bool) -> bool {
    let mut timeout = if is_last { LAST_TIMEOUT } else { table(link.host).silence_max() };
    if link.urgency == Urgency::Background {
        timeout += timing(link.host).timeout_extension();
    }
    match probe(&link, timeout).await {
        ProbeResult::Silence => false,
        ProbeResult::Age(age) if age >= CONFIRMATION_TTL && !is_last => {
            link.record(Observation::Problem(Problem::NotServing));
            false
        }
        ProbeResult::Age(_) | ProbeResult::Queued | ProbeResult::Unknown => true,
    }
}

/// Completes if a server stops responding, or waits for a leader that has stopped responding.
pub(super) async fn silence<H: Host>(host: &H, choice: Choice) {
    let server = choice.key.server;
    let sent = host.now();
    let mut delay = DELAY;
    let mut waited = Duration::ZERO;
    loop {
        sleep(host, delay).await;
        waited += delay;
        delay = DELAY_MAX.min(delay * 2);

        // A server that knows that it has no leader would have returned the request by now.
        let needs_leader = waited > SERVER_HOLD && !table(host).is_confirmed_since(server, host.now() - SERVER_HOLD);
        if !needs_leader && is_receiving(host, choice.key, sent, host.now() - DELAY) {
            continue;
        }

        let timeout = table(host).silence_max();
        // Boxed, since most requests need no probe.
        match Box::pin(probe(&Link::new(host, choice, Urgency::Caller), timeout)).await {
            ProbeResult::Unknown => break,
            ProbeResult::Silence if !is_receiving(host, choice.key, sent, host.now() - timeout) => return,
            ProbeResult::Age(age) if needs_leader && age > SERVER_HOLD => {
                return table(host).record(server, Observation::Problem(Problem::NotServing), host.now());
            }
            ProbeResult::Age(_) | ProbeResult::Queued | ProbeResult::Silence => {}
        }
    }
    std::future::pending().await
}

/// Whether bytes have arrived `since` that may belong to the response to a request that was `sent` on this connection.
fn is_receiving<H: Host>(host: &H, key: ConnectionKey, sent: Instant, since: Instant) -> bool {
    let table = table(host);
    let may_have_moved = table.has_move_since(key.server, sent);
    let bulk = ConnectionKey { kind: ConnectionKind::Bulk, ..key };
    table.has_arrival_since(key, since) || (may_have_moved && table.has_arrival_since(bulk, since))
}

enum ProbeResult {
    /// The time since the server was in contact with a leader.
    Age(Duration),
    /// The probe has timed out, but other bytes have arrived, so its response may be queued behind them.
    Queued,
    Silence,
    /// The server refuses the probe, or its release lacks it.
    Unknown,
}

async fn probe<H: Host>(link: &Link<'_, H>, timeout: Duration) -> ProbeResult {
    let Link { host, choice: Choice { key, .. }, .. } = *link;
    let sent = host.now();
    // Unlike the request's own timeout, this one covers a handshake.
    let timer = async {
        if host.facts().config.server {
            // A new leader ends the wait for the old one.
            host.pause(timeout, host.leadership()).await;
        } else {
            sleep(host, timeout).await;
        }
    };
    match unless(timer, link.registration(timeout * 2)).await {
        Some(Ok(registration)) => ProbeResult::Age(registration.stamp.age),
        Some(Err(RpcError::NotSent | RpcError::Lost)) => ProbeResult::Silence,
        Some(Err(_)) => ProbeResult::Unknown,
        None if table(host).has_arrival_since(key, sent) => ProbeResult::Queued,
        None => {
            let is_open = host.connections().contains(&key);
            link.record(if is_open { Observation::Problem(Problem::Silent) } else { Observation::DialFailure });
            ProbeResult::Silence
        }
    }
}
