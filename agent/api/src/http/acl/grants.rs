//! Parses the grants of a token or a role: links to policies and roles, service and node identities, and templated
//! policies.

use super::templates;
use super::{field_error, invalid_request, parse_id};
use crate::call::Reply;
use lictor_base::json::Object;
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
    const fn kind(self) -> &'static str {
        match self {
            Self::Token { .. } => "Token",
            Self::Role => "Role",
        }
    }

    const fn lowercase(self) -> &'static str {
        match self {
            Self::Token { .. } => "token",
            Self::Role => "role",
        }
    }
}

/// Parses and validates the grants in a definition, and drops duplicates.
pub(super) fn read(acl: &Acl, object: &Object<'_>, grantee: Grantee) -> Result<Grants, Reply> {
    let objects = |name| object.objects(name).map_err(field_error(grantee.kind()));
    let policies = objects("Policies")?.into_iter().map(|link| policy(acl, &link, grantee));
    let roles = match grantee {
        Grantee::Token { .. } => objects("Roles")?,
        Grantee::Role => Vec::new(),
    };
    let roles = roles.into_iter().map(|link| role(acl, &link, grantee));
    let services = objects("ServiceIdentities")?.into_iter().map(|identity| service(&identity, grantee));
    let nodes = objects("NodeIdentities")?.into_iter().map(|identity| node(&identity, grantee));
    let templates = objects("TemplatedPolicies")?.into_iter().map(|policy| template(&policy, grantee));

    Ok(Grants {
        policies: deduplicate(policies)?,
        roles: deduplicate(roles)?,
        services: deduplicate(services)?,
        nodes: deduplicate(nodes)?,
        templates: deduplicate(templates)?,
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

/// The id and the name in a link. Either one identifies its target.
fn read_link(object: &Object<'_>, grantee: Grantee) -> Result<(String, String), Reply> {
    let text = |name| object.string(name).map_err(field_error(grantee.kind()));
    Ok((text("ID")?, text("Name")?))
}

fn policy(acl: &Acl, object: &Object<'_>, grantee: Grantee) -> Result<Uuid, Reply> {
    let (given, name) = read_link(object, grantee)?;
    if given.is_empty() {
        let found = acl.policy_named(&name).map(|policy| policy.id);
        return found.ok_or_else(|| invalid_request(format!("No such ACL policy with name {name:?}")));
    }
    parse_id(&given).filter(|id| acl.policy(*id).is_some()).ok_or_else(|| match grantee {
        Grantee::Token { .. } => invalid_request(format!("No such ACL policy with ID {given:?}")),
        Grantee::Role => {
            invalid_request(format!("Failed to apply role upsert request: No such policy with ID: {given}"))
        }
    })
}

fn role(acl: &Acl, object: &Object<'_>, grantee: Grantee) -> Result<Uuid, Reply> {
    let (given, name) = read_link(object, grantee)?;
    if given.is_empty() {
        let found = acl.role_named(&name).map(|role| role.id);
        return found.ok_or_else(|| invalid_request(format!("No such ACL role with name {name:?}")));
    }
    let found = parse_id(&given).filter(|id| acl.role(*id).is_some());
    found.ok_or_else(|| invalid_request(format!("No such ACL role with ID {given:?}")))
}

fn service(object: &Object<'_>, grantee: Grantee) -> Result<ServiceIdentity, Reply> {
    let service = object.string("ServiceName").map_err(field_error(grantee.kind()))?;
    let datacenters = object.strings("Datacenters").map_err(field_error(grantee.kind()))?;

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

fn node(object: &Object<'_>, grantee: Grantee) -> Result<NodeIdentity, Reply> {
    let text = |name| object.string(name).map_err(field_error(grantee.kind()));
    let node = text("NodeName")?;
    let datacenter = text("Datacenter")?;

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

fn template(object: &Object<'_>, grantee: Grantee) -> Result<TemplatedPolicy, Reply> {
    let text = |name| object.string(name).map_err(field_error(grantee.kind()));
    let given = text("TemplateID")?;
    let name = text("TemplateName")?;
    let datacenters = object.strings("Datacenters").map_err(field_error(grantee.kind()))?;

    let template = templates::named(&name)
        .or_else(|| PolicyTemplate::ALL.into_iter().find(|template| template.id().to_string() == given));
    let Some(template) = template else {
        return Err(invalid_request(match grantee {
            _ if name.is_empty() => {
                format!("templated policy is missing the template name field on this {}", grantee.lowercase())
            }
            Grantee::Token { .. } => format!("no such ACL templated policy with Name {name:?}"),
            Grantee::Role => format!("templated policy with an invalid templated name: {name} for this role"),
        }));
    };

    let variables = object.object("TemplateVariables").map_err(field_error(grantee.kind()))?;
    let invalid = |why: String| {
        invalid_request(match grantee {
            Grantee::Token { .. } => format!("validation error for templated policy {:?}: {why}", template.name()),
            Grantee::Role => format!("encountered role with invalid templated policy: {why}"),
        })
    };
    let name = match &variables {
        _ if !template.takes_name() => String::new(),
        None => return Err(invalid("1 error occurred:\n\t* it needs a name in TemplateVariables\n\n".to_owned())),
        Some(variables) => variables.string("Name").map_err(field_error(grantee.kind()))?,
    };
    templates::check(template, &name).map_err(|error| invalid(error.to_string()))?;
    Ok(TemplatedPolicy { template, name, datacenters })
}
