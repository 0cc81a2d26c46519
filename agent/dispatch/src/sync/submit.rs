//! Submits commands that come from no HTTP request, such as those of anti-entropy, to the leader.

use crate::authorize::{Filtered, Grant, execute, identify_locally};
use crate::forward::{
    CALL_TIMEOUT, Target, budget_ms, consistent_view, deadline, failed_attempt, place_write, retry, with_retries,
};
use crate::host::{Attempt, Host, Operation};
use crate::servers::{self, Link, Policy, Prefer, SERVER_HOLD, Traffic, Urgency, Verdict};
use lictor_api::acl::{self, Permissions};
use lictor_api::call::Consistency;
use lictor_api::rpc::transport::RpcError;
use lictor_api::rpc::{Submission, Submitted};
use lictor_base::time::Instant;
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::{Authorizer as _, Command, Outcome};
use lictor_core::effect::PushResult;
use lictor_core::unserved::Unserved;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The timeout of a coordinate update: longer than a server without a leader holds it, or it would count as lost.
const COORDINATE_TIMEOUT: Duration = SERVER_HOLD.saturating_add(Duration::from_millis(500));

/// On whose behalf a command is submitted.
#[derive(Clone, Copy, Debug)]
pub enum Submitter<'a> {
    /// The leader itself, which needs no permission.
    Leader,
    /// The token with this secret.
    Token(&'a str),
}

/// Applies a command through the leader, wherever it is. It may be applied twice, which is safe for the commands of
/// anti-entropy. `on_retry` is called once if the first attempt fails.
pub async fn submit<H: Host>(
    host: &H,
    command: Command,
    submitter: Submitter<'_>,
    on_retry: impl Fn() + Sync,
) -> PushResult {
    let until = host.now() + CALL_TIMEOUT;
    let has_failed = AtomicBool::new(false);
    let attempt = async || {
        let attempt = submit_once(host, &command, submitter, Urgency::Background, 0, until).await;
        if !matches!(attempt, Attempt::Done(_)) && !has_failed.swap(true, Ordering::Relaxed) {
            on_retry();
        }
        attempt
    };
    match retry(host, 0, Operation::Repeatable, Urgency::Background, None, |_| false, attempt).await {
        Ok(Some(outcome)) => PushResult::Applied(outcome.into_inner()),
        Ok(None) | Err(_) => PushResult::Failed,
    }
}

/// As [`submit`], for a command that a client waits for; `None` if it is unknown whether it was applied.
pub(crate) async fn submit_for_client<H: Host>(
    host: &H,
    command: &Command,
    submitter: Submitter<'_>,
) -> Result<Option<Outcome>, Unserved> {
    let until = host.now() + CALL_TIMEOUT;
    let outcome = with_retries(host, 0, Operation::Repeatable, || {
        submit_once(host, command, submitter, Urgency::Caller, 0, until)
    })
    .await?;
    Ok(outcome.map(Filtered::into_inner))
}

/// Applies a command that another agent forwarded. It is proposed at most once: the origin repeats it.
pub async fn submit_forwarded<H: Host>(host: &H, submission: Submission) -> Submitted {
    let Submission { command, hops, budget_ms, token } = submission;
    let deadline = deadline(host, budget_ms);
    let attempt = || submit_once(host, &command, Submitter::Token(&token), Urgency::Caller, hops, deadline);
    // Count at least one hop, so that a sender cannot make this server retry for as long as an origin does.
    match with_retries(host, hops.max(1), Operation::Write, attempt).await {
        Ok(Some(outcome)) => Submitted::Applied(outcome.into_inner()),
        Ok(None) => Submitted::Unknown,
        Err(reason) => Submitted::Unserved(reason),
    }
}

/// One attempt at a command: here, if this server leads, else at the leader.
async fn submit_once<H: Host>(
    host: &H,
    command: &Command,
    submitter: Submitter<'_>,
    urgency: Urgency,
    hops: u8,
    mut deadline: Instant,
) -> Attempt<Filtered<Outcome>> {
    let target = match Target::of(host, place_write(&host.view()), hops) {
        Ok(Target::Here) => return execute_here(host, command, submitter, deadline).await,
        Ok(target) => target,
        Err(reason) => return Attempt::Unserved(reason),
    };

    // Even a repeatable command goes to one server at a time, or a late copy could undo a newer command.
    let mut policy = Policy {
        prefer: Prefer::Leader,
        traffic: Traffic::Own,
        urgency,
        operation: Operation::Write,
        among: target.servers(),
    };
    if matches!((command, target), (Command::Coordinate(_), Target::AnyServer)) {
        // Coordinates are frequent, so send them without a probe. One may be lost, but must not hold up other writes.
        policy = Policy::read(urgency);
        deadline = host.now() + COORDINATE_TIMEOUT;
    }

    let token = match submitter {
        Submitter::Leader => String::new(),
        Submitter::Token(token) => token.to_owned(),
    };
    let submission =
        Submission { command: command.clone(), hops: hops + 1, budget_ms: budget_ms(host, deadline), token };
    match servers::send(host, policy, |link| forward_on(host, &submission, link), Verdict::Accept).await {
        Ok(outcome) => Attempt::Done(Filtered::relayed(outcome)),
        Err(error) => failed_attempt(error, |_denial| Attempt::Unserved(Unserved::Unreachable)),
    }
}

async fn execute_here<H: Host>(
    host: &H,
    command: &Command,
    submitter: Submitter<'_>,
    deadline: Instant,
) -> Attempt<Filtered<Outcome>> {
    let caller = match submitter {
        Submitter::Leader => Ok(host.resolver().anyone()),
        Submitter::Token(secret) => identify_locally(host, &host.view(), secret),
    };
    match caller {
        Ok(caller) => match without_unfounded_misses(host, command.clone(), &caller.may) {
            Some(command) => execute(host, command, &caller, Grant::AgentSync, None, deadline)
                .await
                .map_or_else(Attempt::from, Attempt::Done),
            None => Attempt::Done(Filtered::outcome(Outcome::Done, &caller.may)),
        },
        // A leader without a lease may have a successor that knows the token.
        Err(error) => match consistent_view(host, host.view(), Consistency::Default, deadline).await {
            Ok(_) => Attempt::Done(Filtered::outcome(acl::token_error_outcome(error), &Permissions::nothing())),
            Err(reason) => Attempt::Unserved(reason),
        },
    }
}

/// Removes the reported failed look-ups that would change no trouble; `None` if the command had nothing else. A command
/// that will be denied stays as it is, so that the outcome does not reveal which names have existed.
fn without_unfounded_misses<H: Host>(host: &H, mut command: Command, permissions: &Permissions) -> Option<Command> {
    if let Command::Depend { node, on } = &mut command
        && !on.is_empty()
        && permissions.allows(Access::Write, Resource::Node, node)
    {
        host.view().store.discard_unfounded_misses(node, on, &mut host.state().monitoring().outages());
        if on.is_empty() {
            return None;
        }
    }
    Some(command)
}

async fn forward_on<H: Host>(host: &H, submission: &Submission, link: Link<'_, H>) -> Result<Outcome, RpcError> {
    let response = link.send(submission, Duration::from_millis(submission.budget_ms)).await?;
    host.state().cache().submitted(&submission.command, &response, host.now());
    match response {
        Submitted::Applied(outcome) => Ok(outcome),
        Submitted::Unserved(reason) => Err(reason.into()),
        Submitted::Unknown => Err(RpcError::Lost),
    }
}
