//! Invitations and their machines. Commands decode the same types.

use super::rfc3339;
use lictor_catalog::enrolment::{InvitationSummary, Invitee, Machine, MachineTokens};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A stored invitation, without its secret.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename = "Invitation", rename_all = "PascalCase")]
pub struct WireInvitation {
    #[serde(rename = "ID")]
    pub id: Uuid,
    /// The group that may enrol; empty if the invitation is for one node.
    pub group: String,
    /// The node that may enrol; empty if the invitation is for a group.
    pub node: String,
    pub services: Vec<String>,
    /// Whether machines that enrol with this invitation never get the gossip key.
    pub no_gossip: bool,
    /// `valid`, `used`, `expired` or `revoked`.
    pub status: String,
    /// The number of machines that have enrolled with this invitation and have tokens.
    pub machines: usize,
    pub create_time: String,
    pub expiration_time: Option<String>,
}

impl From<&InvitationSummary> for WireInvitation {
    fn from(summary: &InvitationSummary) -> Self {
        let invitation = summary.invitation();
        let (group, node) = match invitation.invitee() {
            Invitee::Group(group) => (group.clone(), String::new()),
            Invitee::Node(node) => (String::new(), node.to_string()),
        };
        Self {
            id: invitation.id(),
            group,
            node,
            services: invitation.services().to_vec(),
            no_gossip: !invitation.gives_gossip_key(),
            status: summary.status().name().to_owned(),
            machines: summary.machines(),
            create_time: rfc3339(invitation.created_ms()),
            expiration_time: invitation.expires_ms().map(rfc3339),
        }
    }
}

/// A new invitation, with all that a machine needs besides the servers' CA.
#[derive(Deserialize, JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct NewInvitation {
    #[serde(rename = "ID")]
    pub id: Uuid,
    /// The value for `auto_config.intro_token`. No other response has it.
    pub secret: String,
    pub datacenter: String,
    pub domain: String,
    /// The addresses of the current servers' RPC ports.
    pub servers: Vec<String>,
}

/// A machine that has enrolled with a stored invitation.
#[derive(Debug, Deserialize, JsonSchema, Serialize)]
#[serde(rename = "InvitedMachine", rename_all = "PascalCase")]
pub struct WireMachine {
    pub node: String,
    #[serde(rename = "InvitationID")]
    pub invitation: Uuid,
    /// The accessor IDs of the machine's tokens, the agent token first. Empty if the machine is revoked.
    #[serde(rename = "AccessorIDs")]
    pub accessors: Vec<Uuid>,
}

impl From<&Machine> for WireMachine {
    fn from(machine: &Machine) -> Self {
        let accessors = machine.accessors().into_iter().flat_map(MachineTokens::all).copied().collect();
        Self { node: machine.name().to_string(), invitation: machine.invitation(), accessors }
    }
}
