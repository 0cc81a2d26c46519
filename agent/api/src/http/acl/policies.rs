//! `/v1/acl/policy` and `/v1/acl/policies`: named sets of rules.

use super::{
    invalid_id_error, invalid_request, is_ready_leader, parse_definition, parse_id, require_enabled, require_present,
};
use crate::acl::rules::Rules;
use crate::call::{Call, Plan, Reply, Shown, WriteAnswer};
use crate::http::handler::parse_document;
use crate::http::wire::WirePolicy;
use crate::http::{Context, options};
use lictor_bodies::acl::PolicyDefinition;
use lictor_catalog::model::AclPolicy;
use lictor_catalog::query::{AclBy, AclQuery};
use lictor_catalog::{AclCommand, AclKey, AclRow, Command, Query};
use serde_json::{Value, json};
use std::sync::Arc;
use uuid::Uuid;

const KIND: &str = "Policy";
/// Maximum length of a name in bytes.
const NAME_MAX: usize = 128;

pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    options::read(context, call, Query::Acl(AclQuery::Policies))
}

pub(crate) fn get(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let by = AclBy::Id(policy_id(text)?);
    options::read(context, call, Query::Acl(AclQuery::Policy(by)))
}

fn policy_id(text: &str) -> Result<Uuid, Reply> {
    parse_id(require_present(text, "policy ID")?).ok_or_else(|| invalid_id_error("policy"))
}

pub(crate) fn get_named(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let by = AclBy::Name(require_present(name, "policy Name")?.to_owned());
    options::read(context, call, Query::Acl(AclQuery::Policy(by)))
}

/// Creates a policy, or replaces the one in the path.
pub(crate) fn put(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }

    let body: PolicyDefinition = parse_definition(call, KIND)?;
    let given = &body.id;
    if text.is_empty() && !given.is_empty() {
        return Err(Reply::text(400, "Cannot specify the ID when creating a new policy"));
    }
    if !given.is_empty() && given != text {
        return Err(Reply::text(400, "Policy ID in URL and payload do not match"));
    }

    let mut policy = unparsed_policy(body);
    let acl = context.view.store.acl();
    let old = if text.is_empty() {
        None
    } else {
        policy.id = parse_id(text).ok_or_else(|| invalid_request("Policy ID invalid UUID"))?;
        Some(acl.policy(policy.id).ok_or_else(|| invalid_request(format!("cannot find policy {text}")))?)
    };

    check_name(&policy.name, old)?;
    if let Some(old) = old.filter(|old| AclPolicy::is_built_in(old.id))
        && (old.text != policy.text || old.datacenters != policy.datacenters)
    {
        let what = if old.datacenters == policy.datacenters { "Rules for the builtin" } else { "Datacenters of the" };
        return Err(invalid_request(format!("Changing the {what} {} policy is not permitted", old.name)));
    }

    let Rules { rules, ignored } = parse_rules(&policy)?;
    for ignored in ignored {
        tracing::warn!("policy {:?}: {ignored}", policy.name);
    }
    policy.rules = rules;

    let row = AclRow::Policy(Arc::new(policy));
    let command = if old.is_some() { AclCommand::Update(row) } else { AclCommand::Create(row) };
    Ok(Plan::Write(Command::Acl(command), WriteAnswer::Acl(Shown::Plain)))
}

/// Validates the definition of a new policy, and returns it as a read would show it.
pub fn normalize(body: &Value) -> Result<Value, Reply> {
    let policy = unparsed_policy(parse_document(body)?);
    check_name(&policy.name, None)?;
    parse_rules(&policy)?;
    Ok(json!(WirePolicy::from(&policy)))
}

/// The policy without its id and its parsed rules.
fn unparsed_policy(body: PolicyDefinition) -> AclPolicy {
    let PolicyDefinition { name, rules: text, description, datacenters, .. } = body;
    AclPolicy { name, text, description, datacenters, ..AclPolicy::default() }
}

fn parse_rules(policy: &AclPolicy) -> Result<Rules, Reply> {
    Rules::parse(&policy.text).map_err(|bad| invalid_request(bad.to_string()))
}

fn check_name(name: &str, old: Option<&Arc<AclPolicy>>) -> Result<(), Reply> {
    let invalid = |why: &str| Err(invalid_request(format!("Invalid Policy: {why}")));
    // The built-in management policy may keep its name.
    if old.is_some_and(|old| old.name == name && old.id == AclPolicy::MANAGEMENT) {
        return Ok(());
    }

    if name.is_empty() {
        return invalid("no Name is set");
    }
    if name.starts_with('/') || name.starts_with("builtin/") {
        return invalid("invalid Name. Names cannot be prefixed with '/' or 'builtin/'");
    }
    if name.len() > NAME_MAX {
        return invalid("invalid Name. Length must be greater than 0 and less than 128");
    }
    let plain = name.bytes().all(|c| c.is_ascii_alphanumeric() || matches!(c, b'-' | b'_' | b'/'));
    if !plain || name.matches('/').count() > 1 {
        return invalid("invalid Name. Only alphanumeric characters, a single '/', '-' and '_' are allowed");
    }
    Ok(())
}

pub(crate) fn delete(context: &Context<'_>, _: &Call, text: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }
    let id = policy_id(text)?;
    if AclPolicy::is_built_in(id) {
        let name = context.view.store.acl().policy(id).map_or("", |policy| &policy.name);
        return Err(invalid_request(format!("Delete operation not permitted on the builtin {name} policy")));
    }
    Ok(Plan::Write(Command::Acl(AclCommand::Delete(AclKey::Policy(id))), WriteAnswer::Boolean))
}
