//! The loop that tries the servers.

use super::request::Request;
use super::state::{Choice, Observation, Operation, Policy, Prefer, Problem, Traffic, Urgency};
use super::{Link, connections, table};
use crate::host::{Host, sleep, unless};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use lictor_api::rpc::transport::RpcError;
use lictor_base::time::Instant;
use lictor_core::unserved::Unserved;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long a caller waits before its server is probed. The interval doubles while the server responds.
const PROBE_DELAY: Duration = Duration::from_millis(250);
const PROBE_DELAY_MAX: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
/// The timeout when no better server is left. A handshake may take as long.
const LAST_PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
/// A write needs no probe if its server was in contact with this agent and with the leader this recently.
const CONFIRMATION_TTL: Duration = Duration::from_millis(400);
/// How long the first server holds a request that it cannot serve. It outlasts most elections, and slows the agents of
/// earlier releases too. It is not longer, since this server may be the only one without a leader.
pub(crate) const SERVER_HOLD: Duration = Duration::from_millis(1500);

/// A caller's judgement of a response.
pub enum Verdict<T> {
    Accept(T),
    /// The server's state is too old. The next server is tried, and later requests try this one last.
    Outdated,
    /// The next server is tried.
    Next,
}

/// Sends a request to one server after the other, until `judge` accepts a response. The judge may keep the others as
/// fallbacks. Dropping the future withdraws the request.
///
/// # Errors
/// The most telling one of all attempts. For an [`Operation::Write`], only [`RpcError::Lost`] may have had an effect.
pub async fn send<'a, H: Host, R, T, F: Future<Output = Result<R, RpcError>>>(
    host: &'a H,
    policy: Policy<'_>,
    request: impl Fn(Link<'a, H>) -> F,
    mut judge: impl FnMut(R) -> Verdict<T>,
) -> Result<T, RpcError> {
    let mut round = Round::new(host, policy);
    // The attempts at silent servers go on, since the next server may fail too.
    let mut attempts = FuturesUnordered::new();
    let mut current: Option<CurrentAttempt> = None;
    loop {
        if current.is_none() {
            if let Some(choice) = round.next().await {
                let has_begun = round.leaves_silent_servers().then(Arc::default);
                let link = Link { has_begun: has_begun.clone(), ..Link::new(host, choice, policy.urgency) };
                let sent = host.now();
                attempts.push(request(link).map(move |result| (choice, sent, result)));
                current = Some(CurrentAttempt { choice, has_begun });
            } else if attempts.is_empty() || round.has_response {
                return Err(round.error);
            }
        }
        let Some(Some((choice, sent, result))) = unless(silence(host, current.as_ref()), attempts.next()).await else {
            current = None;
            round.note_silence();
            continue;
        };
        current.take_if(|current| current.choice.key == choice.key);
        match result.map(&mut judge) {
            Ok(Verdict::Accept(response)) => {
                connections::note_use(host, &policy, choice.key);
                return Ok(response);
            }
            Ok(Verdict::Outdated) => round.note_not_serving(choice),
            Ok(Verdict::Next) => round.has_response = true,
            Err(error) => round.note_error(choice, sent, error)?,
        }
    }
}

/// As [`send`], for a request that is the same for every server. Each may take `timeout`.
pub(crate) async fn request<H: Host, R: Request, T>(
    host: &H,
    policy: Policy<'_>,
    request: &R,
    timeout: Duration,
    judge: impl FnMut(R::Response) -> Verdict<T>,
) -> Result<T, RpcError> {
    send(host, policy, |link| async move { link.send(request, timeout).await }, judge).await
}

struct CurrentAttempt {
    choice: Choice,
    /// `None` if the request must wait for this server.
    has_begun: Option<Arc<AtomicBool>>,
}

/// The state of one [`send`].
struct Round<'a, H> {
    host: &'a H,
    policy: Policy<'a>,
    tried: Vec<SocketAddr>,
    error: RpcError,
    /// Whether a server has said that it cannot serve the request. A retry is then better than a wait for silent ones.
    has_response: bool,
    has_met_silence: bool,
}

impl<'a, H: Host> Round<'a, H> {
    const fn new(host: &'a H, policy: Policy<'a>) -> Self {
        Self { host, policy, tried: Vec::new(), error: RpcError::NotSent, has_response: false, has_met_silence: false }
    }

    fn leaves_silent_servers(&self) -> bool {
        let Policy { urgency, operation, traffic, .. } = self.policy;
        let is_client = !self.host.facts().config.server;
        is_client && urgency == Urgency::Caller && operation != Operation::Write && traffic != Traffic::Blocking
    }

    async fn next(&mut self) -> Option<Choice> {
        let host = self.host;
        let mut probed = Vec::new();
        loop {
            let open = host.connections();
            let choice = table(host).choose(&self.policy, &open, &self.tried, host.now())?;
            // After an overloaded server, only one without a problem is worth another request.
            if self.error == RpcError::Unserved(Unserved::Busy) && choice.problem.is_some() {
                return None;
            }
            let is_last_probe = choice.problem.is_some() || probed.contains(&choice.key.server);
            // Boxed, since most requests need no probe.
            let is_fit = !self.needs_probe(choice) || Box::pin(self.is_fit_for_write(choice, is_last_probe)).await;
            if is_fit || is_last_probe {
                self.tried.push(choice.key.server);
            }
            if is_fit {
                return Some(choice);
            }
            probed.push(choice.key.server);
        }
    }

    /// Whether a write could be lost at this server. The handshake of a new connection shows that it responds.
    fn needs_probe(&self, choice: Choice) -> bool {
        if self.policy.operation != Operation::Write || !choice.is_open || choice.problem == Some(Problem::NotServing) {
            return false;
        }
        let now = self.host.now();
        let is_confirmed = choice.confirmed.is_some_and(|confirmed| now.since(confirmed) < CONFIRMATION_TTL);
        // A follower hears from its leader all the time.
        let hears_leader = || self.host.facts().config.server && self.host.view().age(now) < CONFIRMATION_TTL;
        !is_confirmed && !hears_leader()
    }

    async fn is_fit_for_write(&self, choice: Choice, is_last_probe: bool) -> bool {
        let link = Link::new(self.host, choice, self.policy.urgency);
        match probe(&link, if is_last_probe { LAST_PROBE_TIMEOUT } else { PROBE_TIMEOUT }).await {
            ProbeResult::Silence => false,
            ProbeResult::Age(age) if age >= CONFIRMATION_TTL && !is_last_probe => {
                link.record(Observation::Problem(Problem::NotServing));
                false
            }
            ProbeResult::Age(_) | ProbeResult::Unknown => true,
        }
    }

    fn note_silence(&mut self) {
        // Perhaps only the connection is broken, so the first such server is tried again at the end, on another.
        if self.policy.traffic == Traffic::Application && !self.has_met_silence {
            self.tried.pop();
        }
        self.has_met_silence = true;
    }

    fn note_not_serving(&mut self, choice: Choice) {
        self.has_response = true;
        table(self.host).record(choice.key.server, Observation::Problem(Problem::NotServing), self.host.now());
    }

    /// Returns the error if no other server should be tried.
    fn note_error(&mut self, choice: Choice, sent: Instant, error: RpcError) -> Result<(), RpcError> {
        if matches!(error, RpcError::Unserved(_)) {
            self.note_not_serving(choice);
        }
        let is_final = match error {
            RpcError::Lost => self.policy.operation == Operation::Write,
            RpcError::Unserved(Unserved::Busy) => {
                let is_leader = table(self.host).leader() == Some(choice.key.server);
                self.policy.urgency == Urgency::Background || (self.policy.prefer == Prefer::Leader && is_leader)
            }
            // The server has held the request, which counts as the delay before a retry.
            RpcError::Unserved(_) => self.host.now().since(sent) >= SERVER_HOLD / 2,
            _ => false,
        };
        if is_final {
            return Err(error);
        }
        if significance(&error) >= significance(&self.error) {
            self.error = error;
        }
        Ok(())
    }
}

/// What a server has said counts more than silence, and a passing cause more than a lasting one.
const fn significance(error: &RpcError) -> u8 {
    match error {
        RpcError::NotSent | RpcError::NotShareable => 0,
        RpcError::Lost => 1,
        RpcError::Denied(_) => 2,
        RpcError::Unsupported { .. } => 3,
        RpcError::Unserved(_) => 4,
    }
}

/// Completes if the server of this attempt stops responding before its response begins.
async fn silence<H: Host>(host: &H, attempt: Option<&CurrentAttempt>) {
    if let Some(CurrentAttempt { choice, has_begun: Some(has_begun) }) = attempt {
        let has_begun = || has_begun.load(Ordering::Relaxed);
        let mut delay = PROBE_DELAY;
        while !has_begun() {
            sleep(host, delay).await;
            delay = PROBE_DELAY_MAX.min(delay * 2);
            if has_begun() || table(host).has_responded_since(choice.key.server, host.now() - PROBE_DELAY) {
                continue;
            }
            match Box::pin(probe(&Link::new(host, *choice, Urgency::Caller), PROBE_TIMEOUT)).await {
                ProbeResult::Silence if !has_begun() => return,
                ProbeResult::Unknown => break,
                ProbeResult::Silence | ProbeResult::Age(_) => {}
            }
        }
    }
    std::future::pending().await
}

enum ProbeResult {
    /// The time since the server was in contact with a leader.
    Age(Duration),
    Silence,
    /// The server refuses the probe, or its release lacks it.
    Unknown,
}

async fn probe<H: Host>(link: &Link<'_, H>, timeout: Duration) -> ProbeResult {
    // Unlike the request's own timeout, this one covers a handshake. A new leader ends the wait for the old one.
    let timer = async { link.host.pause(link.extended(timeout), link.host.leadership()).await };
    match unless(timer, link.registration(timeout * 2)).await {
        Some(Ok(Some(registration))) => ProbeResult::Age(registration.stamp.age),
        Some(Err(RpcError::NotSent | RpcError::Lost)) => ProbeResult::Silence,
        Some(Ok(None) | Err(_)) => ProbeResult::Unknown,
        None => {
            link.record(Observation::Problem(Problem::Silent(link.choice.key.kind)));
            ProbeResult::Silence
        }
    }
}
