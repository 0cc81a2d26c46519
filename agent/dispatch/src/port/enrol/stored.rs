//! Enrolment with a stored invitation. The rules are in `catalog/src/store/enrolment.rs`.

use super::{Credentials, EnrolmentError, tokens};
use crate::admission;
use crate::admission::state::Class;
use crate::authorize::{DNS_TOKEN, dns_grants};
use crate::forward::{CALL_TIMEOUT, consistent_view};
use crate::host::Host;
use lictor_api::acl::digest;
use lictor_api::call::Consistency;
use lictor_api::http::refusal;
use lictor_api::rpc::SettingsRequest;
use lictor_catalog::enrolment::{EnrolmentCommand, EnrolmentRefusal, Invitation, MachineTokens};
use lictor_catalog::model::{NodeName, Token};
use lictor_catalog::{Command, Outcome, Store, Watch};
use lictor_core::unserved::Unserved;
use std::sync::Arc;
use uuid::Uuid;

pub(super) async fn redeem<H: Host>(
    host: &H,
    request: &SettingsRequest,
    machine: Uuid,
) -> Result<Credentials, EnrolmentError> {
    let invitation = find_at_leader(host, &request.token)?;
    let machine = digest(&machine.to_string());
    let name = invitation.invitee().name_of(&machine);
    let is_for_group = invitation.invitee().is_group();
    if !is_for_group && name != request.node {
        return Err(EnrolmentError::OtherNode(name));
    }
    // All machines of an invitation count as one requester in the admission queue.
    admission::start(host, Class::Background, Some(&invitation.id().to_string())).await?;

    let tokens = new_tokens(host, &name, &invitation);
    let enrol = EnrolmentCommand::Enrol { invitation: invitation.id(), machine, tokens, now_ms: host.unix_ms() };
    let command = Command::Enrolment(enrol);
    let deadline = host.now() + CALL_TIMEOUT;
    let mut view = consistent_view(host, host.view(), Consistency::Default, deadline).await?;
    // Retries and refusals write nothing to the log.
    if !is_applied(&view.store, &command)? {
        let _ = host.write(command.clone(), deadline).await;
        view = host.view();
        // The name may belong to another machine by now.
        if !is_applied(&view.store, &command)? {
            return Err(EnrolmentError::NoToken);
        }
    }
    let machine = view.store.enrolments().machine(&name);
    let accessors = machine.and_then(|machine| machine.accessors()).ok_or(EnrolmentError::NoToken)?;
    // An operator may have deleted any but the agent token.
    let secret =
        |accessor: &Uuid| view.store.acl().token(*accessor).map(|token| token.secret.clone()).unwrap_or_default();
    Ok(Credentials {
        tokens: accessors.map(secret),
        name: is_for_group.then_some(name),
        has_gossip_key: invitation.gives_gossip_key(),
    })
}

/// Looks up an invitation, and fails unless this server leads. A follower looks too, so as to forward no invalid one.
fn find_at_leader<H: Host>(host: &H, secret: &str) -> Result<Arc<Invitation>, EnrolmentError> {
    let view = host.view();
    match view.store.enrolments().invitation_by(&digest(secret)) {
        Some(invitation) if view.leading => Ok(Arc::clone(invitation)),
        Some(_) => Err(Unserved::NoLeader.into()),
        None if view.caught_up => Err(EnrolmentError::Denied(EnrolmentRefusal::Unknown.to_string())),
        None => Err(Unserved::NotCaughtUp.into()),
    }
}

fn new_tokens<H: Host>(host: &H, node: &NodeName, invitation: &Invitation) -> MachineTokens<Arc<Token>> {
    // Just after a restore, the leader may not have created the servers' DNS token yet.
    let will_exist = host.resolver().config().create_tokens && !host.resolver().tokens().dns.reveal().is_empty();
    let dns = tokens::dns(host, node).or_else(|| will_exist.then(|| tokens::described(DNS_TOKEN, node, dns_grants())));
    let tokens = MachineTokens::new(tokens::agent(host, node), dns, tokens::service(node, invitation.services()));
    tokens.map(|token| tokens::complete(host, token.clone()))
}

/// Whether the store has the command's effect already.
fn is_applied(store: &Store, command: &Command) -> Result<bool, EnrolmentError> {
    let applied = store.dry_run(command.clone());
    match applied.outcome {
        Outcome::Refused(reason) => Err(EnrolmentError::Denied(refusal::text(&reason))),
        _ => Ok(!applied.touched.watches.contains(&Watch::Acl)),
    }
}
