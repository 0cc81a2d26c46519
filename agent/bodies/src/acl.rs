//! The bodies of `/v1/acl/...` and `/v1/agent/token/...`.

use crate::value::{Ignored, Pairs, Span};
use serde_json::{Map, Value, json};
use uuid::Uuid;

bodies! {
    /// A reference to a policy or role, by ID or name.
    #[schemars(rename = "AclLinkGiven")]
    struct Link {
        #[serde(rename = "ID")]
        id: String,
        name: String,
    }

    /// A service identity, which grants the permissions that a service needs.
    #[schemars(rename = "AclServiceIdentityGiven")]
    struct ServiceIdentityGiven requires "ServiceName" {
        service_name: String,
        datacenters: Vec<String>,
    }

    /// A node identity, which grants the permissions that an agent needs.
    #[schemars(rename = "AclNodeIdentityGiven")]
    struct NodeIdentityGiven requires "NodeName", "Datacenter" {
        node_name: String,
        datacenter: String,
    }

    /// A policy template and its variables.
    #[schemars(rename = "AclTemplatedPolicyGiven")]
    struct TemplatedPolicyGiven {
        #[serde(rename = "TemplateID")]
        template_id: String,
        template_name: String,
        datacenters: Vec<String>,
        template_variables: Option<Variables>,
    }

    /// The variables of a policy template.
    #[schemars(rename = "AclVariablesGiven", example = json!({"Name": "web"}))]
    struct Variables {
        name: String,
    }

    /// A policy.
    #[schemars(rename = "AclPolicyDefinition")]
    #[schemars(example = json!({"Name": "web", "Rules": "service \"web\" { policy = \"write\" }"}))]
    struct PolicyDefinition requires "Name" {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        /// The rules in HCL or JSON.
        rules: String,
        description: String,
        datacenters: Vec<String>,
        hash: Ignored<String>,
        create_index: Ignored<u64>,
        modify_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    /// A role.
    #[schemars(rename = "AclRoleDefinition", example = json!({"Name": "on-duty", "Policies": [{"Name": "web"}]}))]
    struct RoleDefinition requires "Name" {
        #[serde(rename = "ID")]
        id: String,
        name: String,
        policies: Vec<Link>,
        service_identities: Vec<ServiceIdentityGiven>,
        node_identities: Vec<NodeIdentityGiven>,
        templated_policies: Vec<TemplatedPolicyGiven>,
        description: String,
        hash: Ignored<String>,
        create_index: Ignored<u64>,
        modify_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    /// A token. Omitted IDs are generated, and other omitted fields are empty.
    #[schemars(rename = "AclTokenDefinition")]
    #[schemars(example = json!({"Description": "for web", "ServiceIdentities": [{"ServiceName": "web"}]}))]
    struct TokenDefinition {
        #[serde(rename = "AccessorID")]
        accessor: String,
        #[serde(rename = "SecretID")]
        secret: String,
        auth_method: String,
        /// Whether the token is valid only in this datacenter.
        local: bool,
        description: String,
        policies: Vec<Link>,
        roles: Vec<Link>,
        service_identities: Vec<ServiceIdentityGiven>,
        node_identities: Vec<NodeIdentityGiven>,
        templated_policies: Vec<TemplatedPolicyGiven>,
        /// The end of the token's validity, as in RFC 3339.
        expiration_time: String,
        #[serde(rename = "ExpirationTTL")]
        #[schemars(with = "Span")]
        expiration_ttl: Value,
        create_time: Ignored<String>,
        holder: Ignored<Pairs>,
        hash: Ignored<String>,
        create_index: Ignored<u64>,
        modify_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    /// The bootstrap token. Its secret is generated unless one is given.
    #[schemars(rename = "AclBootstrap")]
    struct BootstrapRequest {
        #[schemars(with = "Uuid")]
        bootstrap_secret: String,
    }

    /// An auth method: a trusted identity provider and its claim mappings.
    #[schemars(rename = "AclAuthMethodDefinition")]
    struct AuthMethodDefinition {
        name: String,
        /// `jwt`, `kubernetes` or `oidc`.
        r#type: String,
        /// `local` or `global`.
        token_locality: String,
        #[serde(rename = "MaxTokenTTL")]
        max_token_ttl: Span,
        #[schemars(with = "Map<String, Value>")]
        config: Value,
        display_name: String,
        description: String,
        create_index: Ignored<u64>,
        modify_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    /// A binding rule, which grants permissions to logins.
    #[schemars(rename = "AclBindingRuleDefinition")]
    #[schemars(example = json!({"AuthMethod": "ci", "BindType": "service", "BindName": "${value.name}"}))]
    struct BindingRuleDefinition {
        #[serde(rename = "ID")]
        id: String,
        auth_method: String,
        bind_vars: Option<Variables>,
        description: String,
        selector: String,
        /// `service`, `node`, `role`, `policy` or `templated-policy`.
        bind_type: String,
        bind_name: String,
        create_index: Ignored<u64>,
        modify_index: Ignored<u64>,
        peer_name: Ignored<String>,
    }

    /// A credential to exchange for a token.
    #[schemars(rename = "AclLogin")]
    struct LoginRequest requires "AuthMethod", "BearerToken" {
        auth_method: String,
        /// A JWT.
        bearer_token: String,
        /// Key-value pairs that become part of the token's description.
        meta: Pairs,
    }

    /// The start of a sign-in through a browser.
    #[schemars(rename = "AclOidcAuthUrlRequest")]
    struct AuthUrlRequest requires "AuthMethod", "RedirectURI" {
        auth_method: String,
        /// One of the auth method's `AllowedRedirectURIs`.
        #[serde(rename = "RedirectURI")]
        redirect_uri: String,
        /// A secret that the callback must repeat, so that a stolen code gives no token.
        client_nonce: String,
        /// Key-value pairs that become part of the token's description; at most 1 KiB.
        meta: Pairs,
    }

    /// The parameters with which the provider has redirected the browser.
    #[schemars(rename = "AclOidcCallback")]
    struct CallbackRequest requires "AuthMethod", "State", "Code" {
        auth_method: String,
        state: String,
        code: String,
        client_nonce: String,
        /// The parameter `iss`, or an empty string if there was none. If this field is given, it must name the provider.
        iss: Option<String>,
    }

    /// A permission to check.
    #[schemars(example = json!({"Resource": "key", "Segment": "app/a", "Access": "read"}))]
    struct AclQuestion requires "Resource", "Access" {
        resource: String,
        /// The name of the resource.
        segment: String,
        access: String,
    }

    /// A token for the agent's own use; empty for none.
    #[schemars(example = json!({"Token": "5cb5c2e7-3f0a-4d6e-9c1b-7a2d4f60e8b1"}))]
    struct AgentTokenGiven {
        token: String,
    }
}
