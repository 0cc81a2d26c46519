//! `/v1/acl/role` and `/v1/acl/roles`: what several tokens have in common.

use super::grants::{self, Of};
use super::{body, enabled, field, id, is_plain, leads, present, wrong};
use crate::call::{Call, Plan, Reply, Shown, WriteAnswer};
use crate::http::openapi::acl::RoleDefinition;
use crate::http::{Context, options};
use lictor_base::json::Object;
use lictor_catalog::model::AclRole;
use lictor_catalog::query::{AclBy, AclQuery};
use lictor_catalog::{AclCommand, AclKey, AclRow, Command, Query};
use std::sync::Arc;

const KIND: &str = "Role";
/// Maximum length of a name in bytes.
const NAME_MAX: usize = 256;

pub fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    let policy = super::wanted(call, "policy", "role")?;
    options::read(context, call, Query::Acl(AclQuery::Roles { policy }))
}

pub fn get(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    let by = AclBy::Id(id(present(text, "role ID")?).unwrap_or_default());
    options::read(context, call, Query::Acl(AclQuery::Role(by)))
}

pub fn get_named(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    let by = AclBy::Name(present(name, "role Name")?.to_owned());
    options::read(context, call, Query::Acl(AclQuery::Role(by)))
}

/// Creates a role, or replaces the one in the path.
pub fn put(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    if !leads(context)? {
        return Ok(Plan::Leader);
    }
    let value = body::<RoleDefinition>(call, KIND)?;
    let object = Object::of(&value).map_err(field(KIND))?;
    let string = |name| object.string(name).map_err(field(KIND));
    let given = string("ID")?;
    if !given.is_empty() && given != text {
        return Err(Reply::text(400, "Role ID in URL and payload do not match"));
    }
    let acl = context.view.store.acl();
    let role_id = if text.is_empty() {
        None
    } else {
        let id = id(text).ok_or_else(|| wrong("Role ID invalid UUID"))?;
        Some(acl.role(id).ok_or_else(|| wrong(format!("cannot find role {text}")))?.id)
    };
    let name = string("Name")?;
    if name.is_empty() {
        return Err(wrong("Invalid Role: no Name is set"));
    }
    if !is_plain(&name, NAME_MAX) {
        let why = "invalid Name. Only alphanumeric characters, '-' and '_' are allowed";
        return Err(wrong(format!("Invalid Role: {why}")));
    }
    let grants = grants::read(acl, &object, Of::Role)?;
    let id = role_id.unwrap_or_default();
    let description = string("Description")?;
    let row = AclRow::Role(Arc::new(AclRole { id, name, description, grants, ..AclRole::default() }));
    let command = if role_id.is_some() { AclCommand::Update(row) } else { AclCommand::Create(row) };
    Ok(Plan::Write(Command::Acl(command), WriteAnswer::Acl(Shown::Plain)))
}

pub fn delete(context: &Context<'_>, _: &Call, text: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    let key = AclKey::Role(id(present(text, "role ID")?).unwrap_or_default());
    Ok(Plan::Write(Command::Acl(AclCommand::Delete(key)), WriteAnswer::Boolean))
}
