//! Parses the grants of a token or a role: links to policies and roles, service and node identities, and templated
//! policies.

use super::templates;
use super::{invalid_request, parse_id};
use crate::call::Reply;
use lictor_bodies::acl::{Link, NodeIdentityGiven, ServiceIdentityGiven, TemplatedPolicyGiven, TokenDefinition};
use lictor_catalog::acl::{PolicyTemplate, is_identity_name};
use lictor_catalog::model::{Grants, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use lictor_catalog::store::Acl;
use uuid::Uuid;

pub(super) const ALLOWED_CHARACTERS: &str = "Only lowercase alphanumeric characters, '-' and '_' are allowed";

/// What receives the grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grantee {
    /// `local`: whether it is valid in this datacenter only.
    Token {
        local: bool,
    },
    Role,
}

impl Grantee {
    const fn lowercase(self) -> &'static str {
        match self {
            Self::Token { .. } => "token",
            Self::Role => "role",
        }
    }
}

/// Validates the grants in the definition of a token, or those of a role, and drops duplicates.
pub(super) fn read(acl: &Acl, given: &TokenDefinition, grantee: Grantee) -> Result<Grants, Reply> {
    Ok(Grants {
        policies: deduplicate(given.policies.iter().map(|link| policy(acl, link, grantee)))?,
        roles: deduplicate(given.roles.iter().map(|link| role(acl, link)))?,
        services: deduplicate(given.service_identities.iter().map(|identity| service(identity, grantee)))?,
        nodes: deduplicate(given.node_identities.iter().map(|identity| node(identity, grantee)))?,
        templates: deduplicate(given.templated_policies.iter().map(|policy| template(policy, grantee)))?,
    })
}

fn deduplicate<T: PartialEq>(mut items: impl Iterator<Item = Result<T, Reply>>) -> Result<Vec<T>, Reply> {
    items.try_fold(Vec::new(), |mut all, item| {
        let item = item?;
        if !all.contains(&item) {
            all.push(item);
        }
        Ok(all)
    })
}

fn policy(acl: &Acl, Link { id: given, name }: &Link, grantee: Grantee) -> Result<Uuid, Reply> {
    if given.is_empty() {
        let found = acl.policy_named(name).map(|policy| policy.id);
        return found.ok_or_else(|| invalid_request(format!("No such ACL policy with name {name:?}")));
    }
    parse_id(given).filter(|id| acl.policy(*id).is_some()).ok_or_else(|| match grantee {
        Grantee::Token { .. } => invalid_request(format!("No such ACL policy with ID {given:?}")),
        Grantee::Role => {
            invalid_request(format!("Failed to apply role upsert request: No such policy with ID: {given}"))
        }
    })
}

fn role(acl: &Acl, Link { id: given, name }: &Link) -> Result<Uuid, Reply> {
    if given.is_empty() {
        let found = acl.role_named(name).map(|role| role.id);
        return found.ok_or_else(|| invalid_request(format!("No such ACL role with name {name:?}")));
    }
    let found = parse_id(given).filter(|id| acl.role(*id).is_some());
    found.ok_or_else(|| invalid_request(format!("No such ACL role with ID {given:?}")))
}

fn service(given: &ServiceIdentityGiven, grantee: Grantee) -> Result<ServiceIdentity, Reply> {
    let ServiceIdentityGiven { service_name: service, datacenters } = given.clone();
    if service.is_empty() {
        return Err(invalid_request(format!(
            "Service identity is missing the service name field on this {}",
            grantee.lowercase()
        )));
    }
    if grantee == (Grantee::Token { local: true }) && !datacenters.is_empty() {
        let why = "cannot specify a list of datacenters on a local token";
        return Err(invalid_request(format!("Service identity {service:?} {why}")));
    }
    if !is_identity_name(&service) {
        return Err(invalid_request(format!("Service identity {service:?} has an invalid name. {ALLOWED_CHARACTERS}")));
    }
    Ok(ServiceIdentity { service, datacenters })
}

fn node(given: &NodeIdentityGiven, grantee: Grantee) -> Result<NodeIdentity, Reply> {
    let NodeIdentityGiven { node_name: node, datacenter } = given.clone();
    let missing =
        |what| invalid_request(format!("Node identity is missing the {what} field on this {}", grantee.lowercase()));
    if node.is_empty() {
        return Err(missing("node name"));
    }
    if datacenter.is_empty() {
        return Err(missing("datacenter"));
    }
    if !is_identity_name(&node) {
        return Err(invalid_request(format!("Node identity has an invalid name. {ALLOWED_CHARACTERS}")));
    }
    Ok(NodeIdentity { node, datacenter })
}

fn template(given: &TemplatedPolicyGiven, grantee: Grantee) -> Result<TemplatedPolicy, Reply> {
    let TemplatedPolicyGiven { template_id, template_name: name, datacenters, template_variables } = given.clone();
    let template = templates::named(&name)
        .or_else(|| PolicyTemplate::ALL.into_iter().find(|template| template.id().to_string() == template_id));
    let Some(template) = template else {
        return Err(invalid_request(match grantee {
            _ if name.is_empty() => {
                format!("templated policy is missing the template name field on this {}", grantee.lowercase())
            }
            Grantee::Token { .. } => format!("no such ACL templated policy with Name {name:?}"),
            Grantee::Role => format!("templated policy with an invalid templated name: {name} for this role"),
        }));
    };

    let invalid = |why: String| {
        invalid_request(match grantee {
            Grantee::Token { .. } => format!("validation error for templated policy {:?}: {why}", template.name()),
            Grantee::Role => format!("encountered role with invalid templated policy: {why}"),
        })
    };
    let name = match template_variables {
        _ if !template.takes_name() => String::new(),
        None => return Err(invalid("1 error occurred:\n\t* it needs a name in TemplateVariables\n\n".to_owned())),
        Some(variables) => variables.name,
    };
    templates::check(template, &name).map_err(|error| invalid(error.to_string()))?;
    Ok(TemplatedPolicy { template, name, datacenters })
}
