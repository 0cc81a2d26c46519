//! Which token the agent uses for a write to the catalog.

use super::maintenance;
use super::state::{Key, Local, LocalCheck};
use lictor_catalog::Authorizer;
use lictor_catalog::acl::{Access, Resource, Right};
use lictor_catalog::mesh::Proxy;
use lictor_catalog::model::Secret;

/// The source of a token. It is resolved at each use, because the agent's own tokens may change at any time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credential {
    /// The agent's token.
    Agent,
    /// The token of the client that registered the service or check; empty if it had none.
    Given(Secret),
    /// The token for definitions in configuration files.
    Files,
    /// The agent's token, used to report the health of an instance whose own token is denied.
    HealthReport,
    /// As `Files`, for a node check. An invited agent uses its own token: a machine image cannot know the name.
    NodeFiles,
}

impl Credential {
    fn of(token: &str, from_file: bool) -> Self {
        if from_file && token.is_empty() { Self::Files } else { Self::Given(Secret::from(token.to_owned())) }
    }

    /// Where an operator sets this token.
    pub(super) fn source(&self) -> &'static str {
        match self {
            Self::Agent | Self::HealthReport => "acl.tokens.agent",
            Self::Given(secret) if secret.reveal().is_empty() => "the registration, or else acl.tokens.default",
            Self::Given(_) => "the registration",
            Self::Files => "`token` in the definition, or else acl.tokens.config_file_service_registration",
            Self::NodeFiles => {
                "`token` in the definition, or else acl.tokens.config_file_service_registration; on an invited machine, acl.tokens.agent"
            }
        }
    }
}

/// The token of a service, or of a check of the node, with the permissions that it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistrationToken {
    subject: String,
    credential: Credential,
    resource: Resource,
    names: Vec<String>,
}

impl RegistrationToken {
    /// What was registered, for messages.
    pub fn subject(&self) -> &str {
        &self.subject
    }

    pub const fn credential(&self) -> &Credential {
        &self.credential
    }

    /// Returns the first permission that the registration needs and lacks.
    pub fn permit(&self, permissions: &dyn Authorizer) -> Result<(), Right> {
        self.names.iter().try_for_each(|name| permissions.ask(Access::Write, self.resource, name))
    }
}

impl Local {
    /// The tokens that the agent would need to register everything again.
    pub fn registration_tokens(&self) -> Vec<RegistrationToken> {
        let services = self.services.iter().map(|(key, entry)| RegistrationToken {
            subject: self.describe_service(key),
            credential: self.credential_of(key),
            resource: Resource::Service,
            names: [entry.row.name.to_string()].into_iter().chain(Proxy::destination_of(&entry.row)).collect(),
        });
        let node_checks = self.checks.values().filter(|check| check.row.service_id.is_empty()).filter_map(|check| {
            Some(RegistrationToken {
                subject: format!("check {:?}", &*check.row.id),
                credential: check.credential()?,
                resource: Resource::Node,
                names: vec![self.node.name.to_string()],
            })
        });
        services.chain(node_checks).collect()
    }

    /// Names an instance in messages. A scheduler's ID may not show its service.
    pub(super) fn describe_service(&self, key: &Key) -> String {
        match self.services.get(key) {
            Some(entry) if *entry.row.name != **key => format!("service {key:?} of {:?}", &*entry.row.name),
            _ => format!("service {key:?}"),
        }
    }

    /// The token with which a service is written.
    pub(super) fn credential_of(&self, service: &Key) -> Credential {
        let entry = self.services.get(service);
        entry.map_or(Credential::Agent, |entry| Credential::of(&entry.token, entry.from_file))
    }

    /// The tokens that may write a check, in the order in which they are tried: its service's, then its own.
    pub(super) fn credentials_of_check(&self, check: &LocalCheck) -> impl Iterator<Item = Credential> {
        let service = check.row.service_id.folded();
        let own = check.credential();
        let inherited = (!service.is_empty() || own.is_none()).then(|| self.credential_of(&service));
        inherited.into_iter().chain(own)
    }

    /// The token with which a service was registered, unless the servers have denied it.
    pub fn service_credential(&self, service: &Key) -> Option<Credential> {
        // Return no token if another service's check has this one's maintenance ID, so that it is not replaced.
        let owns_maintenance = self.service_of_check(&maintenance::key(service)).is_none_or(|owner| owner == *service);
        let is_accepted = self.services.contains_key(service) && !self.denied.contains(service);
        (is_accepted && owns_maintenance).then(|| self.credential_of(service))
    }

    /// The tokens with which a check and its service were registered, unless the servers have denied them.
    pub fn registered_credentials(&self, check: &Key) -> Vec<Credential> {
        let Some(check) = self.checks.get(check) else { return Vec::new() };
        // The checks of the node share no token, so the denial of one says nothing about the others.
        if !check.row.service_id.is_empty() && self.denied.contains(&check.row.service_id.folded()) {
            return Vec::new();
        }
        // Omit the fallback of a check without a token: it is an agent default that servers may never have seen.
        let has_token = check.spec.as_ref().is_some_and(|spec| !spec.token.is_empty());
        self.credentials_of_check(check).take(if has_token { 2 } else { 1 }).collect()
    }
}

impl LocalCheck {
    /// The token that the check was registered with; maintenance has none.
    pub(super) fn credential(&self) -> Option<Credential> {
        Some(match Credential::of(&self.spec.as_ref()?.token, self.from_file) {
            Credential::Files if self.row.service_id.is_empty() => Credential::NodeFiles,
            credential => credential,
        })
    }
}
