//! Finds what uses a policy or a role. The API deletes those silently, although their users then lose their permissions.

use super::cluster::{rows, text};
use super::object::Kind;
use crate::cli::client::{Client, ClientError};
use lictor_catalog::model::folded;
use lictor_client::Request;
use serde_json::Value;

/// A token or a binding rule, with a policy or a role that it links to.
#[derive(Debug)]
pub(super) struct User {
    pub(super) label: String,
    pub(super) kind: Kind,
    /// The name of the policy or role. In a binding rule, it may contain variables.
    pub(super) name: String,
}

/// Reads the links of all tokens and binding rules to policies and roles, in all datacenters.
pub(super) fn read(client: &Client) -> Result<Vec<User>, ClientError> {
    let mut users = Vec::new();
    for datacenter in client.get::<Vec<String>>("/v1/catalog/datacenters", &[])? {
        let query = [("dc", datacenter.clone()), ("consistent", String::new())];
        let list = |path| rows::<Value>(&client.send_ok(Request::get(path).queries(query.clone()))?);
        for token in list("/v1/acl/tokens")? {
            users.extend(links(&token, &format!("the token {} in {datacenter}", text(&token["AccessorID"]))));
        }

        for rule in list("/v1/acl/binding-rules")? {
            let kind = match text(&rule["BindType"]) {
                "policy" => Kind::Policy,
                "role" => Kind::Role,
                _ => continue,
            };
            let label = format!("the binding rule {} in {datacenter}", text(&rule["ID"]));
            users.push(User { label, kind, name: text(&rule["BindName"]).to_owned() });
        }
    }
    Ok(users)
}

/// The policies and roles of a token or a role.
fn links(row: &Value, label: &str) -> Vec<User> {
    let of_kind = |(kind, field): (Kind, &str)| {
        let links = row[field].as_array().into_iter().flatten();
        links.map(move |link| User { label: label.to_owned(), kind, name: text(&link["Name"]).to_owned() })
    };
    [(Kind::Policy, "Policies"), (Kind::Role, "Roles")].into_iter().flat_map(of_kind).collect()
}

/// The labels of the tokens, binding rules and roles that use or may use this policy.
pub(crate) fn of_policy(client: &Client, name: &str) -> Result<Vec<String>, ClientError> {
    let mut users = read(client)?;
    for role in rows::<Value>(&client.send_ok(Request::get("/v1/acl/roles"))?)? {
        users.extend(links(&role, &format!("the role {:?}", text(&role["Name"]))));
    }
    Ok(labels(users, Kind::Policy, name))
}

/// As [`of_policy`], for a role.
pub(crate) fn of_role(client: &Client, name: &str) -> Result<Vec<String>, ClientError> {
    Ok(labels(read(client)?, Kind::Role, name))
}

fn labels(users: Vec<User>, kind: Kind, name: &str) -> Vec<String> {
    users
        .into_iter()
        .filter(|user| user.kind == kind && may_expand_to(&user.name, name))
        .map(|user| user.label)
        .collect()
}

/// Whether the `BindName` of a binding rule can result in this name. Each `${…}` stands for any text.
pub(super) fn may_expand_to(template: &str, name: &str) -> bool {
    let template = folded(template);
    let name = folded(name);
    let mut parts = template.split("${");
    let Some(mut rest) = name.strip_prefix(parts.next().unwrap_or_default()) else { return false };

    let mut literals = Vec::from_iter(parts.map(|part| part.split_once('}').map_or("", |(_, literal)| literal)));
    let Some(last) = literals.pop() else { return rest.is_empty() };
    for literal in literals {
        let Some((_, after)) = rest.split_once(literal) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}
