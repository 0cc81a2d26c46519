//! Sends a request to one server after the other, until the caller accepts a response.

use super::state::{Choice, Observation, Operation, Policy, Prefer, Problem, READ_TIMEOUT, Traffic, Urgency};
use super::{Link, connections, probe, table};
use crate::host::{Host, unless, with_timeout};
use futures_util::FutureExt as _;
use lictor_api::rpc::request::Exchange;
use lictor_api::rpc::transport::RpcError;
use lictor_base::time::Instant;
use lictor_core::unserved::Unserved;
use std::net::SocketAddr;
use std::task::Poll;
use std::time::Duration;

/// How long the first server holds a request that it cannot serve. It outlasts most elections. It is not longer,
/// since this server may be the only one without a leader.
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
/// The most significant one of all attempts. For an [`Operation::Write`], only [`RpcError::Lost`] may have had an effect.
pub async fn send<'a, H: Host, R, T, F: Future<Output = Result<R, RpcError>>>(
    host: &'a H,
    policy: Policy<'_>,
    request: impl Fn(Link<'a, H>) -> F,
    mut judge: impl FnMut(R) -> Verdict<T>,
) -> Result<T, RpcError> {
    let mut round = Round::new(host, policy);
    // Attempts at silent servers keep running, since the next server may fail too.
    let mut attempts = Vec::new();
    let mut current: Option<Choice> = None;

    loop {
        if current.is_none() {
            if let Some(choice) = round.next().await {
                let link = Link::new(host, choice, policy.urgency);
                let sent = host.now();
                attempts.push(Box::pin(request(link).map(move |result| (choice, sent, result))));
                current = Some(choice);
            } else if attempts.is_empty() || (round.has_response && !policy.is_lookup()) {
                return Err(round.error);
            }
        }

        let Some((choice, sent, result)) = unless(overdue(host, &policy, current), take_first(&mut attempts)).await
        else {
            current = None;
            round.note_silence();
            continue;
        };

        current.take_if(|current| current.key == choice.key);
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
pub(crate) async fn request<H: Host, R: Exchange, T>(
    host: &H,
    policy: Policy<'_>,
    request: &R,
    timeout: Duration,
    judge: impl FnMut(R::Response) -> Verdict<T>,
) -> Result<T, RpcError> {
    send(host, policy, |link| async move { link.send(request, timeout).await }, judge).await
}

/// Waits for one of a few futures, and removes it. `FuturesUnordered` would poll every request once more.
fn take_first<F: Future + Unpin>(futures: &mut Vec<F>) -> impl Future<Output = F::Output> {
    std::future::poll_fn(|context| {
        for position in 0..futures.len() {
            if let Poll::Ready(output) = futures[position].poll_unpin(context) {
                futures.swap_remove(position);
                return Poll::Ready(output);
            }
        }
        Poll::Pending
    })
}

/// The state of one [`send`].
struct Round<'a, H> {
    host: &'a H,
    policy: Policy<'a>,
    tried: Vec<SocketAddr>,
    error: RpcError,
    /// Whether a server has reported that it cannot serve the request. A retry is then better than a wait for silent ones.
    has_response: bool,
    has_met_silence: bool,
}

impl<'a, H: Host> Round<'a, H> {
    const fn new(host: &'a H, policy: Policy<'a>) -> Self {
        Self { host, policy, tried: Vec::new(), error: RpcError::NotSent, has_response: false, has_met_silence: false }
    }

    async fn next(&mut self) -> Option<Choice> {
        let host = self.host;
        let mut probed = Vec::new();
        loop {
            let open = host.connections();
            let choice = table(host).choose(&self.policy, &open, &self.tried, host.now())?;
            let needs_probe = self.policy.operation == Operation::Write && probe::is_needed_for_write(host, choice);
            let is_last_probe = choice.problem().is_some() || probed.contains(&choice.key.server);
            let link = Link::new(host, choice, self.policy.urgency);
            // Boxed, since most requests need no probe.
            let is_fit = !needs_probe || Box::pin(probe::is_fit_for_write(link, is_last_probe)).await;
            if is_fit || is_last_probe {
                self.tried.push(choice.key.server);
            }
            if is_fit {
                return Some(choice);
            }
            probed.push(choice.key.server);
        }
    }

    fn note_silence(&mut self) {
        // Perhaps only the connection is broken, so the first silent server is tried again last, on another connection.
        if self.policy.traffic == Traffic::Application && !self.has_met_silence {
            self.tried.pop();
        }
        self.has_met_silence = true;
    }

    fn note_not_serving(&mut self, choice: Choice) {
        self.has_response = true;
        table(self.host).record(choice.key.server, Observation::Problem(Problem::NotServing), self.host.now());
    }

    /// Records a failed attempt. Returns the error if no other server should be tried.
    fn note_error(&mut self, choice: Choice, sent: Instant, error: RpcError) -> Result<(), RpcError> {
        if matches!(error, RpcError::Unserved(_)) {
            self.note_not_serving(choice);
        }
        let is_final = match error {
            RpcError::Lost => self.policy.operation == Operation::Write,
            _ if self.policy.is_lookup() => false,
            // The server has held the request, which counts as the delay before a retry.
            RpcError::Unserved(_) if self.host.now().since(sent) >= SERVER_HOLD / 2 => true,
            RpcError::Unserved(Unserved::Busy) => {
                let is_leader = table(self.host).leader() == Some(choice.key.server);
                self.policy.urgency == Urgency::Background || (self.policy.prefer == Prefer::Leader && is_leader)
            }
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

/// Ranks errors for reporting: a response outranks silence, and a temporary cause a permanent one.
const fn significance(error: &RpcError) -> u8 {
    match error {
        RpcError::NotSent | RpcError::NotShareable => 0,
        RpcError::Lost => 1,
        RpcError::Denied(_) => 2,
        RpcError::Unsupported { .. } => 3,
        RpcError::Unserved(_) => 4,
    }
}

/// Completes when the next server should be tried as well.
async fn overdue<H: Host>(host: &H, policy: &Policy<'_>, current: Option<Choice>) {
    let is_supervised = !host.facts().config.server;
    let may_move = policy.urgency == Urgency::Caller
        && policy.operation != Operation::Write
        && policy.traffic != Traffic::Blocking;
    let silence = match current {
        Some(choice) if is_supervised && may_move => probe::silence(host, choice),
        _ => return std::future::pending().await,
    };
    if policy.is_lookup() {
        // Boxed, so that it does not make other requests larger.
        Box::pin(with_timeout(host, READ_TIMEOUT, silence)).await;
    } else {
        silence.await;
    }
}
