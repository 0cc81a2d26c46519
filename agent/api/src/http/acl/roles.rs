//! `/v1/acl/role` and `/v1/acl/roles`: named sets of policies and identities that tokens share.

use super::grants::{self, Grantee};
use super::{
    invalid_request, is_ready_leader, is_valid_name, parse_definition, parse_id, require_enabled, require_present,
};
use crate::call::{Call, Plan, Reply, Shown, WriteAnswer};
use crate::http::handler::parse_document;
use crate::http::wire::WireRole;
use crate::http::{Context, options};
use lictor_bodies::acl::{RoleDefinition, TokenDefinition};
use lictor_catalog::model::AclRole;
use lictor_catalog::query::{AclBy, AclQuery, Linked};
use lictor_catalog::store::Acl;
use lictor_catalog::{AclCommand, AclKey, AclRow, Command, Query};
use serde_json::{Value, json};
use std::sync::Arc;
use uuid::Uuid;

const KIND: &str = "Role";
/// Maximum length of a name in bytes.
const NAME_MAX: usize = 256;

pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let policy = super::id_parameter(call, "policy", "role")?;
    options::read(context, call, Query::Acl(AclQuery::Roles { policy }))
}

pub(crate) fn get(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let by = AclBy::Id(parse_id(require_present(text, "role ID")?).unwrap_or_default());
    options::read(context, call, Query::Acl(AclQuery::Role(by)))
}

pub(crate) fn get_named(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let by = AclBy::Name(require_present(name, "role Name")?.to_owned());
    options::read(context, call, Query::Acl(AclQuery::Role(by)))
}

/// Creates a role, or replaces the one in the path.
pub(crate) fn put(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }

    let body: RoleDefinition = parse_definition(call, KIND)?;
    if !body.id.is_empty() && body.id != text {
        return Err(Reply::text(400, "Role ID in URL and payload do not match"));
    }

    let acl = context.view.store.acl();
    let role_id = if text.is_empty() {
        None
    } else {
        let id = parse_id(text).ok_or_else(|| invalid_request("Role ID invalid UUID"))?;
        Some(acl.role(id).ok_or_else(|| invalid_request(format!("cannot find role {text}")))?.id)
    };

    let row = AclRow::Role(Arc::new(AclRole { id: role_id.unwrap_or_default(), ..validate(acl, body)? }));
    let command = if role_id.is_some() { AclCommand::Update(row) } else { AclCommand::Create(row) };
    Ok(Plan::Write(Command::Acl(command), WriteAnswer::Acl(Shown::Plain)))
}

/// Validates the definition of a role, and returns it as a read would show it. Its policies are only names.
pub fn normalize(body: &Value) -> Result<Value, Reply> {
    let mut body: RoleDefinition = parse_document(body)?;
    let policies = body.policies.drain(..).map(|link| (Uuid::nil(), link.name)).collect();
    let role = Arc::new(validate(&Acl::default(), body)?);
    let linked = Linked { row: AclRow::Role(Arc::clone(&role)), policies, roles: Vec::new() };
    Ok(json!(WireRole::of(&role, &linked)))
}

/// The role without its id.
fn validate(acl: &Acl, body: RoleDefinition) -> Result<AclRole, Reply> {
    let RoleDefinition { name, description, policies, service_identities, node_identities, templated_policies, .. } =
        body;
    if name.is_empty() {
        return Err(invalid_request("Invalid Role: no Name is set"));
    }
    if !is_valid_name(&name, NAME_MAX) {
        let why = "invalid Name. Only alphanumeric characters, '-' and '_' are allowed";
        return Err(invalid_request(format!("Invalid Role: {why}")));
    }

    let given =
        TokenDefinition { policies, service_identities, node_identities, templated_policies, ..Default::default() };
    let grants = grants::read(acl, &given, Grantee::Role)?;
    Ok(AclRole { name, description, grants, ..AclRole::default() })
}

pub(crate) fn delete(context: &Context<'_>, _: &Call, text: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let key = AclKey::Role(parse_id(require_present(text, "role ID")?).unwrap_or_default());
    Ok(Plan::Write(Command::Acl(AclCommand::Delete(key)), WriteAnswer::Boolean))
}
