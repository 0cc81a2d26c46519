//! Policies, roles, tokens, auth methods and binding rules.

use super::{Each, Encoded, go};
use crate::acl::digest;
use crate::call::{Encoding, Form, Shown};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_base::date::rfc3339;
use lictor_base::time::format_duration;
use lictor_catalog::acl::PolicyTemplate;
use lictor_catalog::model::{
    AclPolicy, AclRole, AuthMethod, BindingRule, Grants, NodeIdentity, ServiceIdentity, TemplatedPolicy, Token,
    TokenSpelling,
};
use lictor_catalog::query::{AclQuery, Linked};
use lictor_catalog::{AclRow, Query};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

/// Rough size of a row in bytes.
const ROW_SIZE: usize = 512;

/// A reference to a policy or role.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclLink")]
#[serde(rename_all = "PascalCase")]
struct WireLink<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
}

fn links(named: &[(Uuid, String)]) -> Vec<WireLink<'_>> {
    named.iter().map(|(id, name)| WireLink { id: *id, name }).collect()
}

/// A policy.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclPolicy")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WirePolicy<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    description: &'a str,
    rules: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
    hash: String,
    create_index: u64,
    modify_index: u64,
}

/// A policy in a list, which lacks its rules.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclPolicyListed")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WirePolicyListed<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    description: &'a str,
    datacenters: Option<&'a [String]>,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

/// A content hash, by which clients detect changes.
fn hash(content: &impl Serialize) -> String {
    let bytes = go::to_vec(content, false, ROW_SIZE);
    STANDARD.encode(digest(&String::from_utf8_lossy(&bytes)))
}

impl<'a> From<&'a AclPolicy> for WirePolicy<'a> {
    fn from(policy: &'a AclPolicy) -> Self {
        let AclPolicy { id, name, description, text, rules: _, datacenters, create_index, modify_index } = policy;
        Self {
            id: *id,
            name,
            description,
            rules: text,
            datacenters,
            hash: hash(&(name, description, text, datacenters)),
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}

impl<'a> From<&'a AclPolicy> for WirePolicyListed<'a> {
    fn from(policy: &'a AclPolicy) -> Self {
        let WirePolicy { id, name, description, rules: _, datacenters, hash, create_index, modify_index } =
            WirePolicy::from(policy);
        let datacenters = Some(datacenters).filter(|names| !names.is_empty());
        Self { id, name, description, datacenters, hash, create_index, modify_index }
    }
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclServiceIdentity")]
#[serde(rename_all = "PascalCase")]
struct WireServiceIdentity<'a> {
    service_name: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclNodeIdentity")]
#[serde(rename_all = "PascalCase")]
struct WireNodeIdentity<'a> {
    node_name: &'a str,
    datacenter: &'a str,
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclTemplatedPolicy")]
#[serde(rename_all = "PascalCase")]
struct WireTemplatedPolicy<'a> {
    #[serde(rename = "TemplateID")]
    template_id: Uuid,
    template_name: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    template_variables: Option<WireVariables<'a>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
}

#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclVariables")]
struct WireVariables<'a> {
    name: &'a str,
}

/// The grants of a token or role, such as policies and identities. Empty lists are omitted.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclGrants")]
#[serde(rename_all = "PascalCase")]
struct WireGrants<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<WireLink<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<WireLink<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_identities: Vec<WireServiceIdentity<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node_identities: Vec<WireNodeIdentity<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<WireTemplatedPolicy<'a>>,
}

impl<'a> WireGrants<'a> {
    fn of(grants: &'a Grants, linked: &'a Linked) -> Self {
        let Grants { policies: _, roles: _, services, nodes, templates } = grants;
        let service = |ServiceIdentity { service, datacenters }: &'a _| WireServiceIdentity {
            service_name: service,
            datacenters,
        };
        let node = |NodeIdentity { node, datacenter }: &'a _| WireNodeIdentity { node_name: node, datacenter };
        let templates = templates.iter().map(|TemplatedPolicy { template, name, datacenters }| WireTemplatedPolicy {
            template_id: template.id(),
            template_name: template.name(),
            template_variables: template.takes_name().then_some(WireVariables { name }),
            datacenters,
        });

        Self {
            policies: links(&linked.policies),
            roles: links(&linked.roles),
            service_identities: services.iter().map(service).collect(),
            node_identities: nodes.iter().map(node).collect(),
            templated_policies: templates.collect(),
        }
    }
}

/// A role.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclRole")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireRole<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    description: &'a str,
    #[serde(flatten)]
    grants: WireGrants<'a>,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

impl<'a> WireRole<'a> {
    pub(in crate::http) fn of(role: &'a AclRole, linked: &'a Linked) -> Self {
        let AclRole { id, name, description, grants, create_index, modify_index } = role;
        let grants = WireGrants::of(grants, linked);
        Self {
            id: *id,
            name,
            description,
            hash: hash(&(name, description, &grants)),
            grants,
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}

/// A token.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclToken")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireToken<'a> {
    /// A copy of the secret ID, only in the bootstrap response.
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(rename = "AccessorID")]
    #[schemars(with = "Uuid")]
    accessor: String,
    #[serde(rename = "SecretID")]
    secret: &'a str,
    description: &'a str,
    #[serde(flatten)]
    grants: WireGrants<'a>,
    local: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    auth_method: &'a str,
    /// The person who has signed in. With `?holder`, other logins have it too.
    #[serde(skip_serializing_if = "Option::is_none")]
    holder: Option<WireHolder<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_time: Option<String>,
    create_time: String,
    hash: String,
    create_index: u64,
    modify_index: u64,
}

/// The identity behind a login. The subject identifies it among the logins of one auth method.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclTokenHolder")]
#[serde(rename_all = "PascalCase")]
struct WireHolder<'a> {
    name: &'a str,
    subject: &'a str,
}

impl<'a> WireHolder<'a> {
    /// By default only people are shown, so that the tokens of other logins look as in Consul.
    fn of(row: &'a AclRow, form: &Form) -> Option<Self> {
        let AclRow::HeldToken(_, holder) = row else { return None };
        (holder.is_person || *form == Form::Holders).then_some(Self { name: &holder.name, subject: &holder.subject })
    }
}

impl<'a> WireToken<'a> {
    fn of(token: &'a Token, linked: &'a Linked, form: &Form) -> Self {
        let Token {
            accessor,
            secret,
            digest: _,
            description,
            grants,
            local,
            method,
            created_ms,
            expires_ms,
            create_index,
            modify_index,
        } = token;

        let grants = WireGrants::of(grants, linked);
        let written = match &linked.row {
            AclRow::SpelledToken(_, spelling) => &**spelling,
            _ => &TokenSpelling::default(),
        };
        let prefer = |written: &str, usual| if written.is_empty() { usual } else { written.to_owned() };

        Self {
            id: None,
            accessor: prefer(&written.accessor, accessor.to_string()),
            secret: secret.reveal(),
            description,
            hash: hash(&(description, &grants, local)),
            grants,
            local: *local,
            auth_method: method,
            expiration_time: expires_ms.map(|ms| prefer(&written.expiry, rfc3339(ms))),
            holder: WireHolder::of(&linked.row, form),
            create_time: prefer(&written.creation, rfc3339(*created_ms)),
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}

/// A token with its effective policies and roles (`?expanded`).
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclTokenExpanded")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireExpanded<'a> {
    #[serde(flatten)]
    token: WireToken<'a>,
    expanded_policies: Option<Vec<WirePolicy<'a>>>,
    expanded_roles: Option<Vec<WireRole<'a>>>,
    /// Unused: namespaces are not supported.
    #[serde(rename = "NamespaceDefaultPolicyIDs")]
    namespace_policies: Option<()>,
    #[serde(rename = "NamespaceDefaultRoleIDs")]
    namespace_roles: Option<()>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    default_policy: &'static str,
    #[serde(rename = "AgentACLDownPolicy")]
    down_policy: &'static str,
    resolved_by_agent: &'a str,
}

/// An auth method.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclAuthMethod")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireMethod<'a> {
    name: &'a str,
    r#type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    display_name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'a str,
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "String::is_empty")]
    max_token_ttl: String,
    #[serde(skip_serializing_if = "str::is_empty")]
    token_locality: &'a str,
    /// Omitted from lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Value>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a AuthMethod> for WireMethod<'a> {
    fn from(method: &'a AuthMethod) -> Self {
        let AuthMethod {
            name,
            kind,
            display_name,
            description,
            max_token_ttl,
            locality,
            config,
            create_index,
            modify_index,
        } = method;
        Self {
            name,
            r#type: kind,
            display_name,
            description,
            max_token_ttl: if max_token_ttl.is_zero() { String::new() } else { format_duration(*max_token_ttl) },
            token_locality: locality,
            config: serde_json::from_str(config).ok(),
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}

/// A binding rule.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclBindingRule")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireBinding<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    description: &'a str,
    auth_method: &'a str,
    selector: &'a str,
    bind_type: &'a str,
    bind_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    bind_vars: Option<WireVariables<'a>>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> From<&'a BindingRule> for WireBinding<'a> {
    fn from(rule: &'a BindingRule) -> Self {
        let BindingRule { id, description, method, selector, kind, name, variable, create_index, modify_index } = rule;
        Self {
            id: *id,
            description,
            auth_method: method,
            selector,
            bind_type: kind,
            bind_name: name,
            bind_vars: variable.as_ref().map(|name| WireVariables { name }),
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}

/// A template for policies.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "AclPolicyTemplate")]
#[serde(rename_all = "PascalCase")]
pub(in crate::http) struct WireTemplate {
    template_name: &'static str,
    /// The JSON schema of the template's variables.
    schema: &'static str,
    /// The rules of the policies that are generated from the template.
    template: String,
    description: &'static str,
}

impl From<PolicyTemplate> for WireTemplate {
    fn from(template: PolicyTemplate) -> Self {
        let schema = if template.takes_name() {
            r#"{"type": "object", "properties": {"name": {"type": "string", "minLength": 1}}, "required": ["name"]}"#
        } else {
            ""
        };
        Self {
            template_name: template.name(),
            schema,
            template: lictor_catalog::store::written(&template.rules("{{.Name}}")),
            description: template.description(),
        }
    }
}

/// Encodes one policy, role, token, auth method or binding rule.
pub fn acl_row(linked: &Linked, shown: Shown, pretty: bool) -> Vec<u8> {
    row_as(linked, shown, &Form::Plain, pretty)
}

fn row_as(linked: &Linked, shown: Shown, form: &Form, pretty: bool) -> Vec<u8> {
    match &linked.row {
        AclRow::Policy(policy) => go::to_vec(&WirePolicy::from(&**policy), pretty, ROW_SIZE),
        AclRow::Role(role) => go::to_vec(&WireRole::of(role, linked), pretty, ROW_SIZE),
        AclRow::Token(token) | AclRow::SpelledToken(token, _) | AclRow::HeldToken(token, _) => {
            let id = (shown == Shown::WithId).then_some(token.secret.reveal());
            go::to_vec(&WireToken { id, ..WireToken::of(token, linked, form) }, pretty, ROW_SIZE)
        }
        AclRow::Method(method) => go::to_vec(&WireMethod::from(&**method), pretty, ROW_SIZE),
        AclRow::Binding(rule) => go::to_vec(&WireBinding::from(&**rule), pretty, ROW_SIZE),
    }
}

/// Encodes the result of an ACL query: a row, a list, or the error for a missing one.
pub(super) fn rows(query: &Query, found: &[Linked], encoding: &Encoding) -> Encoded {
    let Encoding { form, pretty, .. } = encoding;
    let Query::Acl(query) = query else { return Encoded::no("ACL not found") };
    let single_row = |missing: &'static str| match found {
        [linked, ..] => Encoded::json(row_as(linked, Shown::Plain, form, *pretty)),
        [] => Encoded::no(missing),
    };
    match query {
        AclQuery::Policy(_) => single_row("Requested policy does not exist: ACL not found"),
        AclQuery::Role(_) => single_row("Requested role does not exist: ACL not found"),
        AclQuery::Method(_) => single_row("Requested auth method does not exist: ACL not found"),
        AclQuery::Binding(_) => single_row("Requested binding rule does not exist: ACL not found"),
        AclQuery::Token { .. } if found.is_empty() => Encoded { status: 403, ..single_row(UNKNOWN_TOKEN) },
        AclQuery::Token { .. } => single_row(UNKNOWN_TOKEN),
        AclQuery::Policies
        | AclQuery::Roles { .. }
        | AclQuery::Tokens(_)
        | AclQuery::Methods
        | AclQuery::Bindings { .. } => {
            let rows = found.iter().map(|linked| WireRow::listed(linked, form));
            Encoded::json(go::to_vec(&Each(rows), *pretty, found.len() * ROW_SIZE + 2))
        }
    }
}

/// The error for a token that is not there.
pub(in crate::http) const UNKNOWN_TOKEN: &str = "token does not exist: ACL not found";

/// A row in a list.
#[derive(Serialize)]
#[serde(untagged)]
enum WireRow<'a> {
    Policy(WirePolicyListed<'a>),
    Role(WireRole<'a>),
    Token(WireToken<'a>),
    Method(WireMethod<'a>),
    Binding(WireBinding<'a>),
}

impl<'a> WireRow<'a> {
    fn listed(linked: &'a Linked, form: &Form) -> Self {
        match &linked.row {
            AclRow::Policy(policy) => Self::Policy((&**policy).into()),
            AclRow::Role(role) => Self::Role(WireRole::of(role, linked)),
            AclRow::Token(token) | AclRow::SpelledToken(token, _) | AclRow::HeldToken(token, _) => {
                Self::Token(WireToken::of(token, linked, form))
            }
            AclRow::Method(method) => Self::Method(WireMethod { config: None, ..(&**method).into() }),
            AclRow::Binding(rule) => Self::Binding((&**rule).into()),
        }
    }
}

/// A list as Go shows it: `null` if it is empty.
fn or_null<T>(all: Vec<T>) -> Option<Vec<T>> {
    Some(all).filter(|all| !all.is_empty())
}

impl<'a> WireExpanded<'a> {
    /// The token and roles with their links, and their effective policies.
    pub(in crate::http) fn of(
        token: &'a Linked,
        roles: &'a [Linked],
        policies: &'a [std::sync::Arc<AclPolicy>],
        default_policy: &'static str,
        down_policy: &'static str,
        resolved_by_agent: &'a str,
    ) -> Option<Self> {
        let row = token.row.token()?;
        let role = |linked: &'a Linked| match &linked.row {
            AclRow::Role(role) => Some(WireRole::of(role, linked)),
            _ => None,
        };
        Some(Self {
            token: WireToken::of(row, token, &Form::Plain),
            expanded_policies: or_null(policies.iter().map(|policy| (&**policy).into()).collect()),
            expanded_roles: or_null(roles.iter().filter_map(role).collect()),
            namespace_policies: None,
            namespace_roles: None,
            default_policy,
            down_policy,
            resolved_by_agent,
        })
    }
}
