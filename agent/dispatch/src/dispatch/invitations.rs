//! What the creation and the revocation of an invitation need besides their entry in the log.

use crate::forward::{CALL_TIMEOUT, outcome_unknown};
use crate::host::Host;
use lictor_api::acl::invitation::generate_secret;
use lictor_api::call::Reply;
use lictor_api::http::acl::invitations::created;
use lictor_catalog::Command;
use lictor_catalog::enrolment::EnrolmentCommand;
use lictor_catalog::model::{NodeName, Secret};
use uuid::Uuid;

/// What remains to be done once the entry has been applied.
pub(super) enum FollowUp {
    /// Return the new invitation's secret to the client, since the log has only its digest.
    ReturnSecret(Uuid, Secret),
    /// Remove the revoked machines' nodes: a registration authorized before the revocation may follow it in the log.
    RemoveNodes(Vec<NodeName>),
}

impl FollowUp {
    /// Completes the command before it is proposed.
    pub(super) fn prepare<H: Host>(host: &H, command: &mut Command) -> Option<Self> {
        match command {
            Command::Enrolment(EnrolmentCommand::Invite(invitation)) => {
                let secret = generate_secret(invitation, || host.secret());
                Some(Self::ReturnSecret(invitation.id(), secret))
            }
            Command::Enrolment(EnrolmentCommand::Revoke { invitation, machines: true }) => {
                let view = host.view();
                let machines = view.store.enrolments().machines_of(*invitation);
                Some(Self::RemoveNodes(machines.map(|machine| machine.name().clone()).collect()))
            }
            _ => None,
        }
    }

    /// Performs the follow-up. Returns `reply`, unless the follow-up has a response of its own.
    pub(super) async fn finish<H: Host>(self, host: &H, reply: Reply, pretty: bool) -> Reply {
        match self {
            Self::ReturnSecret(id, secret) => created(id, &secret, &host.facts().config, &host.view(), pretty),
            Self::RemoveNodes(nodes) => {
                match host
                    .write(Command::Enrolment(EnrolmentCommand::RemoveNodes(nodes)), host.now() + CALL_TIMEOUT)
                    .await
                {
                    Ok(_) => reply,
                    Err(_) => outcome_unknown(),
                }
            }
        }
    }
}
