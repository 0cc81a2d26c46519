//! `/v1/internal/acl/authorize` and `/v1/acl/why`: tests a token's permissions without using them.

use super::{parse_id, require_enabled};
use crate::acl::Principal;
use crate::call::{Call, Plan, Reply};
use crate::http::handler::checked_json;
use crate::http::wire::UNKNOWN_TOKEN;
use crate::http::{Context, wire};
use lictor_base::json::Object;
use lictor_bodies::acl::AclQuestion;
use lictor_catalog::Authorizer as _;
use lictor_catalog::acl::{Access, Resource, Right};
use lictor_catalog::model::{AclPolicy, Token};
use schemars::JsonSchema;
use serde::Serialize;

/// Maximum number of questions in one request.
const QUESTIONS_MAX: usize = 64;

/// A permission, and whether the token has it.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclDecision")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct Decision {
    resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    segment: String,
    access: String,
    allow: bool,
}

pub(crate) fn authorize(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let body = checked_json::<AclQuestion>(call).map_err(super::body_error)?;
    let questions = body.as_array().map(Vec::as_slice).unwrap_or_default();
    if questions.len() > QUESTIONS_MAX {
        return Err(Reply::text(400, format!("Refusing to process more than {QUESTIONS_MAX} authorizations at once")));
    }
    let decisions =
        questions.iter().map(|question| decide(context, Object::decode(question).map_err(super::body_error)?));
    let decisions = decisions.collect::<Result<Vec<_>, Reply>>()?;
    Ok(Plan::Answer(wire::reply(context, call, &decisions)))
}

/// The reason why a token is allowed or denied access.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclReason")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct Reason {
    allow: bool,
    /// The deciding rule. If there is none, the default policy applies.
    rule: Option<String>,
    /// The names of the policies that have this rule.
    policies: Vec<String>,
    /// A rule that would allow it.
    missing: Option<String>,
}

/// Why the client's token, or another one, allows something or does not.
pub(crate) fn why(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;

    let text = |name| call.params.get(name).unwrap_or_default();
    let (of, wanted) = parse_permission(text("resource"), text("access"))?;
    let name = if of.has_names() { text("segment") } else { "" };
    let keeps_access = wanted != Access::List || context.facts.config.acl.list_keys;
    let wanted = if keeps_access { wanted } else { Access::Read };

    let accessor = match (text("accessor"), &context.speaker.who) {
        ("", Principal::Token(own)) => *own,
        ("", _) => Token::ANONYMOUS,
        (other, _) => {
            context.require(Access::Read, Resource::Acl, "")?;
            parse_id(other).ok_or_else(|| super::invalid_id_error("token"))?
        }
    };

    let acl = context.view.store.acl();
    let config = &context.facts.config;
    let token = acl.token(accessor).filter(|token| !token.has_expired(context.unix_ms));
    let token = token.ok_or_else(|| Reply::text(403, UNKNOWN_TOKEN))?;

    let rights = acl.rights(&token.grants, &config.datacenter, config.acl.open);
    let rule = rights.decisive(of, name);
    let has = |policy: &AclPolicy| rule.as_ref().is_some_and(|rule| policy.rules.contains(rule));
    let policies = acl.expanded(&token.grants, &config.datacenter);
    let allow = rights.allows(wanted, of, name);
    let reason = Reason {
        allow,
        policies: policies.iter().filter(|policy| has(policy)).map(|policy| policy.name.clone()).collect(),
        rule: rule.map(|rule| rule.to_string()),
        missing: (!allow).then(|| Right::new(wanted, of, name).rule().to_string()),
    };
    Ok(Plan::Answer(wire::reply(context, call, &reason)))
}

/// Parses the names of a resource and an access level.
fn parse_permission(resource: &str, access: &str) -> Result<(Resource, Access), Reply> {
    let unknown = || Reply::text(400, format!("Invalid ACL resource requested: {resource:?}"));
    let of = Resource::named(resource).ok_or_else(unknown)?;
    let wanted = match access.to_ascii_lowercase().as_str() {
        "read" => Access::Read,
        "write" => Access::Write,
        "list" if of == Resource::Key => Access::List,
        _ => return Err(Reply::text(400, format!("Invalid access level for {resource} resource: {access}"))),
    };
    Ok((of, wanted))
}

fn decide(context: &Context<'_>, question: AclQuestion) -> Result<Decision, Reply> {
    let AclQuestion { resource, segment, access } = question;
    let (of, wanted) = parse_permission(&resource, &access)?;
    let allow = context.speaker.may.allows(wanted, of, if of.has_names() { &segment } else { "" });
    Ok(Decision { resource, segment, access, allow })
}
