//! The ACL tables, their constraints, and the permissions that a token resolves to.

use super::apply::Change;
use super::enrolment::Enrolments;
use super::{Outcome, Refusal, Store, Watch};
use crate::acl::{Level, Resource, Rights, Rule};
use crate::command::{AclCommand, AclKey, AclRow};
use crate::model::{AclPolicy, AclRole, AuthMethod, BindingRule, Grants, Holder, Index, Secret, Token, TokenSpelling};
use imbl::OrdMap;
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// Policies, roles, tokens, auth methods and binding rules, with their secondary indexes.
#[derive(Clone, Default, PartialEq)]
pub struct Acl {
    pub(crate) policies: OrdMap<Uuid, Arc<AclPolicy>>,
    policy_names: OrdMap<Arc<str>, Uuid>,
    pub(crate) roles: OrdMap<Uuid, Arc<AclRole>>,
    role_names: OrdMap<Arc<str>, Uuid>,
    pub(crate) tokens: OrdMap<Uuid, Arc<Token>>,
    pub(super) spellings: OrdMap<Uuid, Arc<TokenSpelling>>,
    pub(super) holders: OrdMap<Uuid, Arc<Holder>>,
    digests: OrdMap<[u8; 32], Uuid>,
    /// The accessors of expiring tokens, by their expiry in Unix ms.
    expiries: OrdMap<(u64, Uuid), ()>,
    pub(super) methods: OrdMap<Arc<str>, Arc<AuthMethod>>,
    pub(super) bindings: OrdMap<Uuid, Arc<BindingRule>>,
    /// Invitations and machines. They refer to tokens, so they are kept here, to be replaced together with the tokens.
    pub(super) enrolments: Enrolments,
    /// The index of the last change to any of these tables.
    pub(crate) index: Index,
    /// The index at which the bootstrap token was created.
    pub(crate) bootstrapped: Index,
}

/// Omits the rows, which hold secrets.
impl fmt::Debug for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acl").field("index", &self.index).finish_non_exhaustive()
    }
}

/// Why a change of access control is refused.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum AclRefusal {
    /// Another policy has the name.
    PolicyNameTaken(String),
    /// Another role has the name.
    RoleNameTaken(String),
    /// Another row has this key.
    Taken(AclKey),
    /// Another token has the secret.
    SecretTaken,
    /// What was to be changed or deleted is not there.
    Missing(AclKey),
    /// ACLs were already bootstrapped at this index.
    Bootstrapped(Index),
}

impl Acl {
    /// The feature level from which the catalog can have access control.
    pub(crate) const LEVEL: u32 = 3;

    /// Whether the ACL system is initialized, that is, the built-in policies exist.
    pub fn is_founded(&self) -> bool {
        self.policies.contains_key(&AclPolicy::MANAGEMENT)
    }

    /// The index at which the bootstrap token was created; 0 if it never was.
    pub const fn bootstrapped(&self) -> Index {
        self.bootstrapped
    }

    /// The index of the last change.
    pub const fn index(&self) -> Index {
        self.index
    }

    /// Whether the tokens, roles and policies are an unmodified clone of those of `other`; O(1). An equal
    /// [`Acl::index`] does not prove that: a restore brings the indexes of another cluster.
    pub fn shares_grants_with(&self, other: &Self) -> bool {
        self.tokens.ptr_eq(&other.tokens) && self.roles.ptr_eq(&other.roles) && self.policies.ptr_eq(&other.policies)
    }

    /// Every policy, by id.
    pub fn policies(&self) -> impl Iterator<Item = &Arc<AclPolicy>> {
        self.policies.values()
    }

    /// Every role, by id.
    pub fn roles(&self) -> impl Iterator<Item = &Arc<AclRole>> {
        self.roles.values()
    }

    /// Every token, by accessor.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.tokens.values()
    }

    /// Every auth method, by name.
    pub fn methods(&self) -> impl Iterator<Item = &Arc<AuthMethod>> {
        self.methods.values()
    }

    /// Every binding rule, by id.
    pub fn bindings(&self) -> impl Iterator<Item = &Arc<BindingRule>> {
        self.bindings.values()
    }

    /// A policy by its id.
    pub fn policy(&self, id: Uuid) -> Option<&Arc<AclPolicy>> {
        self.policies.get(&id)
    }

    /// A policy by its name.
    pub fn policy_named(&self, name: &str) -> Option<&Arc<AclPolicy>> {
        self.policy_names.get(name).and_then(|id| self.policies.get(id))
    }

    /// A role by its id.
    pub fn role(&self, id: Uuid) -> Option<&Arc<AclRole>> {
        self.roles.get(&id)
    }

    /// A role by its name.
    pub fn role_named(&self, name: &str) -> Option<&Arc<AclRole>> {
        self.role_names.get(name).and_then(|id| self.roles.get(id))
    }

    /// A token by its accessor, expired or not.
    pub fn token(&self, accessor: Uuid) -> Option<&Arc<Token>> {
        self.tokens.get(&accessor)
    }

    /// The token whose secret has this SHA-256, expired or not.
    pub fn token_by(&self, digest: &[u8; 32]) -> Option<&Arc<Token>> {
        self.digests.get(digest).and_then(|accessor| self.tokens.get(accessor))
    }

    /// The holder of the token with this accessor, if its login has recorded one.
    pub fn holder(&self, accessor: Uuid) -> Option<&Arc<Holder>> {
        self.holders.get(&accessor)
    }

    /// Wraps a token in an `AclRow`, together with its `TokenSpelling` or its `Holder`. No token has both.
    pub(crate) fn token_row(&self, token: Arc<Token>) -> AclRow {
        match (self.spellings.get(&token.accessor), self.holder(token.accessor)) {
            (Some(spelling), _) => AclRow::SpelledToken(token, Arc::clone(spelling)),
            (None, Some(holder)) => AclRow::HeldToken(token, Arc::clone(holder)),
            (None, None) => AclRow::Token(token),
        }
    }

    /// An auth method.
    pub fn method(&self, name: &str) -> Option<&Arc<AuthMethod>> {
        self.methods.get(name)
    }

    /// A binding rule.
    pub fn binding(&self, id: Uuid) -> Option<&Arc<BindingRule>> {
        self.bindings.get(&id)
    }

    /// The accessors of the tokens that have expired by this Unix time in ms.
    pub fn ended(&self, now_ms: u64) -> impl Iterator<Item = Uuid> {
        self.expiries.keys().take_while(move |(expiry, _)| *expiry <= now_ms).map(|(_, accessor)| *accessor)
    }

    /// The policies that these grants resolve to in this datacenter, including those of roles. Identities and templates
    /// yield synthetic policies, which have no index.
    pub fn expanded(&self, grants: &Grants, datacenter: &str) -> Vec<Arc<AclPolicy>> {
        let roles = grants.roles.iter().filter_map(|id| self.role(*id)).map(|role| &role.grants);
        let mut found: Vec<Arc<AclPolicy>> = Vec::new();
        for grants in std::iter::once(grants).chain(roles) {
            let written = grants.policies.iter().filter_map(|id| self.policy(*id)).cloned();
            for policy in written.chain(synthetic_policies(grants)) {
                let applies = policy.datacenters.is_empty() || policy.datacenters.iter().any(|name| name == datacenter);
                if applies && !found.contains(&policy) {
                    found.push(policy);
                }
            }
        }
        found
    }

    /// The permissions of these grants in this datacenter. `open` is the default policy: whether to allow what no rule
    /// matches.
    pub fn rights(&self, grants: &Grants, datacenter: &str, open: bool) -> Rights {
        let policies = self.expanded(grants, datacenter);
        Rights::new(open, policies.iter().flat_map(|policy| &policy.rules))
    }

    /// Keeps only the policies, the roles, and an anonymous token without permissions. ACLs count as bootstrapped.
    pub(super) fn without_credentials(self) -> Self {
        let anonymous =
            self.token(Token::ANONYMOUS).map(|token| Token { grants: Grants::default(), ..Token::clone(token) });
        let Self { policies, policy_names, roles, role_names, index, bootstrapped, .. } = self;
        let bootstrapped = bootstrapped.max(Index(1));
        let mut acl = Self { policies, policy_names, roles, role_names, index, bootstrapped, ..Self::default() };
        if let Some(token) = anonymous {
            acl.insert(AclRow::Token(Arc::new(token)));
        }
        acl
    }

    pub(crate) fn insert(&mut self, row: AclRow) {
        match row {
            AclRow::Policy(policy) => {
                self.remove(&AclKey::Policy(policy.id));
                self.policy_names.insert(Arc::from(&*policy.name), policy.id);
                self.policies.insert(policy.id, policy);
            }
            AclRow::Role(role) => {
                self.remove(&AclKey::Role(role.id));
                self.role_names.insert(Arc::from(&*role.name), role.id);
                self.roles.insert(role.id, role);
            }
            AclRow::Token(token) => {
                self.remove_token(token.accessor);
                self.digests.insert(token.digest, token.accessor);
                self.expiries.extend(token.expires_ms.map(|expiry| ((expiry, token.accessor), ())));
                self.tokens.insert(token.accessor, token);
            }
            AclRow::SpelledToken(token, spelling) => {
                self.spellings.insert(token.accessor, spelling);
                self.insert(AclRow::Token(token));
            }
            AclRow::HeldToken(token, holder) => {
                self.holders.insert(token.accessor, holder);
                self.insert(AclRow::Token(token));
            }
            AclRow::Method(method) => {
                self.methods.insert(Arc::from(&*method.name), method);
            }
            AclRow::Binding(binding) => {
                self.bindings.insert(binding.id, binding);
            }
        }
    }

    /// Removes a row, and returns whether it existed.
    pub(super) fn remove(&mut self, key: &AclKey) -> bool {
        match key {
            AclKey::Policy(id) => {
                let Some(policy) = self.policies.remove(id) else { return false };
                release_name(&mut self.policy_names, &policy.name, *id);
                true
            }
            AclKey::Role(id) => {
                let Some(role) = self.roles.remove(id) else { return false };
                release_name(&mut self.role_names, &role.name, *id);
                true
            }
            AclKey::Token(accessor) => {
                self.spellings.remove(accessor);
                self.holders.remove(accessor);
                self.remove_token(*accessor)
            }
            AclKey::Method(name) => self.methods.remove(&**name).is_some(),
            AclKey::Binding(id) => self.bindings.remove(id).is_some(),
        }
    }

    /// Removes a token, but not its `TokenSpelling` or `Holder`. Returns whether it existed.
    fn remove_token(&mut self, accessor: Uuid) -> bool {
        let Some(token) = self.tokens.remove(&accessor) else { return false };
        self.digests.remove(&token.digest);
        if let Some(expiry) = token.expires_ms {
            self.expiries.remove(&(expiry, accessor));
        }
        true
    }

    /// The row with this key. A token is returned without its `TokenSpelling` or `Holder`.
    pub(super) fn get(&self, key: &AclKey) -> Option<AclRow> {
        match key {
            AclKey::Policy(id) => self.policy(*id).cloned().map(AclRow::Policy),
            AclKey::Role(id) => self.role(*id).cloned().map(AclRow::Role),
            AclKey::Token(accessor) => self.token(*accessor).cloned().map(AclRow::Token),
            AclKey::Method(name) => self.method(name).cloned().map(AclRow::Method),
            AclKey::Binding(id) => self.binding(*id).cloned().map(AclRow::Binding),
        }
    }

    /// Checks that no other row has the same name or secret.
    fn check_unique(&self, row: &AclRow) -> Result<(), AclRefusal> {
        match row {
            AclRow::Policy(policy) if self.policy_named(&policy.name).is_some_and(|other| other.id != policy.id) => {
                Err(AclRefusal::PolicyNameTaken(policy.name.clone()))
            }
            AclRow::Role(role) if self.role_named(&role.name).is_some_and(|other| other.id != role.id) => {
                Err(AclRefusal::RoleNameTaken(role.name.clone()))
            }
            AclRow::Token(token) | AclRow::SpelledToken(token, _) | AclRow::HeldToken(token, _)
                if self.token_by(&token.digest).is_some_and(|other| other.accessor != token.accessor) =>
            {
                Err(AclRefusal::SecretTaken)
            }
            _ => Ok(()),
        }
    }
}

/// Removes `name` from the index if `holder` still has it. Replication may already have given it to another row.
fn release_name(names: &mut OrdMap<Arc<str>, Uuid>, name: &str, holder: Uuid) {
    if names.get(name) == Some(&holder) {
        names.remove(name);
    }
}

/// The synthetic policies of identities and templates.
fn synthetic_policies(grants: &Grants) -> impl Iterator<Item = Arc<AclPolicy>> {
    use crate::acl::PolicyTemplate as T;
    let services = grants.services.iter().map(|of| (T::Service, &of.service, of.datacenters.clone()));
    let nodes = grants.nodes.iter().map(|of| (T::Node, &of.node, vec![of.datacenter.clone()]));
    let templates = grants.templates.iter().map(|of| (of.template, &of.name, of.datacenters.clone()));
    services.chain(nodes).chain(templates).map(|(template, name, datacenters)| {
        let rules = template.rules(name);
        let named = if name.is_empty() { String::new() } else { format!("-{name}") };
        Arc::new(AclPolicy {
            id: template.id(),
            name: format!("{}{named}", template.name().trim_start_matches("builtin/")),
            description: format!("made from {}", template.name()),
            text: written(&rules),
            rules,
            datacenters,
            ..AclPolicy::default()
        })
    })
}

/// Formats rules as the text of a policy, one per line.
pub fn written(rules: &[Rule]) -> String {
    rules.iter().map(|rule| format!("{rule}\n")).collect()
}

/// The policies that every datacenter has.
pub(super) fn built_in() -> [AclPolicy; 2] {
    [
        global_policy(AclPolicy::MANAGEMENT, "global-management", Level::Write),
        global_policy(AclPolicy::READ_ONLY, "builtin/global-read-only", Level::Read),
    ]
}

/// A policy that grants one level of access to every resource.
fn global_policy(id: Uuid, name: &str, level: Level) -> AclPolicy {
    let rules: Vec<Rule> = Resource::ALL.into_iter().map(|resource| Rule::every(resource, level)).collect();
    let what = if level == Level::Write { "read and write" } else { "read-only" };
    let description = format!("A built-in policy that grants {what} access to all Consul features");
    AclPolicy { id, name: name.to_owned(), description, text: written(&rules), rules, ..AclPolicy::default() }
}

impl Store {
    /// The ACL tables.
    pub const fn acl(&self) -> &Acl {
        &self.acl
    }

    pub(super) fn apply_acl(&mut self, command: &AclCommand, change: &mut Change) -> Outcome {
        let result = match command {
            AclCommand::Found { anonymous, now_ms } => {
                self.initialize_acl(*anonymous, *now_ms, change);
                return Outcome::Done;
            }
            AclCommand::RememberDeletion(digest) => {
                self.configured_tokens.insert(*digest, (true, change.index));
                return Outcome::Done;
            }
            AclCommand::Create(row) => self.put_acl(row, true, change),
            AclCommand::Update(row) => self.put_acl(row, false, change),
            AclCommand::Bootstrap { token, reset } => {
                let since = self.acl.bootstrapped;
                if since != Index(0) && *reset != Some(since) {
                    Err(AclRefusal::Bootstrapped(since))
                } else {
                    let created = self.put_acl(&AclRow::Token(Arc::clone(token)), true, change);
                    if created.is_ok() {
                        self.acl.bootstrapped = change.index;
                    }
                    created
                }
            }
            AclCommand::Delete(key) => match self.delete_acl(key, change) {
                true => return Outcome::Done,
                false => Err(AclRefusal::Missing(key.clone())),
            },
        };
        result.map_or_else(|refusal| Outcome::Refused(Refusal::Acl(refusal)), Outcome::Acl)
    }

    /// Creates the built-in policies and the anonymous token, unless they exist.
    fn initialize_acl(&mut self, anonymous: [u8; 32], now_ms: u64, change: &mut Change) {
        let token = Token {
            accessor: Token::ANONYMOUS,
            secret: Secret::from("anonymous".to_owned()),
            digest: anonymous,
            description: "Anonymous Token".to_owned(),
            created_ms: now_ms,
            ..Token::default()
        };
        let rows = built_in().map(|policy| AclRow::Policy(Arc::new(policy))).into_iter();
        for row in rows.chain([AclRow::Token(Arc::new(token))]) {
            // A row that already exists is refused, and stays as it is.
            let _ = self.put_acl(&row, true, change);
        }
    }

    /// Creates (if `new`) or updates an ACL row. A write that would leave the row equal changes no index.
    fn put_acl(&mut self, row: &AclRow, new: bool, change: &mut Change) -> Result<AclRow, AclRefusal> {
        let key = row.key();
        let old = self.acl.get(&key);
        match (&old, &key) {
            (_, AclKey::Method(_)) if new => {}
            (Some(_), _) if new => return Err(AclRefusal::Taken(key)),
            (None, _) if !new => return Err(AclRefusal::Missing(key)),
            _ => {}
        }

        let method = match row {
            AclRow::Token(token) | AclRow::SpelledToken(token, _) | AclRow::HeldToken(token, _) => &token.method,
            AclRow::Binding(rule) => &rule.method,
            AclRow::Policy(_) | AclRow::Role(_) | AclRow::Method(_) => "",
        };
        if !method.is_empty() && self.acl.method(method).is_none() {
            return Err(AclRefusal::Missing(AclKey::Method(method.to_owned())));
        }
        self.acl.check_unique(row)?;

        let (created, changed) = old.as_ref().map_or((change.index, change.index), AclRow::indexes);
        let same = row.at(created, changed);
        if old.as_ref() == Some(&same) {
            return Ok(same);
        }
        let row = row.at(created, change.index);
        self.acl.insert(row.clone());
        self.acl_changed(change);
        Ok(row)
    }

    /// Returns whether the row existed. Deleting an auth method also deletes its binding rules and the tokens of its
    /// logins. Deleting a machine's agent token revokes the machine.
    pub(super) fn delete_acl(&mut self, key: &AclKey, change: &mut Change) -> bool {
        self.remember_configured_token(key, change);
        if !self.acl.remove(key) {
            return false;
        }

        if let AclKey::Token(accessor) = key {
            self.revoke_machine(*accessor, change);
        }
        if let AclKey::Method(name) = key {
            // A secondary keeps global tokens: they come from the primary's auth method of the same name.
            let is_own = |token: &Token| token.local || self.replication().is_none();
            let tokens = self.acl.tokens().filter(|token| token.method == *name && is_own(token));
            let tokens = tokens.map(|token| AclKey::Token(token.accessor));
            let bindings = self.acl.bindings().filter(|rule| rule.method == *name).map(|rule| AclKey::Binding(rule.id));
            let gone: Vec<AclKey> = tokens.chain(bindings).collect();
            for key in &gone {
                self.acl.remove(key);
            }
        }

        self.acl_changed(change);
        true
    }

    pub(super) fn acl_changed(&mut self, change: &mut Change) {
        self.acl.index = change.index;
        change.touch(Watch::Acl);
    }
}
