//! The bodies of requests about access control. [`body`](super::body) has the others, and explains their use.
#![expect(dead_code, reason = "types that only describe")]

use super::body::{Returned, Span};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use uuid::Uuid;

/// A reference to a policy or role, by ID or name.
#[derive(JsonSchema)]
#[schemars(rename = "AclLinkGiven", rename_all = "PascalCase", deny_unknown_fields)]
struct Link {
    #[schemars(rename = "ID")]
    id: Option<String>,
    name: Option<String>,
}

/// A service identity, which grants the permissions that a service needs.
#[derive(JsonSchema)]
#[schemars(rename = "AclServiceIdentityGiven", rename_all = "PascalCase", deny_unknown_fields)]
struct ServiceIdentity {
    service_name: String,
    datacenters: Option<Vec<String>>,
}

/// A node identity, which grants the permissions that an agent needs.
#[derive(JsonSchema)]
#[schemars(rename = "AclNodeIdentityGiven", rename_all = "PascalCase", deny_unknown_fields)]
struct NodeIdentity {
    node_name: String,
    datacenter: String,
}

/// A policy template and its variables.
#[derive(JsonSchema)]
#[schemars(rename = "AclTemplatedPolicyGiven", rename_all = "PascalCase", deny_unknown_fields)]
struct TemplatedPolicy {
    #[schemars(rename = "TemplateID")]
    template_id: Option<String>,
    template_name: Option<String>,
    template_variables: Option<Variables>,
    datacenters: Option<Vec<String>>,
}

/// The variables of a policy template.
#[derive(JsonSchema)]
#[schemars(rename = "AclVariablesGiven", rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Name": "web"}))]
pub struct Variables {
    name: Option<String>,
}

/// A policy.
#[derive(JsonSchema)]
#[schemars(rename = "AclPolicyDefinition", rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Name": "web", "Rules": "service \"web\" { policy = \"write\" }"}))]
pub(crate) struct PolicyDefinition {
    #[schemars(rename = "ID")]
    id: Option<String>,
    name: String,
    description: Option<String>,
    /// In HCL or JSON.
    rules: Option<String>,
    datacenters: Option<Vec<String>>,
    hash: Option<String>,
    #[schemars(flatten)]
    returned: Returned,
}

/// A role.
#[derive(JsonSchema)]
#[schemars(rename = "AclRoleDefinition", rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Name": "on-duty", "Policies": [{"Name": "web"}]}))]
pub(crate) struct RoleDefinition {
    #[schemars(rename = "ID")]
    id: Option<String>,
    name: String,
    description: Option<String>,
    policies: Option<Vec<Link>>,
    service_identities: Option<Vec<ServiceIdentity>>,
    node_identities: Option<Vec<NodeIdentity>>,
    templated_policies: Option<Vec<TemplatedPolicy>>,
    hash: Option<String>,
    #[schemars(flatten)]
    returned: Returned,
}

/// A token. Omitted IDs are generated, and other omitted fields are empty.
#[derive(JsonSchema)]
#[schemars(rename = "AclTokenDefinition", rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Description": "for web", "ServiceIdentities": [{"ServiceName": "web"}]}))]
pub(crate) struct TokenDefinition {
    #[schemars(rename = "AccessorID")]
    accessor: Option<String>,
    #[schemars(rename = "SecretID")]
    secret: Option<String>,
    description: Option<String>,
    policies: Option<Vec<Link>>,
    roles: Option<Vec<Link>>,
    service_identities: Option<Vec<ServiceIdentity>>,
    node_identities: Option<Vec<NodeIdentity>>,
    templated_policies: Option<Vec<TemplatedPolicy>>,
    /// Whether the token is valid only in this datacenter.
    local: Option<bool>,
    #[schemars(rename = "ExpirationTTL")]
    expiration_ttl: Option<Span>,
    /// RFC 3339.
    expiration_time: Option<String>,
    create_time: Option<String>,
    auth_method: Option<String>,
    hash: Option<String>,
    #[schemars(flatten)]
    returned: Returned,
}

/// The bootstrap token. Its secret is generated unless one is given.
#[derive(JsonSchema)]
#[schemars(rename = "AclBootstrap", rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct BootstrapRequest {
    bootstrap_secret: Option<Uuid>,
}

/// An auth method: a trusted identity provider and its claim mappings.
#[derive(JsonSchema)]
#[schemars(rename = "AclAuthMethodDefinition", rename_all = "PascalCase", deny_unknown_fields)]
pub(crate) struct AuthMethodDefinition {
    name: Option<String>,
    /// `jwt` or `kubernetes`.
    r#type: Option<String>,
    display_name: Option<String>,
    description: Option<String>,
    #[schemars(rename = "MaxTokenTTL")]
    max_token_ttl: Option<Span>,
    /// `local` or `global`.
    token_locality: Option<String>,
    config: Option<BTreeMap<String, Value>>,
    #[schemars(flatten)]
    returned: Returned,
}

/// A binding rule, which grants permissions to logins.
#[derive(JsonSchema)]
#[schemars(rename = "AclBindingRuleDefinition", rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"AuthMethod": "ci", "BindType": "service", "BindName": "${value.name}"}))]
pub(crate) struct BindingRuleDefinition {
    #[schemars(rename = "ID")]
    id: Option<String>,
    description: Option<String>,
    auth_method: Option<String>,
    selector: Option<String>,
    /// `service`, `node`, `role`, `policy` or `templated-policy`.
    bind_type: Option<String>,
    bind_name: Option<String>,
    bind_vars: Option<Variables>,
    #[schemars(flatten)]
    returned: Returned,
}

/// A credential to exchange for a token.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(rename = "AclLogin")]
pub(crate) struct LoginRequest {
    pub(crate) auth_method: String,
    /// A JWT.
    pub(crate) bearer_token: String,
    /// Becomes part of the token's description.
    pub(crate) meta: Option<BTreeMap<String, String>>,
}

/// A permission to check.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(rename = "AclQuestion")]
#[schemars(example = json!({"Resource": "key", "Segment": "app/a", "Access": "read"}))]
pub(crate) struct AclQuestion {
    pub(crate) resource: String,
    /// The name of the resource.
    pub(crate) segment: Option<String>,
    pub(crate) access: String,
}

/// A token of the agent itself; empty for none.
#[derive(JsonSchema)]
#[schemars(rename = "AgentTokenGiven", rename_all = "PascalCase", deny_unknown_fields)]
#[schemars(example = json!({"Token": "5cb5c2e7-3f0a-4d6e-9c1b-7a2d4f60e8b1"}))]
pub(crate) struct AgentTokenGiven {
    token: Option<String>,
}
