//! `/v1/acl/login` and `/v1/acl/logout`: exchanges an external identity for a token, and deletes that token.

use super::methods::{fields, interpolate_identity};
use super::{body_error, invalid_request, is_ready_leader, require_enabled, templates};
use crate::acl::{Identity, PERMISSION_DENIED, Principal, Validator};
use crate::call::filter::Filter;
use crate::call::{Call, Login, Plan, Reply, Shown, Verification, WriteAnswer};
use crate::http::Context;
use crate::http::handler::decode_body;
use lictor_bodies::acl::LoginRequest;
use lictor_catalog::acl::{PolicyTemplate, is_identity_name};
use lictor_catalog::command::HOLDER_LEVEL;
use lictor_catalog::model::{AuthMethod, BindingRule, Grants, NodeIdentity, ServiceIdentity, TemplatedPolicy, Token};
use lictor_catalog::store::Acl;
use lictor_catalog::{AclCommand, AclKey, AclRow, Command, Store};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The lifetime of a person's token, unless its auth method has a `MaxTokenTTL`.
const PERSON_TTL: Duration = Duration::from_hours(12);

pub(crate) fn login(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }

    let request: LoginRequest = decode_body(call).map_err(body_error)?;
    let login = Login {
        method: find_method(context, &request.auth_method)?,
        bearer: request.bearer_token.into(),
        meta: request.meta,
    };

    let claims = match Validator::of(&login.method).map_err(|bad| invalid_request(bad.to_string()))? {
        Validator::Jwt(trust) if trust.source().is_none() => {
            trust.claims(login.bearer.reveal(), context.unix_ms / 1000)
        }
        _ => return Ok(Plan::Verify(Box::new(Verification::Login(login)))),
    };

    let identity = Identity::Jwt(claims.map_err(|bad| invalid_request(bad.to_string()))?);
    let datacenter = &context.facts.config.datacenter;
    let command = token(&context.view.store, &login.method, &login.meta, &identity, datacenter, context.unix_ms);
    Ok(Plan::Granted(command.ok_or_else(|| Reply::text(403, PERMISSION_DENIED))?, WriteAnswer::Acl(Shown::Plain)))
}

pub(super) fn find_method(context: &Context<'_>, name: &str) -> Result<Arc<AuthMethod>, Reply> {
    let method = context.view.store.acl().method(name).cloned();
    method.ok_or_else(|| Reply::text(403, format!("ACL not found: auth method {name:?} not found")))
}

/// Builds the command that creates the token of a verified identity; `None` if no binding rule grants it anything.
pub fn token(
    store: &Store,
    method: &AuthMethod,
    meta: &BTreeMap<String, String>,
    identity: &Identity,
    datacenter: &str,
    unix_ms: u64,
) -> Option<Command> {
    let grants = apply_binding_rules(store.acl(), &method.name, identity, datacenter);
    if grants == Grants::default() {
        return None;
    }

    let is_person = method.kind == AuthMethod::OIDC;
    let meta_suffix = if meta.is_empty() { String::new() } else { format!(": {}", serde_json::json!(meta)) };
    let ttl = if is_person && method.max_token_ttl.is_zero() { PERSON_TTL } else { method.max_token_ttl };
    let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
    let token = Arc::new(Token {
        description: format!("token created via {}login{meta_suffix}", if is_person { "OIDC " } else { "" }),
        grants,
        local: method.locality != "global",
        method: method.name.clone(),
        created_ms: unix_ms,
        expires_ms: (ttl_ms > 0).then(|| unix_ms.saturating_add(ttl_ms)),
        ..Token::default()
    });

    let row = match identity.holder() {
        Some(holder) if store.feature_level() >= HOLDER_LEVEL => AclRow::HeldToken(token, Arc::new(holder)),
        _ => AclRow::Token(token),
    };
    Some(Command::Acl(AclCommand::Create(row)))
}

/// The union of what an auth method's binding rules grant to this identity. Missing roles and policies are skipped,
/// as are invalid service and node names.
fn apply_binding_rules(acl: &Acl, method: &str, identity: &Identity, datacenter: &str) -> Grants {
    let mut grants = Grants::default();
    for rule in acl.bindings().filter(|rule| rule.method == method && selector_matches(rule, identity)) {
        let text = match &rule.variable {
            Some(variable) if rule.kind == "templated-policy" => variable,
            _ => &rule.name,
        };
        let Ok(name) = interpolate_identity(text, identity, "") else { continue };

        match rule.kind.as_str() {
            "policy" => push_unique(&mut grants.policies, acl.policy_named(&name).map(|policy| policy.id)),
            "role" => push_unique(&mut grants.roles, acl.role_named(&name).map(|role| role.id)),
            "service" if is_identity_name(&name) => {
                push_unique(&mut grants.services, Some(ServiceIdentity { service: name, datacenters: Vec::new() }));
            }
            "node" if is_identity_name(&name) => {
                push_unique(&mut grants.nodes, Some(NodeIdentity { node: name, datacenter: datacenter.to_owned() }));
            }
            "templated-policy" => {
                let template = templates::named(&rule.name);
                let fits = template.filter(|template| templates::check(*template, &name).is_ok());
                let name = if template.is_some_and(PolicyTemplate::takes_name) { name } else { String::new() };
                let given = fits.map(|template| TemplatedPolicy { template, name, datacenters: Vec::new() });
                push_unique(&mut grants.templates, given);
            }
            _ => {}
        }
    }
    grants
}

/// Appends `new` unless it is already present.
fn push_unique<T: PartialEq>(all: &mut Vec<T>, new: Option<T>) {
    if let Some(new) = new.filter(|new| !all.contains(new)) {
        all.push(new);
    }
}

/// Whether a binding rule applies to this identity.
fn selector_matches(rule: &BindingRule, identity: &Identity) -> bool {
    rule.selector.is_empty()
        || Filter::cached(&rule.selector, fields(identity)).is_ok_and(|selector| selector.keeps(identity))
}

/// Deletes the caller's token.
pub(crate) fn logout(context: &Context<'_>, _: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let Principal::Token(accessor) = context.speaker.who else {
        return Err(Reply::text(401, "Supplied token does not exist"));
    };
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }
    if context.view.store.acl().token(accessor).is_none_or(|token| token.method.is_empty()) {
        return Err(Reply::text(403, "Permission denied: token wasn't created via login"));
    }
    Ok(Plan::Granted(Command::Acl(AclCommand::Delete(AclKey::Token(accessor))), WriteAnswer::Boolean))
}
