//! The rows of the ACL system: policies, roles, tokens, auth methods and binding rules.

use super::Index;
use crate::acl::{PolicyTemplate, Rule};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;
use uuid::Uuid;

/// A secret string, which `Debug` does not print.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(String);

impl Secret {
    /// The secret in plain text.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}

/// A named set of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclPolicy {
    /// Random, except for built-in policies.
    pub id: Uuid,
    /// Unique.
    pub name: String,
    /// Free text.
    pub description: String,
    /// The rules as they were written.
    pub text: String,
    /// The parsed form of `text`.
    pub rules: Vec<Rule>,
    /// The datacenters where it applies; empty for all.
    pub datacenters: Vec<String>,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl AclPolicy {
    /// The id of `global-management`, which allows everything.
    pub const MANAGEMENT: Uuid = Uuid::from_u128(1);
    /// The id of `builtin/global-read-only`, which allows reading everything.
    pub const READ_ONLY: Uuid = Uuid::from_u128(2);

    /// Whether this is the ID of a policy that every datacenter has.
    pub const fn is_built_in(id: Uuid) -> bool {
        matches!(id, Self::MANAGEMENT | Self::READ_ONLY)
    }
}

/// The sources of a token's or a role's permissions. Links to deleted policies and roles are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grants {
    /// Ids of policies.
    pub policies: Vec<Uuid>,
    /// Ids of roles; a role has none.
    pub roles: Vec<Uuid>,
    /// The service identities.
    pub services: Vec<ServiceIdentity>,
    /// The node identities.
    pub nodes: Vec<NodeIdentity>,
    /// The templated policies.
    pub templates: Vec<TemplatedPolicy>,
}

/// The permissions of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceIdentity {
    /// The name of the service.
    pub service: String,
    /// The datacenters where the permissions apply; empty for all.
    pub datacenters: Vec<String>,
}

/// The permissions of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The name of its node.
    pub node: String,
    /// The datacenter where they apply.
    pub datacenter: String,
}

/// The permissions of a policy template.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// The template.
    pub template: PolicyTemplate,
    /// The template's variable; empty if it has none.
    pub name: String,
    /// The datacenters where they apply; empty for all.
    pub datacenters: Vec<String>,
}

/// A named set of grants that tokens can share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRole {
    /// Random.
    pub id: Uuid,
    /// Unique.
    pub name: String,
    /// Free text.
    pub description: String,
    /// The permissions that the role gives to its tokens.
    pub grants: Grants,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

/// An ACL token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The token's public, random id.
    pub accessor: Uuid,
    /// Unique. A client that presents it has the token's permissions.
    pub secret: Secret,
    /// The SHA-256 of the secret. Tokens are looked up by it, so that the time of a lookup reveals nothing about a
    /// secret.
    pub digest: [u8; 32],
    /// Free text.
    pub description: String,
    /// The permissions that the token gives to its holder.
    pub grants: Grants,
    /// Whether it is valid only in this datacenter.
    pub local: bool,
    /// The auth method whose login created the token; empty for other tokens.
    pub method: String,
    /// Unix time in ms at which it was made.
    pub created_ms: u64,
    /// Unix time in ms at which it expires.
    pub expires_ms: Option<u64>,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl Token {
    /// The accessor of the token that applies to requests without one.
    pub const ANONYMOUS: Uuid = Uuid::from_u128(2);

    /// Whether it has expired at this Unix time in ms.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|end| end <= now_ms)
    }
}

/// A token's accessor and times as written, for clients that compare strings. A field is empty if it was canonical.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpelling {
    /// The accessor, if it was written with capital letters.
    pub accessor: String,
    /// The time of creation, with its zone and precision, if another system recorded it.
    pub creation: String,
    /// The time of expiry, with its zone and precision.
    pub expiry: String,
}

/// The identity behind a token of a login. Only the token's auth method and the subject identify it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// The ID that the issuer has for the holder.
    pub subject: String,
    /// The name to show, which the holder may have chosen.
    pub name: String,
    /// Whether the holder has signed in by OpenID Connect. Other logins are usually those of programs.
    pub is_person: bool,
}

/// Lets clients exchange a credential of another system for a token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethod {
    /// Unique.
    pub name: String,
    /// The type of the method: `jwt`, `kubernetes` or [`Self::OIDC`].
    pub kind: String,
    /// Free text.
    pub display_name: String,
    /// Free text.
    pub description: String,
    /// The lifetime of its tokens; zero means until logout.
    pub max_token_ttl: Duration,
    /// `global` if its tokens are valid in all datacenters; otherwise `local` or empty.
    pub locality: String,
    /// How credentials are validated, in JSON.
    pub config: String,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl AuthMethod {
    /// The type of the methods by which people sign in.
    pub const OIDC: &str = "oidc";
}

/// Grants permissions to the logins that match its selector.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRule {
    /// Random.
    pub id: Uuid,
    /// Free text.
    pub description: String,
    /// The auth method that it belongs to.
    pub method: String,
    /// Selects the logins that it applies to; empty for all.
    pub selector: String,
    /// What kind of thing `name` is: `service`, `node`, `role`, `policy` or `templated-policy`.
    pub kind: String,
    /// The name of what is granted. Variables such as `${value.name}` are interpolated.
    pub name: String,
    /// The variable of a templated policy.
    pub variable: Option<String>,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}
