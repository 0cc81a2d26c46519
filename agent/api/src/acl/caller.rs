//! The caller of a request, and its permissions.

use lictor_catalog::acl::{Access, Resource, Right, Rights};
use lictor_catalog::model::NodeName;
use lictor_catalog::{AllowAll, Authorizer};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use uuid::Uuid;

/// Prefix of the error for a missing permission. Errors from other agents can be recognized only by this text.
pub const PERMISSION_DENIED: &str = "Permission denied";
/// Suffix of the error for an unknown token.
pub const TOKEN_NOT_FOUND: &str = "ACL not found";

/// Permissions that are cheap to clone and compare, so that equal reads with equal permissions can share one response.
#[derive(Clone, Debug, Default)]
pub struct Permissions(
    /// The permissions and their hash; `None` if everything is allowed.
    Option<(Arc<Rights>, u64)>,
);

impl Permissions {
    /// No permission at all.
    pub fn nothing() -> Self {
        Rights::new(false, &[]).into()
    }

    /// The permissions that are granted; `None` if everything is allowed.
    pub fn rights(&self) -> Option<&Rights> {
        self.0.as_ref().map(|(rights, _)| &**rights)
    }

    pub fn reads_any(&self, resource: Resource) -> bool {
        self.0.as_ref().is_none_or(|(rights, _)| rights.reads_any(resource))
    }

    pub fn reads_all(&self, resource: Resource) -> bool {
        self.0.as_ref().is_none_or(|(rights, _)| rights.reads_all(resource))
    }
}

impl From<Rights> for Permissions {
    fn from(rights: Rights) -> Self {
        let mut hasher = DefaultHasher::new();
        rights.hash(&mut hasher);
        Self(Some((Arc::new(rights), hasher.finish())))
    }
}

impl PartialEq for Permissions {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (None, None) => true,
            (Some((a, hash)), Some((b, other))) => Arc::ptr_eq(a, b) || hash == other && a == b,
            _ => false,
        }
    }
}

impl Eq for Permissions {}

impl Hash for Permissions {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.as_ref().map(|(_, hash)| hash).hash(state);
    }
}

impl Authorizer for Permissions {
    fn shows_all(&self, resource: Resource) -> bool {
        self.reads_all(resource)
    }

    fn allows(&self, access: Access, resource: Resource, name: &str) -> bool {
        match &self.0 {
            Some((rights, _)) => rights.allows(access, resource, name),
            None => AllowAll.allows(access, resource, name),
        }
    }
}

/// Who makes a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Principal {
    /// There is no access control.
    Anyone,
    /// A client without a token.
    Anonymous,
    /// A client with the token of this accessor.
    Token(Uuid),
    /// A client with the recovery token of the agent on this node.
    Recovery(NodeName),
}

/// The client that makes a request, with its permissions.
#[derive(Clone, Debug)]
pub struct Caller {
    pub who: Principal,
    pub may: Permissions,
    /// When its token expires, as Unix time in ms.
    pub expires_ms: Option<u64>,
    /// Whether some of its permissions come from roles.
    pub by_roles: bool,
}

/// The caller of every request while ACLs are disabled.
pub static ANYONE: Caller =
    Caller { who: Principal::Anyone, may: Permissions(None), expires_ms: None, by_roles: false };

impl Caller {
    /// The error message for a missing permission, in Consul's words.
    pub fn lacks(&self, right: &Right) -> String {
        let Right { access, resource, name } = right;
        let on = if name.is_empty() { String::new() } else { format!(" on {name:?}") };
        let lacks = format!("lacks permission '{}:{}'{on}", resource.word(), access.word());
        match &self.who {
            Principal::Anonymous => format!(
                "{PERMISSION_DENIED}: anonymous token {lacks}. The anonymous token is used implicitly when a \
                 request does not specify a token."
            ),
            Principal::Anyone => format!("{PERMISSION_DENIED}: the client {lacks}"),
            Principal::Token(accessor) if self.is_unresolved() => format!(
                "{PERMISSION_DENIED}: token with AccessorID '{accessor}' {lacks}. This agent cannot resolve the \
                 token, because it reaches no server with a leader; acl.down_policy applies until it does."
            ),
            Principal::Token(accessor) => format!("{PERMISSION_DENIED}: token with AccessorID '{accessor}' {lacks}"),
            Principal::Recovery(node) => {
                format!("{PERMISSION_DENIED}: token with AccessorID 'agent-recovery:{node}' {lacks}")
            }
        }
    }

    /// Whether the permissions come from `down_policy`, because no server has resolved the token.
    pub fn is_unresolved(&self) -> bool {
        matches!(self.who, Principal::Token(accessor) if accessor.is_nil())
    }

    /// Whether this caller is told when ACLs have filtered a response. As in Consul, anonymous callers are not.
    pub fn hears_of_filters(&self) -> bool {
        self.who != Principal::Anonymous
    }
}

/// Why a secret does not resolve to a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum TokenError {
    #[error("{TOKEN_NOT_FOUND}")]
    Unknown,
    /// The token is unknown, and ACLs have not been bootstrapped yet.
    #[error("ACL system must be bootstrapped before making any requests that require authorization: {TOKEN_NOT_FOUND}")]
    Unfounded,
    /// `allow`, `deny` or `manage`, which named built-in tokens in older releases of Consul.
    #[error("Cannot resolve root ACL")]
    Reserved,
}
