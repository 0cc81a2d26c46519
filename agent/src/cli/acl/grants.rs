//! The flags for the policies, roles and identities that a token or a role grants.

use super::objects::{Grants, Link, NodeIdentity, Role, ServiceIdentity, TemplatedPolicy, Token, Variables};
use super::{flag_values, is_on, resolve_id, templates, texts};
use crate::cli::client::Client;
use crate::cli::verb::CommandError;
use clap::{Arg, ArgMatches};
use lictor_config::flags::switch;

pub(super) fn flags() -> [Arg; 5] {
    [
        texts("policy-id", "ID", "ID of a policy to attach; may be repeated"),
        texts("policy-name", "NAME", "Name of a policy to attach; may be repeated"),
        texts("service-identity", "NAME[:DC,DC]", "Service identity to attach; may be repeated"),
        texts("node-identity", "NAME:DC", "Node identity to attach, for an agent; may be repeated"),
        texts("var", "name:VALUE", "Variable of the templated policies"),
    ]
}

/// The templated policy flags of `create`.
pub(super) fn template_flags() -> [Arg; 2] {
    [
        texts("templated-policy", "NAME", "Templated policy to attach; may be repeated"),
        texts("templated-policy-file", "FILE | -", "File with templated policies and their variables"),
    ]
}

/// The templated policy flags of `update`.
pub(super) fn template_changes() -> [Arg; 4] {
    [
        texts("append-templated-policy", "NAME", "Add this templated policy"),
        texts("append-templated-policy-file", "FILE | -", "Add the templated policies in this file"),
        texts("replace-templated-policy", "NAME", "Replace the templated policies with this one"),
        texts("replace-templated-policy-file", "FILE | -", "Replace the templated policies with those in this file"),
    ]
}

pub(super) fn role_flags() -> [Arg; 2] {
    [
        texts("role-id", "ID", "ID of a role to attach; may be repeated"),
        texts("role-name", "NAME", "Name of a role to attach; may be repeated"),
    ]
}

/// The `-append-…` flags, which add to a token's grants instead of replacing them.
pub(super) fn added_flags() -> [Arg; 6] {
    [
        texts("append-policy-id", "ID", "Add the policy with this ID"),
        texts("append-policy-name", "NAME", "Add the policy with this name"),
        texts("append-role-id", "ID", "Add the role with this ID"),
        texts("append-role-name", "NAME", "Add the role with this name"),
        texts("append-service-identity", "NAME[:DC,DC]", "Add this service identity"),
        texts("append-node-identity", "NAME:DC", "Add this node identity"),
    ]
}

/// Deprecated flags, which make the flags without `append-` add to the grants too.
pub(super) fn merging_flags() -> [Arg; 4] {
    ["merge-policies", "merge-roles", "merge-service-identities", "merge-node-identities"]
        .map(|name| switch(name, "Old way to say -append-...").hide(true))
}

/// Reads the grants from the flags whose names begin with `prefix`.
pub(super) fn read(matches: &ArgMatches, prefix: &str) -> Result<Grants, CommandError> {
    let all = |flag: &str| flag_values(matches, &format!("{prefix}{flag}"));
    let links = |ids: &str, names: &str| {
        let ids = all(ids).into_iter().map(|id| Link { id, ..Link::default() });
        ids.chain(all(names).into_iter().map(|name| Link { name, ..Link::default() })).collect()
    };

    Ok(Grants {
        policies: links("policy-id", "policy-name"),
        roles: links("role-id", "role-name"),
        service_identities: identities(matches, &format!("{prefix}service-identity"), service_identity)?,
        node_identities: identities(matches, &format!("{prefix}node-identity"), node_identity)?,
        templated_policies: templated(matches, prefix)?,
    })
}

fn identities<T>(matches: &ArgMatches, flag: &str, parse: fn(&str) -> Option<T>) -> Result<Vec<T>, CommandError> {
    let malformed = |text: &str| CommandError::Usage(format!("Malformed -{flag} argument: {text:?}"));
    flag_values(matches, flag).iter().map(|text| parse(text).ok_or_else(|| malformed(text))).collect()
}

fn service_identity(text: &str) -> Option<ServiceIdentity> {
    let mut parts = text.split(':');
    let service_name = parts.next()?.to_owned();
    let datacenters = parts.next().into_iter().flat_map(|list| list.split(',')).map(str::to_owned).collect();
    parts.next().is_none().then_some(ServiceIdentity { service_name, datacenters })
}

fn node_identity(text: &str) -> Option<NodeIdentity> {
    let (name, datacenter) = text.split_once(':')?;
    Some(NodeIdentity { node_name: name.to_owned(), datacenter: datacenter.to_owned() })
}

/// The templates that a flag names, filled in by `-var`.
pub(super) fn named_templates(matches: &ArgMatches, flag: &str) -> Result<Vec<TemplatedPolicy>, CommandError> {
    let template_variables = variables(matches)?;
    let names = flag_values(matches, flag).into_iter();
    let named = |template_name| TemplatedPolicy {
        template_name,
        template_variables: template_variables.clone(),
        ..TemplatedPolicy::default()
    };
    Ok(names.map(named).collect())
}

/// The templates that the flags with this prefix name, directly or in files.
fn templated(matches: &ArgMatches, prefix: &str) -> Result<Vec<TemplatedPolicy>, CommandError> {
    let mut found = named_templates(matches, &format!("{prefix}templated-policy"))?;
    for path in flag_values(matches, &format!("{prefix}templated-policy-file")) {
        found.extend(templates::in_file(&path)?);
    }
    Ok(found)
}

/// Expands id prefixes to full ids.
pub(super) fn complete(client: &Client, grants: &mut Grants) -> Result<(), CommandError> {
    let kinds = [(&mut grants.policies, "/v1/acl/policies", "policy"), (&mut grants.roles, "/v1/acl/roles", "role")];
    for (links, list, kind) in kinds {
        for link in links.iter_mut().filter(|link| !link.id.is_empty()) {
            link.id = resolve_id(client, list, "ID", kind, &link.id)?;
        }
    }
    Ok(())
}

/// Reads `-var`. The only variable of any template is `name`.
fn variables(matches: &ArgMatches) -> Result<Option<Variables>, CommandError> {
    let mut found = None;
    for text in flag_values(matches, "var") {
        match text.split_once(':') {
            Some((key, name)) if key.eq_ignore_ascii_case("name") => found = Some(Variables { name: name.to_owned() }),
            Some((key, _)) => {
                return Err(CommandError::Usage(format!("-var={text}: there is no variable {key:?}, only name")));
            }
            None => return Err(CommandError::Usage(format!("-var={text}: write name:VALUE"))),
        }
    }
    Ok(found)
}

impl Grants {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Appends the items of `more` that `all` does not contain yet.
fn add<T: PartialEq>(all: &mut Vec<T>, more: Vec<T>) {
    for item in more {
        if !all.contains(&item) {
            all.push(item);
        }
    }
}

/// Applies the flags to a token's grants. Grants that no flag concerns are unchanged.
pub(super) fn update(client: &Client, token: &mut Token, matches: &ArgMatches) -> Result<(), CommandError> {
    let mut set = read(matches, "")?;
    let mut added = read(matches, "append-")?;
    complete(client, &mut set)?;
    complete(client, &mut added)?;

    let merge = |flag: &str| is_on(matches, flag);
    if merge("merge-policies") {
        added.policies.append(&mut set.policies);
    }
    if merge("merge-roles") {
        added.roles.append(&mut set.roles);
    }
    if merge("merge-service-identities") {
        added.service_identities.append(&mut set.service_identities);
    }
    if merge("merge-node-identities") {
        added.node_identities.append(&mut set.node_identities);
    }

    let grants = &mut token.grants;
    if is_on(matches, "clear-identities") {
        grants.service_identities.clear();
        grants.node_identities.clear();
    }
    replace(&mut grants.policies, set.policies, added.policies);
    replace(&mut grants.roles, set.roles, added.roles);
    replace(&mut grants.service_identities, set.service_identities, added.service_identities);
    replace(&mut grants.node_identities, set.node_identities, added.node_identities);
    replace(&mut grants.templated_policies, templated(matches, "replace-")?, added.templated_policies);
    Ok(())
}

/// Replaces `all` with `set` unless `set` is empty, then appends the new items of `added`.
fn replace<T: PartialEq>(all: &mut Vec<T>, set: Vec<T>, added: Vec<T>) {
    if !set.is_empty() {
        *all = set;
    }
    add(all, added);
}

/// Applies the flags to a role's grants. They are added, or with `-no-merge` replace the existing ones.
pub(super) fn update_role(client: &Client, role: &mut Role, matches: &ArgMatches) -> Result<(), CommandError> {
    let mut named = read(matches, "")?;
    complete(client, &mut named)?;
    if is_on(matches, "no-merge") {
        role.grants = named;
    } else {
        add(&mut role.grants.policies, named.policies);
        add(&mut role.grants.service_identities, named.service_identities);
        add(&mut role.grants.node_identities, named.node_identities);
    }
    let replaced = templated(matches, "replace-")?;
    let added = templated(matches, "append-")?;
    replace(&mut role.grants.templated_policies, replaced, added);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_named_replaces_and_what_is_appended_adds() {
        let check = |set: &[u8], added: &[u8], expected: &[u8]| {
            let mut all = vec![1, 2];
            replace(&mut all, set.to_vec(), added.to_vec());
            assert_eq!(all, expected, "{set:?} {added:?}");
        };
        check(&[], &[], &[1, 2]);
        check(&[3], &[], &[3]);
        check(&[], &[2, 3], &[1, 2, 3]);
        check(&[4], &[2], &[4, 2]);
    }
}
