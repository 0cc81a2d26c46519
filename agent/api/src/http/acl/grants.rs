//! What the definition of a token or a role says that it gives: links to policies and roles, and rules that need not be
//! written.

use super::templates;
use super::{field, id, wrong};
use crate::call::Reply;
use lictor_base::json::Object;
use lictor_catalog::acl::{PolicyTemplate, is_identity_name};
use lictor_catalog::model::{Grants, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use lictor_catalog::store::Acl;
use uuid::Uuid;

pub(super) const LETTERS: &str = "Only lowercase alphanumeric characters, '-' and '_' are allowed";

/// What the grants are of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Of {
    /// `local`: whether it counts in this datacenter only.
    Token {
        local: bool,
    },
    Role,
}

impl Of {
    const fn kind(self) -> &'static str {
        match self {
            Self::Token { .. } => "Token",
            Self::Role => "Role",
        }
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Token { .. } => "token",
            Self::Role => "role",
        }
    }
}

/// Reads and checks what a definition gives. What is named twice is given once.
pub(super) fn read(acl: &Acl, object: &Object<'_>, of: Of) -> Result<Grants, Reply> {
    let objects = |name| object.objects(name).map_err(field(of.kind()));
    let policies = objects("Policies")?.into_iter().map(|link| policy(acl, &link, of));
    let roles = match of {
        Of::Token { .. } => objects("Roles")?,
        Of::Role => Vec::new(),
    };
    let roles = roles.into_iter().map(|link| role(acl, &link, of));
    let services = objects("ServiceIdentities")?.into_iter().map(|identity| service(&identity, of));
    let nodes = objects("NodeIdentities")?.into_iter().map(|identity| node(&identity, of));
    let templates = objects("TemplatedPolicies")?.into_iter().map(|policy| template(&policy, of));
    Ok(Grants {
        policies: each_once(policies)?,
        roles: each_once(roles)?,
        services: each_once(services)?,
        nodes: each_once(nodes)?,
        templates: each_once(templates)?,
    })
}

fn each_once<T: PartialEq>(mut items: impl Iterator<Item = Result<T, Reply>>) -> Result<Vec<T>, Reply> {
    items.try_fold(Vec::new(), |mut all, item| {
        let item = item?;
        if !all.contains(&item) {
            all.push(item);
        }
        Ok(all)
    })
}

/// A link names a row by its id or its name.
fn link(object: &Object<'_>, of: Of) -> Result<(String, String), Reply> {
    let text = |name| object.string(name).map_err(field(of.kind()));
    Ok((text("ID")?, text("Name")?))
}

fn policy(acl: &Acl, object: &Object<'_>, of: Of) -> Result<Uuid, Reply> {
    let (given, name) = link(object, of)?;
    if given.is_empty() {
        let found = acl.policy_named(&name).map(|policy| policy.id);
        return found.ok_or_else(|| wrong(format!("No such ACL policy with name {name:?}")));
    }
    id(&given).filter(|id| acl.policy(*id).is_some()).ok_or_else(|| match of {
        Of::Token { .. } => wrong(format!("No such ACL policy with ID {given:?}")),
        Of::Role => wrong(format!("Failed to apply role upsert request: No such policy with ID: {given}")),
    })
}

fn role(acl: &Acl, object: &Object<'_>, of: Of) -> Result<Uuid, Reply> {
    let (given, name) = link(object, of)?;
    if given.is_empty() {
        let found = acl.role_named(&name).map(|role| role.id);
        return found.ok_or_else(|| wrong(format!("No such ACL role with name {name:?}")));
    }
    let found = id(&given).filter(|id| acl.role(*id).is_some());
    found.ok_or_else(|| wrong(format!("No such ACL role with ID {given:?}")))
}

fn service(object: &Object<'_>, of: Of) -> Result<ServiceIdentity, Reply> {
    let service = object.string("ServiceName").map_err(field(of.kind()))?;
    let datacenters = object.strings("Datacenters").map_err(field(of.kind()))?;
    if service.is_empty() {
        return Err(wrong(format!("Service identity is missing the service name field on this {}", of.word())));
    }
    if of == (Of::Token { local: true }) && !datacenters.is_empty() {
        let why = "cannot specify a list of datacenters on a local token";
        return Err(wrong(format!("Service identity {service:?} {why}")));
    }
    if !is_identity_name(&service) {
        return Err(wrong(format!("Service identity {service:?} has an invalid name. {LETTERS}")));
    }
    Ok(ServiceIdentity { service, datacenters })
}

fn node(object: &Object<'_>, of: Of) -> Result<NodeIdentity, Reply> {
    let text = |name| object.string(name).map_err(field(of.kind()));
    let node = text("NodeName")?;
    let datacenter = text("Datacenter")?;
    let missing = |what| wrong(format!("Node identity is missing the {what} field on this {}", of.word()));
    if node.is_empty() {
        return Err(missing("node name"));
    }
    if datacenter.is_empty() {
        return Err(missing("datacenter"));
    }
    if !is_identity_name(&node) {
        return Err(wrong(format!("Node identity has an invalid name. {LETTERS}")));
    }
    Ok(NodeIdentity { node, datacenter })
}

fn template(object: &Object<'_>, of: Of) -> Result<TemplatedPolicy, Reply> {
    let text = |name| object.string(name).map_err(field(of.kind()));
    let given = text("TemplateID")?;
    let name = text("TemplateName")?;
    let datacenters = object.strings("Datacenters").map_err(field(of.kind()))?;
    let by_id = || PolicyTemplate::ALL.into_iter().find(|template| template.id().to_string() == given);
    let Some(template) = templates::named(&name).or_else(by_id) else {
        return Err(wrong(match of {
            _ if name.is_empty() => {
                format!("templated policy is missing the template name field on this {}", of.word())
            }
            Of::Token { .. } => format!("no such ACL templated policy with Name {name:?}"),
            Of::Role => format!("templated policy with an invalid templated name: {name} for this role"),
        }));
    };
    let variables = object.object("TemplateVariables").map_err(field(of.kind()))?;
    let invalid = |why: String| {
        wrong(match of {
            Of::Token { .. } => format!("validation error for templated policy {:?}: {why}", template.name()),
            Of::Role => format!("encountered role with invalid templated policy: {why}"),
        })
    };
    let name = match &variables {
        _ if !template.takes_name() => String::new(),
        None => return Err(invalid("1 error occurred:\n\t* it needs a name in TemplateVariables\n\n".to_owned())),
        Some(variables) => variables.string("Name").map_err(field(of.kind()))?,
    };
    templates::check(template, &name).map_err(invalid)?;
    Ok(TemplatedPolicy { template, name, datacenters })
}
