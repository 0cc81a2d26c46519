//! Executes the plans that change the catalog or this agent.
//!
//! A `Command` has its times and IDs before the leader proposes it, so all servers apply it alike. Once a quorum has it
//! on disk, it is applied and published in a new view. Only then does the client get its response.

use super::invitations::FollowUp;
use crate::authorize::{self, Filtered, Grant, execute};
use crate::forward::{CALL_TIMEOUT, RequestContext};
use crate::host::{Attempt, Host};
use crate::wan;
use lictor_api::acl::{self, Caller};
use lictor_api::call::{AgentAction, Call, Method, Reply, WriteAnswer};
use lictor_api::http::wire::CheckEndpoint;
use lictor_api::http::{self, answer, audit, keyring};
use lictor_catalog::mesh::IntentionChange;
use lictor_catalog::{Command, MeshCommand, Node, Outcome, TxnOp, TxnPut};
use lictor_config::facts::Facts;
use lictor_core::effect::{Answer, WriteError};
use lictor_core::unserved::Unserved;
use std::sync::Arc;
use std::time::Duration;

/// How long a write is held at a leader whose disk has failed: enough for a handover, or for the disk's next retry.
const DISK_HOLD: Duration = Duration::from_secs(3);

/// Authorizes all actions, then has the agent perform them in order until one fails.
pub(super) async fn act<H: Host>(
    host: &H,
    actions: Vec<AgentAction>,
    caller: &Caller,
    request: &RequestContext<'_>,
) -> Attempt<Reply> {
    if let Err(refusal) = actions.iter().try_for_each(|act| authorize::act(host, act, caller, request.route.permission))
    {
        return Attempt::Done(refusal);
    }
    let mut result = Attempt::Done(Reply::empty(200));
    for act in actions {
        result = action_response(host.act(act, host.now() + CALL_TIMEOUT).await, host.facts(), request.call);
        if !matches!(&result, Attempt::Done(reply) if reply.status == 200) {
            break;
        }
    }
    match result {
        Attempt::Done(reply) => Attempt::Done(super::removal::with_owners(host, request, reply).await),
        other => other,
    }
}

/// Converts the result of an action of this agent into a response.
pub(crate) fn action_response(answer: Answer, facts: &Facts, call: &Call) -> Attempt<Reply> {
    let pretty = http::pretty(facts, call);
    Attempt::Done(match answer {
        Answer::Local(result) => answer::local_reply(result),
        Answer::Joined(result) => answer::act_reply(result.map(drop)),
        Answer::Reloaded { reloaded, report } => answer::reloaded(&reloaded, report, pretty),
        Answer::Fired(result) => answer::fired(result, pretty),
        Answer::Done
        | Answer::Doubted(_)
        | Answer::Suspects(_)
        | Answer::Prompt(_)
        | Answer::Credentials(_)
        | Answer::OwnKeys(_)
        | Answer::RegistrationTokens(_) => Reply::empty(200),
        Answer::CheckEndpoint(Some((host, port))) => {
            Reply::json(http::wire::shown(&CheckEndpoint::new(host, port), pretty))
        }
        Answer::CheckEndpoint(None) => Reply::text(404, "This agent has no such check that connects to an address"),
        Answer::Transferred => answer::transferred(),
        Answer::CannotOperate(reason) => Reply::text(500, reason.to_string()),
        Answer::Recovery(Ok(prospect)) => answer::recovery(&prospect, pretty),
        Answer::Upgrade(status) => Reply::json(http::wire::shown(&status, pretty)),
        Answer::Recovery(Err(reason)) => Reply::text(409, reason.to_string()),
        Answer::UnknownMember(name) => Reply::text(500, format!("agent: No node found with name '{name}'")),
        Answer::Keys { listed, holders } => keyring::keyring_response(&holders, listed, facts, call),
        Answer::Unserved(reason) => return Attempt::Unserved(reason),
        Answer::Applied(_) | Answer::ReadAt(_) | Answer::Unknown | Answer::DiskFailed => {
            let cause = "the agent did not answer in time";
            if call.method == Method::Get { Reply::text(500, cause) } else { http::outcome::unknown(cause) }
        }
    })
}

/// Executes the command of a request.
pub(super) async fn write<H: Host>(
    host: &H,
    mut command: Command,
    grant: Grant,
    response_kind: WriteAnswer,
    caller: &Caller,
    request: &RequestContext<'_>,
) -> Attempt<Reply> {
    if let Some(reply) = wan::write_at_primary(host, request, &command).await {
        return Attempt::Done(reply);
    }

    if let Command::Acl(command) = &mut command {
        if let Err(refusal) = authorize::bootstrap_reset(host, command) {
            return Attempt::Done(refusal);
        }
        acl::generate_ids(command, || host.secret());
    }
    if let Command::Mesh(MeshCommand::Intention(IntentionChange::Create(intention))) = &mut command {
        intention.id = host.secret().to_string();
    }
    keep_gossip_marks(host, &mut command);

    let pretty = http::pretty(host.facts(), request.call);
    let follow_up = FollowUp::prepare(host, &mut command);
    // A config entry is needed again after the write, to warn about fields that are not supported.
    let entry =
        if let Command::Mesh(MeshCommand::Put { entry, .. }) = &command { Some(Arc::clone(entry)) } else { None };
    let deleted = audit::deleted_name(&command, &host.view().store);
    let leadership = host.leadership();
    // Boxed, so that it does not make every waiting query larger.
    let error = match Box::pin(execute(host, command, caller, grant, Some(request.call), request.deadline)).await {
        Ok(outcome) => {
            let reply = write_response(host, &outcome, response_kind, pretty);
            let reply = audit::with_deleted_name(reply, deleted.as_deref());
            return Attempt::Done(match follow_up {
                Some(follow_up) if *outcome == Outcome::Done => Box::pin(follow_up.finish(host, reply, pretty)).await,
                _ => http::mesh::support::with_warnings(entry.as_deref(), reply),
            });
        }
        Err(error) => error,
    };

    match error {
        WriteError::DiskFailed => return Attempt::Done(http::outcome::unknown(disk_failure(host))),
        // The leader's disk has failed. Give it time to hand over or recover before the client gets an error.
        WriteError::Unserved(Unserved::Busy) if host.view().leads_read_only() => {
            host.pause(DISK_HOLD.min(host.facts().config.rpc_hold_timeout), leadership).await;
            if host.leadership() == leadership && host.view().leads_read_only() {
                let remedy = "no other server can take over; free some space or repair the disk";
                return Attempt::Done(Reply::text(500, format!("{}, and {remedy}", disk_failure(host))));
            }
        }
        _ => {}
    }
    error.into()
}

/// Keeps the mark of an agent without gossip in a node that a client writes, which replaces its metadata. Otherwise the
/// leader would take the agent for a lost gossip member.
fn keep_gossip_marks<H: Host>(host: &H, command: &mut Command) {
    let keep = |node: &mut Node| {
        if host.view().store.node(&node.name).is_some_and(|stored| stored.is_without_gossip()) {
            node.set_without_gossip(true);
        }
    };
    match command {
        Command::Register(register) => keep(&mut register.node),
        Command::Txn(txn) => {
            for op in &mut txn.ops {
                if let TxnOp::Put(TxnPut::Node(node), _) = op {
                    keep(node);
                }
            }
        }
        _ => {}
    }
}

fn disk_failure<H: Host>(host: &H) -> String {
    format!("the disk of server {} is full or stalled", host.facts().node_name)
}

fn write_response<H: Host>(host: &H, outcome: &Filtered<Outcome>, response_kind: WriteAnswer, pretty: bool) -> Reply {
    // This view includes the write, because a view is published before its writes are acknowledged.
    let view = host.view();
    answer::write_reply(outcome, response_kind, pretty, (&host.facts().config.datacenter, view.store.acl()))
}
