//! Reads of access control. Rows come with the names of what they link to, and their secrets only for those who may
//! change them.

use super::secrets::redacted_method;
use crate::acl::Authorizer;
use crate::command::AclRow;
use crate::model::{AuthMethod, Grants, Index, PreparedQuery, Secret, Token};
use crate::store::{Acl, Store};
use std::sync::Arc;
use uuid::Uuid;

/// Shown in place of a secret.
pub const HIDDEN: &str = "<hidden>";

/// A read of access control.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AclQuery {
    /// Every policy.
    Policies,
    /// One policy.
    Policy(AclBy),
    /// Roles.
    Roles {
        /// Only those with this policy.
        policy: Option<Uuid>,
    },
    /// One role.
    Role(AclBy),
    /// Tokens that have not expired.
    Tokens(WantedTokens),
    /// One token.
    Token {
        /// The token's public id.
        accessor: Uuid,
        /// Unix time in ms, to leave it out if it has expired.
        now_ms: u64,
    },
    /// Every auth method.
    Methods,
    /// One auth method, by name.
    Method(String),
    /// Binding rules.
    Bindings {
        /// Only those of this auth method.
        method: Option<String>,
    },
    /// One binding rule, by id.
    Binding(Uuid),
}

/// Identifies a policy or a role, by ID or by name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AclBy {
    /// The id of the policy or role.
    Id(Uuid),
    /// The name of the policy or role.
    Name(String),
}

/// The filters of a token listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct WantedTokens {
    /// Only those with this policy of their own.
    pub policy: Option<Uuid>,
    /// Only those with this role.
    pub role: Option<Uuid>,
    /// Only those that came from logins by this auth method.
    pub method: Option<String>,
    /// Only tokens with this service's identity, or its `builtin/service` templated policy.
    pub service: Option<String>,
    /// Unix time in ms, to leave out what has expired.
    pub now_ms: u64,
}

/// A row with the names of the policies and roles that it links to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Linked {
    /// The row.
    pub row: AclRow,
    /// The id and name of each policy that the row links to.
    pub policies: Vec<(Uuid, String)>,
    /// The id and name of each role that the row links to.
    pub roles: Vec<(Uuid, String)>,
}

impl Linked {
    /// Looks up the current names of the policies and roles that `row` links to.
    pub fn of(acl: &Acl, row: AclRow) -> Self {
        let none = Grants::default();
        let grants = match &row {
            AclRow::Role(role) => &role.grants,
            AclRow::Token(token) | AclRow::SpelledToken(token, _) | AclRow::HeldToken(token, _) => &token.grants,
            AclRow::Policy(_) | AclRow::Method(_) | AclRow::Binding(_) => &none,
        };
        let policies = grants.policies.iter().filter_map(|id| Some((*id, acl.policy(*id)?.name.clone()))).collect();
        let roles = grants.roles.iter().filter_map(|id| Some((*id, acl.role(*id)?.name.clone()))).collect();
        let row = if let AclRow::Token(token) = row { acl.token_row(token) } else { row };
        Self { row, policies, roles }
    }
}

/// Runs an ACL query. The rows are sorted by name or ID.
pub(super) fn run(store: &Store, query: &AclQuery, permissions: &dyn Authorizer) -> (Index, Vec<Linked>) {
    let acl = store.acl();
    let token = |token: &Arc<Token>| AclRow::Token(redacted(token, permissions));
    let method = |method: &Arc<AuthMethod>| AclRow::Method(redacted_method(method, permissions));

    let rows: Vec<AclRow> = match query {
        AclQuery::Policies => {
            let mut policies: Vec<_> = acl.policies().cloned().collect();
            policies.sort_by(|a, b| a.name.cmp(&b.name));
            policies.into_iter().map(AclRow::Policy).collect()
        }
        AclQuery::Policy(AclBy::Id(id)) => acl.policy(*id).cloned().map(AclRow::Policy).into_iter().collect(),
        AclQuery::Policy(AclBy::Name(name)) => {
            acl.policy_named(name).cloned().map(AclRow::Policy).into_iter().collect()
        }
        AclQuery::Roles { policy } => {
            let matching = acl.roles().filter(|role| policy.is_none_or(|id| role.grants.policies.contains(&id)));
            let mut roles: Vec<_> = matching.cloned().collect();
            roles.sort_by(|a, b| a.name.cmp(&b.name));
            roles.into_iter().map(AclRow::Role).collect()
        }
        AclQuery::Role(AclBy::Id(id)) => acl.role(*id).cloned().map(AclRow::Role).into_iter().collect(),
        AclQuery::Role(AclBy::Name(name)) => acl.role_named(name).cloned().map(AclRow::Role).into_iter().collect(),
        AclQuery::Tokens(wanted) => acl.tokens().filter(|token| wanted.matches(token)).map(token).collect(),
        AclQuery::Token { accessor, now_ms } => {
            acl.token(*accessor).filter(|token| !token.has_expired(*now_ms)).map(token).into_iter().collect()
        }
        AclQuery::Methods => acl.methods().map(method).collect(),
        AclQuery::Method(name) => acl.method(name).map(method).into_iter().collect(),
        AclQuery::Bindings { method } => {
            let matching = acl.bindings().filter(|rule| method.as_ref().is_none_or(|method| rule.method == *method));
            matching.cloned().map(AclRow::Binding).collect()
        }
        AclQuery::Binding(id) => acl.binding(*id).cloned().map(AclRow::Binding).into_iter().collect(),
    };

    (acl.index(), rows.into_iter().map(|row| Linked::of(acl, row)).collect())
}

impl WantedTokens {
    fn matches(&self, token: &Token) -> bool {
        let Self { policy, role, method, service, now_ms } = self;
        let grants = &token.grants;
        let has_service_identity = |name: &String| {
            grants.services.iter().any(|of| of.service == *name)
                || grants
                    .templates
                    .iter()
                    .any(|of| of.template == crate::acl::PolicyTemplate::Service && of.name == *name)
        };
        !token.has_expired(*now_ms)
            && policy.is_none_or(|id| grants.policies.contains(&id))
            && role.is_none_or(|id| grants.roles.contains(&id))
            && method.as_ref().is_none_or(|method| token.method == *method)
            && service.as_ref().is_none_or(has_service_identity)
    }
}

/// The token as this client may see it.
fn redacted(token: &Arc<Token>, permissions: &dyn Authorizer) -> Arc<Token> {
    if permissions.acl_write() {
        return Arc::clone(token);
    }
    Arc::new(Token { secret: Secret::from(HIDDEN.to_owned()), ..(**token).clone() })
}

/// The prepared query as this client may see it.
pub(super) fn without_token(query: &Arc<PreparedQuery>, permissions: &dyn Authorizer) -> Arc<PreparedQuery> {
    if query.token.is_empty() || permissions.acl_write() {
        return Arc::clone(query);
    }
    Arc::new(PreparedQuery { token: HIDDEN.to_owned(), ..(**query).clone() })
}
