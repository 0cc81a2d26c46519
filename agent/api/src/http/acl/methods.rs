//! `/v1/acl/auth-method`, `/v1/acl/binding-rule` and their lists: who may log in, and what a login grants.

use super::tokens::TOKEN_TTL_MIN;
use super::{
    invalid_request, is_ready_leader, is_valid_name, oidc, parse_definition, parse_id, require_enabled,
    require_present, templates,
};
use crate::acl::{AuthMethodError, Identity, KubernetesConfigError, Validator};
use crate::call::filter::Filter;
use crate::call::filter::shape::{Fields, KUBERNETES_LOGIN, LOGIN};
use crate::call::{Call, Plan, Reply, Shown, Verification, WriteAnswer};
use crate::http::{Context, options};
use lictor_base::time::format_duration;
use lictor_bodies::acl::{AuthMethodDefinition, BindingRuleDefinition};
use lictor_catalog::acl::is_identity_name;
use lictor_catalog::model::{AuthMethod, BindingRule, InterpolationError, interpolate};
use lictor_catalog::query::AclQuery;
use lictor_catalog::{AclCommand, AclKey, AclRow, Command, Query};
use std::sync::Arc;

const METHOD: &str = "AuthMethod";
const RULE: &str = "BindingRule";
/// Maximum length of the name of an auth method in bytes.
const NAME_MAX: usize = 128;

pub(crate) fn list(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    options::read(context, call, Query::Acl(AclQuery::Methods))
}

pub(crate) fn get(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    options::read(context, call, Query::Acl(AclQuery::Method(require_present(name, "auth method name")?.to_owned())))
}

/// Creates or replaces an auth method.
pub(crate) fn put(context: &Context<'_>, call: &Call, name: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }

    let body: AuthMethodDefinition = parse_definition(call, METHOD)?;
    let AuthMethodDefinition { name: given, token_locality: locality, config, display_name, description, .. } = body;
    if !name.is_empty() && !given.is_empty() && given != name {
        return Err(Reply::text(400, "AuthMethod Name in URL and payload do not match"));
    }
    let name = if given.is_empty() { name.to_owned() } else { given };
    let invalid = |why: String| invalid_request(format!("Invalid Auth Method: {why}"));
    if name.is_empty() {
        return Err(invalid("no Name is set".to_owned()));
    }
    if !is_valid_name(&name, NAME_MAX) {
        return Err(invalid("invalid Name. Only alphanumeric characters, '-' and '_' are allowed".to_owned()));
    }

    let kind = match (body.r#type, context.view.store.acl().method(&name)) {
        (kind, None) => kind,
        (kind, Some(old)) if kind.is_empty() || kind == old.kind => old.kind.clone(),
        _ => return Err(invalid_request("the Type field of an Auth Method is immutable")),
    };
    let validator = Validator::new(&kind, &config);
    // Consul reports a wrong type before the other fields, and a wrong configuration after them.
    if let Err(bad @ AuthMethodError::Type) = &validator {
        return Err(invalid(bad.to_string()));
    }

    if !matches!(locality.as_str(), "" | "local" | "global") {
        return Err(invalid("TokenLocality should be one of 'local' or 'global'".to_owned()));
    }
    let max_token_ttl = body.max_token_ttl.or_zero();
    if !max_token_ttl.is_zero() && max_token_ttl < TOKEN_TTL_MIN {
        let ttl = format_duration(max_token_ttl);
        let min = format_duration(TOKEN_TTL_MIN);
        return Err(invalid_request(format!("MaxTokenTTL {ttl} cannot be less than {min}")));
    }

    let config = config.to_string();
    let source = match validator.map_err(|bad| invalid(bad.to_string()))? {
        Validator::Jwt(trust) => trust.source().cloned(),
        Validator::Oidc(method) => oidc::require_level(context).map(|()| Some(method.source()))?,
        Validator::Kubernetes(cluster) => {
            let is_new = context.view.store.acl().method(&name).is_none_or(|old| old.config != config);
            if is_new && cluster.has_expired(context.unix_ms / 1000) {
                return Err(invalid(KubernetesConfigError::Expired.to_string()));
            }
            None
        }
    };

    let method =
        AuthMethod { name, kind, display_name, description, max_token_ttl, locality, config, ..AuthMethod::default() };
    let command = Command::Acl(AclCommand::Create(AclRow::Method(Arc::new(method))));
    Ok(match source {
        Some(source) => Plan::Verify(Box::new(Verification::Method(source, Box::new(command)))),
        None => Plan::Write(command, WriteAnswer::Acl(Shown::Plain)),
    })
}

/// Deletes an auth method, with its binding rules and the tokens of its logins.
pub(crate) fn delete(context: &Context<'_>, _: &Call, name: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let key = AclKey::Method(require_present(name, "auth method name")?.to_owned());
    Ok(Plan::Write(Command::Acl(AclCommand::Delete(key)), WriteAnswer::Boolean))
}

pub(crate) fn list_rules(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let method = call.params.get("authmethod").filter(|name| !name.is_empty()).map(str::to_owned);
    options::read(context, call, Query::Acl(AclQuery::Bindings { method }))
}

pub(crate) fn get_rule(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    options::read(
        context,
        call,
        Query::Acl(AclQuery::Binding(parse_id(require_present(text, "binding rule ID")?).unwrap_or_default())),
    )
}

/// Creates a binding rule, or replaces the one in the path.
pub(crate) fn put_rule(context: &Context<'_>, call: &Call, text: &str) -> Result<Plan, Reply> {
    if !is_ready_leader(context)? {
        return Ok(Plan::Leader);
    }

    let body: BindingRuleDefinition = parse_definition(call, RULE)?;
    if !body.id.is_empty() && body.id != text {
        return Err(Reply::text(400, "BindingRule ID in URL and payload do not match"));
    }

    let acl = context.view.store.acl();
    let old = if text.is_empty() {
        None
    } else {
        let id = parse_id(text).ok_or_else(|| invalid_request("Binding Rule ID invalid UUID"))?;
        Some(acl.binding(id).ok_or_else(|| invalid_request(format!("cannot find binding rule {text}")))?)
    };

    let named = body.auth_method;
    let method = match old {
        Some(old) if named.is_empty() => old.method.clone(),
        Some(old) if named != old.method => {
            return Err(invalid_request("the AuthMethod field of an Binding Rule is immutable"));
        }
        _ => named,
    };

    let rule = BindingRule {
        id: old.map(|old| old.id).unwrap_or_default(),
        description: body.description,
        method,
        selector: body.selector,
        kind: body.bind_type,
        name: body.bind_name,
        variable: body.bind_vars.map(|variables| variables.name),
        ..BindingRule::default()
    };
    validate_rule(context, &rule)?;

    let row = AclRow::Binding(Arc::new(rule));
    let command = if old.is_some() { AclCommand::Update(row) } else { AclCommand::Create(row) };
    Ok(Plan::Write(Command::Acl(command), WriteAnswer::Acl(Shown::Plain)))
}

pub(crate) fn delete_rule(context: &Context<'_>, _: &Call, text: &str) -> Result<Plan, Reply> {
    require_enabled(context)?;
    let key = AclKey::Binding(parse_id(require_present(text, "binding rule ID")?).unwrap_or_default());
    Ok(Plan::Write(Command::Acl(AclCommand::Delete(key)), WriteAnswer::Boolean))
}

/// Validates a binding rule against a placeholder identity of its auth method.
fn validate_rule(context: &Context<'_>, rule: &BindingRule) -> Result<(), Reply> {
    let invalid = |why: &str| invalid_request(format!("Invalid Binding Rule: {why}"));
    if rule.method.is_empty() {
        return Err(invalid("no AuthMethod is set"));
    }
    let method = context.view.store.acl().method(&rule.method);
    let method =
        method.ok_or_else(|| invalid_request(format!("cannot find auth method with name {:?}", rule.method)))?;

    let blank = Validator::of(method).map_err(|bad| invalid(&bad.to_string()))?.blank();
    if !rule.selector.is_empty() {
        Filter::compile(&rule.selector, fields(&blank))
            .map_err(|bad| invalid_request(format!("invalid Binding Rule: Selector is invalid: {}", bad.cause())))?;
    }

    if rule.kind.is_empty() {
        return Err(invalid("no BindType is set"));
    }
    if rule.name.is_empty() {
        return Err(invalid("no BindName is set"));
    }
    if rule.variable.is_some() && rule.kind != "templated-policy" {
        let why = "BindVars cannot be set when bind type is not templated-policy.";
        return Err(invalid_request(format!("invalid Binding Rule: {why}")));
    }

    let failed = |why: String| invalid_binding(&format!("failed to validate bindType {:?}: {why}", rule.kind));
    match rule.kind.as_str() {
        "service" | "node" | "role" | "policy" => {
            let name =
                interpolate_identity(&rule.name, &blank, "x").map_err(|bad| failed(interpolation_error(&bad)))?;
            let plain = matches!(rule.kind.as_str(), "role" | "policy") || is_identity_name(&name);
            if plain { Ok(()) } else { Err(failed(format!("invalid bind name: {:?}", rule.name))) }
        }
        "templated-policy" => {
            let Some(template) = templates::named(&rule.name) else {
                let why = "Bind name for templated-policy bind type does not match existing template name";
                return Err(failed(format!("{why}: {}", rule.name)));
            };
            let variable = match &rule.variable {
                None if template.takes_name() => {
                    let why = "1 error occurred:\n\t* it needs a name in BindVars\n\n";
                    return Err(failed(format!("templated policy failed validation: {why}")));
                }
                variable => variable.as_deref().unwrap_or_default(),
            };
            let name = interpolate_identity(variable, &blank, "x").map_err(|bad| failed(interpolation_error(&bad)))?;
            templates::check(template, &name).map_err(|error| failed(error.to_string()))
        }
        kind => Err(invalid_binding(&format!("invalid Binding Rule: unknown BindType {kind:?}"))),
    }
}

fn invalid_binding(why: &str) -> Reply {
    invalid_request(format!("Invalid Binding Rule: invalid BindName or BindVars: {why}"))
}

fn interpolation_error(bad: &InterpolationError) -> String {
    format!("error interpreting template: {bad}")
}

/// Substitutes an identity's variables into `text`. An empty variable is replaced by `blank`.
pub(super) fn interpolate_identity(text: &str, identity: &Identity, blank: &str) -> Result<String, InterpolationError> {
    interpolate(text, |expression| {
        let value = identity.variable(expression);
        let known =
            value.ok_or_else(|| InterpolationError::Evaluation(format!("unknown variable accessed: {expression}")))?;
        Ok(if known.is_empty() { blank } else { known })
    })
}

/// The fields of an identity that a binding rule's selector may use.
pub(super) const fn fields(identity: &Identity) -> Fields {
    match identity {
        Identity::Jwt(_) => LOGIN,
        Identity::Kubernetes { .. } => KUBERNETES_LOGIN,
    }
}
