//! Imports policies, roles, tokens, auth methods and binding rules, which link by ID and may come in any order.

use super::state::{RowError, State, indexes, uuid};
use crate::report::Reason;
use lictor_api::acl::rules::Rules;
use lictor_api::acl::{check_method, digest};
use lictor_api::http::acl::{templates, tokens};
use lictor_api::http::wire::read_rfc3339;
use lictor_base::json::Object;
use lictor_catalog::model::{
    AclPolicy, AclRole, AuthMethod, BindingRule, Grants, NodeIdentity, ServiceIdentity, TemplatedPolicy, Token,
    TokenSpelling,
};
use lictor_catalog::store::{Acl, ImportRow};
use lictor_catalog::{AclRow, Index};
use serde_json::Value;
use std::sync::Arc;
use uuid::Uuid;

const METHODS: Reason = Reason::skipped("auth methods", "lictor cannot check their logins; their tokens still work");
const BINDING_RULES: Reason = Reason::skipped("binding rules", "their auth method was skipped");
const LEGACY_TOKENS: Reason =
    Reason::changed("legacy tokens", "their own rules no longer apply; link a policy to each accessor");
const IGNORED_RULES: Reason = Reason::changed("parts of policies", "they have no effect, as in Consul");
const TEMPLATES: Reason = Reason::changed("templated policies", "lictor does not know them, so they grant nothing");
const RENAMED: Reason = Reason::changed("datacenter names", "requests and DNS names with the old one fail");
const OTHER_DATACENTER: Reason = Reason::changed(
    "policies, roles and tokens",
    "they name the old datacenter but not this one, and do not apply there",
);

/// Imports the index of the ACL bootstrap. No other index that Consul records is needed, since the others can be
/// derived from the rows.
pub(super) fn bootstrap_index(state: &mut State, record: &Value) -> Result<(), RowError> {
    let row = Object::of(record)?;
    if row.string("Key")? == "acl-token-bootstrap" {
        let index = row.number("Value", u64::MAX)?.unwrap_or_default();
        state.import.insert(ImportRow::AclBootstrap(Index(index)));
    }
    Ok(())
}

pub(super) fn policy(state: &mut State, record: &Value) -> Result<(), RowError> {
    let row = Object::of(record)?;
    let id = uuid(&row, "ID")?;
    let name = row.string("Name")?;
    let text = row.string("Rules")?;
    let Rules { rules, ignored } =
        if AclPolicy::is_built_in(id) { Rules::default() } else { Rules::parse_stored(&text)? };
    for ignored in ignored {
        state.report.add(IGNORED_RULES, format_args!("{name}: {ignored}"));
    }

    let description = row.string("Description")?;
    let datacenters = row.strings("Datacenters")?;
    let (create_index, modify_index) = indexes(&row)?;
    let policy = AclPolicy { id, name, description, text, rules, datacenters, create_index, modify_index };
    state.import.insert(ImportRow::Acl(AclRow::Policy(Arc::new(policy))));
    Ok(())
}

pub(super) fn role(state: &mut State, record: &Value) -> Result<(), RowError> {
    let row = Object::of(record)?;
    let (create_index, modify_index) = indexes(&row)?;
    let role = AclRole {
        id: uuid(&row, "ID")?,
        name: row.string("Name")?,
        description: row.string("Description")?,
        grants: grants(state, &row)?,
        create_index,
        modify_index,
    };
    state.import.insert(ImportRow::Acl(AclRow::Role(Arc::new(role))));
    Ok(())
}

pub(super) fn token(state: &mut State, record: &Value) -> Result<(), RowError> {
    let row = Object::of(record)?;
    let secret = row.string("SecretID")?;
    let creation = row.string("CreateTime")?;
    let expiry = row.string("ExpirationTime")?;
    if secret.is_empty() {
        return Err(RowError::Invalid("SecretID"));
    }

    let expires_ms = (!expiry.is_empty()).then(|| read_rfc3339(&expiry).ok_or(RowError::Invalid("ExpirationTime")));
    let (create_index, modify_index) = indexes(&row)?;
    let accessor = row.string("AccessorID")?;
    let secret_digest = digest(&secret);
    let token = Token {
        // A legacy token may not have its accessor yet, so one is derived from the secret's digest.
        accessor: match secret_digest.first_chunk() {
            Some(bytes) if accessor.is_empty() => Uuid::from_bytes(*bytes),
            _ => uuid(&row, "AccessorID")?,
        },
        digest: secret_digest,
        secret: secret.into(),
        description: row.string("Description")?,
        grants: grants(state, &row)?,
        local: row.boolean("Local")?,
        method: row.string("AuthMethod")?,
        created_ms: read_rfc3339(&creation).unwrap_or_default(),
        expires_ms: expires_ms.transpose()?,
        create_index,
        modify_index,
    };

    if !row.string("Rules")?.is_empty() {
        state.report.add(LEGACY_TOKENS, token.accessor);
    }
    state.import.insert(ImportRow::Acl(tokens::spelled(token, TokenSpelling { accessor, creation, expiry })));
    Ok(())
}

fn grants(state: &mut State, row: &Object<'_>) -> Result<Grants, RowError> {
    let links = |name| row.objects(name)?.iter().map(|link| uuid(link, "ID")).collect::<Result<Vec<_>, RowError>>();
    let mut grants = Grants { policies: links("Policies")?, roles: links("Roles")?, ..Grants::default() };

    for identity in row.objects("ServiceIdentities")? {
        let service = identity.string("ServiceName")?;
        let datacenters = identity.strings("Datacenters")?;
        grants.services.push(ServiceIdentity { service, datacenters });
    }
    for identity in row.objects("NodeIdentities")? {
        let node = identity.string("NodeName")?;
        let datacenter = identity.string("Datacenter")?;
        grants.nodes.push(NodeIdentity { node, datacenter });
    }

    for policy in row.objects("TemplatedPolicies")? {
        let template_name = policy.string("TemplateName")?;
        let Some(template) = templates::named(&template_name) else {
            state.report.add(TEMPLATES, template_name);
            continue;
        };
        let name = variable(&policy, "TemplateVariables")?;
        let name = if template.takes_name() { name.unwrap_or_default() } else { String::new() };
        grants.templates.push(TemplatedPolicy { template, name, datacenters: policy.strings("Datacenters")? });
    }
    Ok(grants)
}

/// Reads `Name`, the only variable of policy templates, from the object in `field`.
fn variable(row: &Object<'_>, field: &str) -> Result<Option<String>, RowError> {
    Ok(row.object(field)?.map(|variables| variables.string("Name")).transpose()?)
}

pub(super) fn auth_method(state: &mut State, record: &Value) -> Result<(), RowError> {
    let row = Object::of(record)?;
    let name = row.string("Name")?;
    let kind = row.string("Type")?;
    let config = &record["Config"];
    if let Err(cause) = check_method(&kind, config) {
        state.report.add(METHODS, format_args!("{name}: {cause}"));
        return Ok(());
    }

    let (create_index, modify_index) = indexes(&row)?;
    let method = AuthMethod {
        name,
        kind,
        display_name: row.string("DisplayName")?,
        description: row.string("Description")?,
        max_token_ttl: row.duration("MaxTokenTTL")?.unwrap_or_default(),
        locality: row.string("TokenLocality")?,
        config: config.to_string(),
        create_index,
        modify_index,
    };
    state.import.insert(ImportRow::Acl(AclRow::Method(Arc::new(method))));
    Ok(())
}

pub(super) fn binding_rule(state: &mut State, record: &Value) -> Result<(), RowError> {
    let row = Object::of(record)?;
    let (create_index, modify_index) = indexes(&row)?;
    state.binding_rules.push(BindingRule {
        id: uuid(&row, "ID")?,
        description: row.string("Description")?,
        method: row.string("AuthMethod")?,
        selector: row.string("Selector")?,
        kind: row.string("BindType")?,
        name: row.string("BindName")?,
        variable: variable(&row, "BindVars")?,
        create_index,
        modify_index,
    });
    Ok(())
}

/// Completes the ACL tables once all records were read. `datacenter` is the name of the new cluster's datacenter.
pub(super) fn finish(state: &mut State, datacenter: Option<&str>) {
    for mut rule in std::mem::take(&mut state.binding_rules) {
        // Consul compares the names of auth methods regardless of case.
        let acl = state.import.store().acl();
        let method = acl.method(&rule.method);
        match method.or_else(|| acl.methods().find(|method| method.name.eq_ignore_ascii_case(&rule.method))) {
            Some(method) => {
                rule.method.clone_from(&method.name);
                state.import.insert(ImportRow::Acl(AclRow::Binding(Arc::new(rule))));
            }
            None => state.report.add(BINDING_RULES, rule.id),
        }
    }

    let acl = state.import.store().acl().clone();
    // A secondary datacenter's snapshot has tokens but no bootstrap record. Add one, or any caller could bootstrap ACLs
    // and get a management token.
    if acl.bootstrapped() == Index(0) && acl.tokens().any(|token| token.accessor != Token::ANONYMOUS) {
        state.import.insert(ImportRow::AclBootstrap(state.last_index.max(Index(1))));
    }
    if acl.is_founded() {
        // Releases before 1.17 lack the read-only policy.
        state.import.complete_acl();
    }

    if let Some(new) = datacenter.filter(|new| !state.datacenter.is_empty() && *new != state.datacenter) {
        state.report.add(RENAMED, format_args!("{} becomes {new}", state.datacenter));
        for name in restricted(&acl, &state.datacenter, new) {
            state.report.add(OTHER_DATACENTER, name);
        }
    }
}

/// The names of the rows that apply in the datacenter `old`, wholly or in part, but not in `new`.
fn restricted(acl: &Acl, old: &str, new: &str) -> Vec<String> {
    let is_lost = |names: &[String]| names.iter().any(|name| name == old) && !names.iter().any(|name| name == new);
    let loses = |grants: &Grants| {
        grants.services.iter().any(|identity| is_lost(&identity.datacenters))
            || grants.nodes.iter().any(|identity| identity.datacenter == old)
            || grants.templates.iter().any(|policy| is_lost(&policy.datacenters))
    };
    let policies = acl.policies().filter(|row| is_lost(&row.datacenters)).map(|row| format!("policy {}", row.name));
    let roles = acl.roles().filter(|row| loses(&row.grants)).map(|row| format!("role {}", row.name));
    let tokens = acl.tokens().filter(|row| loses(&row.grants)).map(|row| format!("token {}", row.accessor));
    policies.chain(roles).chain(tokens).collect()
}
