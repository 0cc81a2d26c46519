//! `/v1/acl/invitation`, `/v1/acl/invitations` and `/v1/acl/machines`. Additions to Consul's API.

use super::{is_ready_leader, parse_id, require_enabled};
use crate::call::{Call, Plan, Reply, WriteAnswer};
use crate::http::wire::enrolment::NewInvitation;
use crate::http::{Context, options, parse_body, wire};
use lictor_base::boolean::parse_bool;
use lictor_base::time::parse_duration;
use lictor_catalog::acl::is_identity_name;
use lictor_catalog::enrolment::{EnrolmentCommand, Invitation, Invitee};
use lictor_catalog::model::{SERVERS_SERVICE, Secret};
use lictor_catalog::{Command, Query};
use lictor_config::Resolved;
use lictor_core::view::View;
use schemars::JsonSchema;
use serde::Deserialize;
use std::time::Duration;
use uuid::Uuid;

const SERVICES_MAX: usize = 64;
const NODE_MAX: usize = 256;
const TTL_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// An invitation for either a group or a node.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct InvitationDefinition {
    /// Any number of machines may enrol, under names that begin with this.
    group: String,
    /// One machine may enrol, under this name.
    node: String,
    /// The services that the machines may register.
    services: Vec<String>,
    /// How long it is valid, such as `24h`; by default until it is revoked.
    #[serde(rename = "ExpirationTTL")]
    ttl: String,
    /// The machines run with `disable_gossip`, and never get the gossip key.
    no_gossip: bool,
}

#[derive(Debug, thiserror::Error)]
enum DefinitionError {
    #[error("An invitation needs either a Group or a Node")]
    Invitee,
    #[error(
        "Invalid group {0:?}: use up to {max} lowercase letters, digits, - and _, with a letter or digit at each end",
        max = Invitee::GROUP_MAX
    )]
    Group(String),
    #[error(
        "Invalid node name {0:?}: use up to {NODE_MAX} letters, digits, dots, - and _. For many machines, invite a group"
    )]
    Node(String),
    #[error("Invalid service name {0:?}: use lowercase letters, digits, - and _, with a letter or digit at each end")]
    Service(String),
    #[error("An invitation has at most {SERVICES_MAX} services")]
    Services,
    #[error("The service {SERVERS_SERVICE:?} belongs to the servers: leave it out")]
    Reserved,
    #[error("Invalid ExpirationTTL {0:?}: give a positive duration of at most 100 years, such as 24h")]
    Ttl(String),
}

/// Whether a node of this name can be invited. The name is substituted into claim assertions, which other characters could change.
pub fn is_plain_name(node: &str) -> bool {
    node.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | '.'))
}

impl InvitationDefinition {
    fn validate(self, now_ms: u64) -> Result<Invitation, DefinitionError> {
        let Self { group, node, mut services, ttl, no_gossip } = self;
        let invitee = match (group.is_empty(), node.is_empty()) {
            (false, true) if is_identity_name(&group) && group.len() <= Invitee::GROUP_MAX => Invitee::Group(group),
            (false, true) => return Err(DefinitionError::Group(group)),
            (true, false) if is_plain_name(&node) && node.len() <= NODE_MAX => Invitee::Node(node.into()),
            (true, false) => return Err(DefinitionError::Node(node)),
            _ => return Err(DefinitionError::Invitee),
        };

        services.sort();
        services.dedup();
        if services.len() > SERVICES_MAX {
            return Err(DefinitionError::Services);
        }
        if let Some(service) = services.iter().find(|service| !is_identity_name(service)) {
            return Err(DefinitionError::Service(service.clone()));
        }
        if services.iter().any(|service| service == SERVERS_SERVICE) {
            return Err(DefinitionError::Reserved);
        }

        let expires_ms = match parse_duration(&ttl) {
            _ if ttl.is_empty() => None,
            Ok(span) if !span.is_zero() && span <= TTL_MAX => Some(now_ms + span.as_millis() as u64),
            _ => return Err(DefinitionError::Ttl(ttl)),
        };
        Ok(Invitation::new(invitee, services, now_ms, expires_ms).with_gossip_key(!no_gossip))
    }
}

pub(crate) fn create(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }
    let definition: InvitationDefinition = parse_body(call)?;
    let invitation = definition.validate(context.unix_ms).map_err(|error| Reply::text(400, error.to_string()))?;
    if context.facts.config.auto_config.authorization.is_none() {
        return Err(Reply::text(409, "The servers enrol no agents: set auto_config.authorization.enabled on them"));
    }
    Ok(Plan::Write(Command::Enrolment(EnrolmentCommand::Invite(Box::new(invitation))), WriteAnswer::Empty))
}

/// The response to `create`, which the log cannot provide: it has no secret.
pub fn created(id: Uuid, secret: &Secret, config: &Resolved, view: &View, pretty: bool) -> Reply {
    let invitation = NewInvitation {
        id,
        secret: secret.reveal().to_owned(),
        datacenter: config.datacenter.clone(),
        domain: config.dns_config.domain.trim_end_matches('.').to_owned(),
        servers: view.servers.iter().map(|server| server.address.clone()).collect(),
    };
    Reply::json(wire::shown(&invitation, pretty))
}

pub(crate) fn revoke(context: &Context<'_>, call: &Call, id: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let invitation = parse_id(id).unwrap_or_default();
    let machines = match call.params.get("machines") {
        None => false,
        Some("") => true,
        Some(word) => {
            parse_bool(word).ok_or_else(|| Reply::text(400, "Invalid value for ?machines: write true or false"))?
        }
    };
    Ok(Plan::Write(Command::Enrolment(EnrolmentCommand::Revoke { invitation, machines }), WriteAnswer::Boolean))
}

pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    options::read(context, call, Query::Invitations { now_ms: context.unix_ms })
}

pub(crate) fn machines(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    options::read(context, call, Query::Machines)
}
