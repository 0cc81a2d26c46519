//! The commands that agents submit: those of anti-entropy, drains, reports of dependencies, conditions and reboots, and
//! the steps of a restore.

use super::{PeerConnection, PortError};
use crate::admission;
use crate::admission::state::Class;
use crate::host::{Host, Operation, sleep};
use crate::sync::submit_forwarded;
use lictor_api::conditions::Source;
use lictor_api::http::registration;
use lictor_api::rpc::{Submission, Submitted};
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_catalog::{Command, Deregister, NodeCoordinate, Outcome, Refusal, SessionCommand, Txn, TxnOp};
use lictor_core::unserved::Unserved;

/// Maximum size of a command other than a restore, in bytes: a service with the output of all its checks.
const COMMAND_MAX: usize = 16 << 20;
/// Maximum size of a report of conditions, in bytes.
const CONDITIONS_MAX: usize = 64 << 10;
/// Maximum length of a name or id, in bytes. Refusals quote them.
const NAME_MAX: usize = 64 << 10;

/// Validates and applies a command from an agent. `size` is the size of the request in bytes.
pub(super) async fn submit<H: Host>(
    host: &H,
    connection: &PeerConnection,
    submission: Submission,
    size: usize,
) -> Submitted {
    let command = match validate(submission.command, size, connection) {
        Ok(command) => command,
        // Return the error as an outcome, so that the agent logs the reason.
        Err(reason) => {
            let refusal = Refusal::Denied { why: reason.to_string(), rule: String::new() };
            return Submitted::Applied(Outcome::Refused(refusal));
        }
    };

    // The steps of a restore are not rate limited: they are one request of its client, and cannot resume.
    if !matches!(command, Command::Restore(_)) && host.over_rate(Operation::Write).is_some() {
        sleep(host, admission::REFUSAL_DELAY).await;
        return Submitted::Unserved(Unserved::Busy);
    }

    let node = admission::node_of(&command).map(|node| node.as_str());
    // The only transaction here is a leave, which withdraws instances.
    let class = if matches!(command, Command::Txn(_)) { Class::Health } else { admission::class_of_command(&command) };
    if let Err(reason) = admission::start(host, class, node).await {
        return Submitted::Unserved(reason);
    }
    // After a pause of this process, the agent may have sent newer writes elsewhere. If it still waits, it retries.
    if host.state().pause.has_backlog(host.now()) {
        return Submitted::Unserved(Unserved::NotCaughtUp);
    }

    let submitted = submit_forwarded(host, Submission { command, ..submission }).await;
    report_taken_id(host, &submitted);
    submitted
}

/// Reports an agent without gossip that was refused for a duplicate node ID. Without a node, it cannot report itself.
fn report_taken_id<H: Host>(host: &H, submitted: &Submitted) {
    if let Submitted::Applied(Outcome::Refused(Refusal::IdTaken { node, holder, .. })) = submitted
        && host.view().store.node(holder).is_some_and(|holder| holder.is_without_gossip())
    {
        let detail =
            || format!("{node} has the node ID of {holder}: unless that was renamed, its data directory was copied");
        let condition = || Condition::new(ConditionKind::JoinerRefused, detail());
        host.state().conditions().note_event(Source::Enrolments, condition, host.now());
    }
}

fn validate(command: Command, size: usize, connection: &PeerConnection) -> Result<Command, PortError> {
    let (node, names): (&str, Vec<&str>) = match &command {
        Command::Register(register) => {
            let service = register.service.iter().flat_map(|service| [&*service.id, &service.name]);
            let checks = register.checks.iter().flat_map(|check| [&*check.id, &check.name, &check.node]);
            (&register.node.name, service.chain(checks).collect())
        }
        Command::Deregister(Deregister::Service(node, id)) | Command::Drain { node, service_id: id, .. } => {
            (node, vec![id])
        }
        Command::Deregister(Deregister::Check(node, id)) => (node, vec![id]),
        Command::Coordinate(NodeCoordinate { node, .. })
        | Command::Conditions { node, .. }
        | Command::Session(SessionCommand::Reboot { node, .. }) => (node, Vec::new()),
        Command::Depend { node, on } => (node, on.iter().flat_map(|row| [&*row.by, &row.service]).collect()),
        // The only permitted transaction is the leave of an agent without gossip.
        Command::Txn(Txn { fence: None, ops }) => match &ops[..] {
            [TxnOp::Remove(Deregister::Node(node), Some(_))] => (node, Vec::new()),
            _ => return Err(PortError::Command),
        },
        Command::Restore(_) => return Ok(command),
        // Clients' writes arrive as HTTP requests, whose handlers validate them.
        _ => return Err(PortError::Command),
    };

    if matches!(command, Command::Conditions { .. }) && size > CONDITIONS_MAX {
        return Err(PortError::TooLarge { command: CONDITIONS_MAX, name: NAME_MAX });
    }
    // The node's name is copied into each row.
    if size + node.len() * names.len() > COMMAND_MAX || names.iter().chain([&node]).any(|name| name.len() > NAME_MAX) {
        return Err(PortError::TooLarge { command: COMMAND_MAX, name: NAME_MAX });
    }

    connection.require_node(node)?;
    Ok(match command {
        Command::Register(register) => Command::Register(Box::new(registration::complete(*register)?)),
        other => other,
    })
}
