//! Executes the requests of a shared port, at which applications without an agent register services and checks. The
//! leader decides all of them from its current state, so no server responds with 404 only because it is behind.

use super::write::write;
use crate::authorize::Grant;
use crate::forward::{Placement, RequestContext, confirmed_view, consistent_view, forward_to_leader, place_write};
use crate::host::{Attempt, Host, sleep};
use crate::state::Timeouts;
use lictor_api::acl::Caller;
use lictor_api::call::{Consistency, Plan, Reply, WriteAnswer};
use lictor_api::http::{answer, shared};
use lictor_catalog::shared_node::{InstanceChange, SharedNodeCommand};
use lictor_catalog::{Applied, Command, Outcome};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

/// How long a read with the current `?hash` is held. A blocking query may return without a change.
const HASH_WAIT: Duration = Duration::from_secs(1);
const PROPOSAL_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) async fn execute<H: Host>(
    host: &H,
    view: Arc<View>,
    request: &RequestContext<'_>,
    caller: &Caller,
) -> Attempt<Reply> {
    if let Err(refusal) = verify_endpoints(host, request, caller).await {
        return Attempt::Done(refusal);
    }
    match place_write(&view) {
        Placement::Here => drop(view),
        Placement::There(leader) => return forward_to_leader(host, request, leader).await,
        Placement::Nowhere(reason) => return Attempt::Unserved(reason),
    }
    accept_unconfirmed_heartbeat(host, request, caller);

    while host.now() < request.deadline {
        let view = match consistent_view(host, host.view(), Consistency::Default, request.deadline).await {
            Ok(view) => view,
            Err(reason) => return Attempt::Unserved(reason),
        };
        let command = match request.plan(host, &view, caller) {
            Plan::Write(command, _) => command,
            Plan::Answer(reply) => return Attempt::Done(hold_if_unchanged(host, request, reply).await),
            _ => return Attempt::Done(Reply::empty(404)),
        };
        match renew_timers(host, &command) {
            Step::Wait => sleep(host, PROPOSAL_POLL_INTERVAL).await,
            Step::Write => return write(host, command, Grant::Token, WriteAnswer::Empty, caller, request).await,
            Step::Respond(outcome) => {
                let names = (&*host.facts().config.datacenter, view.store.acl());
                return Attempt::Done(answer::write_reply(&outcome, WriteAnswer::Empty, false, names));
            }
        }
    }
    Attempt::Unserved(Unserved::Busy)
}

/// Counts a TTL heartbeat at once if this leader has no lease. Confirming leadership may take longer than the client
/// waits, although its application is alive.
fn accept_unconfirmed_heartbeat<H: Host>(host: &H, request: &RequestContext<'_>, caller: &Caller) {
    let view = host.view();
    if !view.age(host.now()).is_zero()
        && let Plan::Write(command, _) = request.plan(host, &view, caller)
        && let Some(InstanceChange::Heartbeat(id, status, output)) = change_in(&command)
    {
        observe(host).heartbeat(id, *status, output, host.now());
    }
}

const fn change_in(command: &Command) -> Option<&InstanceChange> {
    if let Command::SharedNode(SharedNodeCommand::Change(_, change)) = command { Some(change) } else { None }
}

/// Checks the endpoints of a registration's checks against the monitor settings. The server that the client has called
/// does so, since the leader may lack the settings while the shared port is being rolled out.
async fn verify_endpoints<H: Host>(host: &H, request: &RequestContext<'_>, caller: &Caller) -> Result<(), Reply> {
    if request.hops > 0 || !request.rest.ends_with("/register") {
        return Ok(());
    }
    let mut plan = request.plan(host, &host.view(), caller);
    // A follower may not have the instance of a check yet.
    if matches!(plan, Plan::Answer(Reply { status: 404, .. }))
        && let Ok(view) = confirmed_view(host, request.deadline).await
    {
        plan = request.plan(host, &view, caller);
    }
    let Plan::Write(command, _) = plan else { return Ok(()) };
    let (monitor, _) = host.state().monitoring().config();
    change_in(&command).map_or(Ok(()), |change| shared::verify_endpoints(change, &monitor))
}

/// What an authorized command needs next.
enum Step {
    /// The request must wait, since the leader is writing a timeout of one of its checks.
    Wait,
    Write,
    /// The command changes nothing in the catalog, so it gets this outcome without a write.
    Respond(Outcome),
}

/// Restarts the TTLs that a command renews.
fn renew_timers<H: Host>(host: &H, command: &Command) -> Step {
    let Some(change) = change_in(command) else { return Step::Write };

    let mut timeouts = observe(host);
    if let InstanceChange::Heartbeat(id, status, output) = change {
        return match () {
            () if timeouts.is_proposed(id) => Step::Wait,
            () if timeouts.heartbeat(id, *status, output, host.now()) => Step::Write,
            () => Step::Respond(Outcome::Done),
        };
    }

    if change.checks().iter().any(|check| timeouts.is_proposed(&check.id)) {
        return Step::Wait;
    }

    let store = &host.view().store;
    if let Err(refusal) = store.check_cost(command) {
        return Step::Respond(Outcome::Refused(refusal));
    }
    let Applied { outcome, touched, .. } = store.dry_run(command.clone());
    if outcome == Outcome::Done {
        change.checks().iter().for_each(|check| timeouts.restart(&check.id, host.now()));
    }
    if touched.watches.is_empty() { Step::Respond(outcome) } else { Step::Write }
}

/// Locks the timers, and updates them to the latest view. Reading the view under the lock keeps them from going back.
pub(crate) fn observe<H: Host>(host: &H) -> MutexGuard<'_, Timeouts> {
    let mut timeouts = host.state().timeouts();
    timeouts.observe(&host.view(), host.now());
    timeouts
}

async fn hold_if_unchanged<H: Host>(host: &H, request: &RequestContext<'_>, reply: Reply) -> Reply {
    if reply.header("x-consul-contenthash").is_some_and(|hash| request.call.params.get("hash") == Some(hash)) {
        sleep(host, HASH_WAIT).await;
    }
    reply
}
