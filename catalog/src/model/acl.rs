//! What access control is made of: policies, roles and tokens, and what turns a login into a token.

use super::Index;
use crate::acl::{PolicyTemplate, Rule};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;
use uuid::Uuid;

/// A text that is never printed by mistake.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret(String);

impl Secret {
    /// The text itself, for those who may know it.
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

/// Rules under a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclPolicy {
    /// Drawn at random; those that every datacenter has begin with zeros.
    pub id: Uuid,
    /// Unique.
    pub name: String,
    /// For people.
    pub description: String,
    /// The rules as they were written.
    pub text: String,
    /// What `text` says.
    pub rules: Vec<Rule>,
    /// Where it counts; empty: everywhere.
    pub datacenters: Vec<String>,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl AclPolicy {
    /// Its rules allow everything.
    pub const MANAGEMENT: Uuid = Uuid::from_u128(1);
    /// Its rules allow to see everything.
    pub const READ_ONLY: Uuid = Uuid::from_u128(2);

    /// Whether this is the ID of a policy that every datacenter has.
    pub const fn is_built_in(id: Uuid) -> bool {
        matches!(id, Self::MANAGEMENT | Self::READ_ONLY)
    }
}

/// What a token or a role gives. Links to what has been deleted give nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grants {
    /// Ids of policies.
    pub policies: Vec<Uuid>,
    /// Ids of roles; a role has none.
    pub roles: Vec<Uuid>,
    /// Rules for services.
    pub services: Vec<ServiceIdentity>,
    /// Rules for agents.
    pub nodes: Vec<NodeIdentity>,
    /// Rules for common purposes.
    pub templates: Vec<TemplatedPolicy>,
}

/// The rights of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceIdentity {
    /// Its name.
    pub service: String,
    /// Where they count; empty: everywhere.
    pub datacenters: Vec<String>,
}

/// The rights of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The name of its node.
    pub node: String,
    /// Where they count.
    pub datacenter: String,
}

/// The rights that a template gives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TemplatedPolicy {
    /// The template.
    pub template: PolicyTemplate,
    /// What it is filled in with; empty if it takes nothing.
    pub name: String,
    /// Where they count; empty: everywhere.
    pub datacenters: Vec<String>,
}

/// What several tokens have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AclRole {
    /// Drawn at random.
    pub id: Uuid,
    /// Unique.
    pub name: String,
    /// For people.
    pub description: String,
    /// What it gives.
    pub grants: Grants,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

/// What a client proves by its secret that it may do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// Names it in lists and messages. Drawn at random.
    pub accessor: Uuid,
    /// Unique. A client that knows it may do what the token gives.
    pub secret: Secret,
    /// SHA-256 of the secret, by which the token is found: how long that takes tells nothing of the secret.
    pub digest: [u8; 32],
    /// For people.
    pub description: String,
    /// What it gives.
    pub grants: Grants,
    /// Whether it counts in this datacenter only.
    pub local: bool,
    /// The auth method whose login made it; empty for others.
    pub method: String,
    /// Unix time in ms at which it was made.
    pub created_ms: u64,
    /// Unix time in ms from which on it is unknown.
    pub expires_ms: Option<u64>,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl Token {
    /// The accessor of the token that speaks for clients without one.
    pub const ANONYMOUS: Uuid = Uuid::from_u128(2);

    /// Whether it has ended at this Unix time in ms.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_ms.is_some_and(|end| end <= now_ms)
    }
}

/// The texts of a token as its creator wrote them, for clients that compare texts. Each is empty if it is the usual one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSpelling {
    /// The accessor, with capital letters.
    pub accessor: String,
    /// The time of creation, with its zone and precision, if another system recorded it.
    pub creation: String,
    /// The time of expiry, with its zone and precision.
    pub expiry: String,
}

/// How clients that are known elsewhere get tokens.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthMethod {
    /// Unique.
    pub name: String,
    /// What kind of proof it takes: `jwt`.
    pub kind: String,
    /// For people.
    pub display_name: String,
    /// For people.
    pub description: String,
    /// How long its tokens live; zero: until they are given back.
    pub max_token_ttl: Duration,
    /// Whether its tokens count in all datacenters (`global`) or in one (`local`); empty as well.
    pub locality: String,
    /// What proofs have to fulfil, as JSON.
    pub config: String,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

/// What a login gives.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BindingRule {
    /// Drawn at random.
    pub id: Uuid,
    /// For people.
    pub description: String,
    /// The auth method that it belongs to.
    pub method: String,
    /// Which logins it is about; empty: all.
    pub selector: String,
    /// What kind of thing `name` is: `service`, `node`, `role`, `policy` or `templated-policy`.
    pub kind: String,
    /// What is given. Parts like `${value.name}` are filled in.
    pub name: String,
    /// What a templated policy is filled in with.
    pub variable: Option<String>,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}
