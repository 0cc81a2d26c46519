//! `acl`: manages tokens, policies, roles, auth methods and binding rules.
//!
//! The commands are clients of the HTTP API. The agent stores the objects and enforces the permissions. `login` and
//! `logout` are separate commands, in `cli::login`.
//!
//! `VERBS` lists the commands. Each kind of object has a file with its flags and requests: `token`, `policy`, `role`,
//! `auth_method`, `binding_rule` and `templated_policy`. `bootstrap`, `agent_token`, `sso` and `why` are single
//! commands. `holders` finds and deletes the tokens of one person.
//!
//! `objects` defines the JSON of the objects, and the text that is printed for each. `show` has the output flags, the
//! choice of text or JSON, and the helpers that align lines. `grants` has the flags for what a token or a role grants,
//! and `templates` parses files of templated policies. This file has the shared requests, such as the one that
//! completes the prefix of an ID.

pub(crate) mod agent_token;
pub(crate) mod auth_method;
pub(crate) mod binding_rule;
pub(crate) mod bootstrap;
mod grants;
mod holders;
mod objects;
pub(crate) mod policy;
pub(crate) mod role;
mod show;
mod sso;
pub(crate) mod templated_policy;
mod templates;
pub(crate) mod token;
pub(crate) mod why;

pub(super) use objects::Token;

use super::Verb;
use super::args::{flag_value, flag_values, is_on, required, selector, text, texts};
use super::client::{self, Client, ClientError};
use super::verb::{CommandError, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_base::list::examples;
use lictor_catalog::model::{self, AclPolicy};
use lictor_client::Request;
use lictor_config::flags::switch;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The commands of `acl`.
pub(super) const VERBS: &[Verb] = &[
    Verb::Group(
        "auth-method",
        "Manages auth methods, which verify logins",
        &[
            Verb::Leaf("create", "Creates an auth method", auth_method::create_arguments, auth_method::create),
            Verb::Leaf("delete", "Deletes an auth method", auth_method::delete_arguments, auth_method::delete),
            Verb::Leaf("list", "Lists the auth methods", show::list_arguments, auth_method::list),
            Verb::Leaf("read", "Shows an auth method", auth_method::read_arguments, auth_method::read),
            Verb::Leaf("update", "Changes an auth method", auth_method::update_arguments, auth_method::update),
        ],
    ),
    Verb::Group(
        "binding-rule",
        "Manages binding rules, which grant permissions to logins",
        &[
            Verb::Leaf("create", "Creates a binding rule", binding_rule::create_arguments, binding_rule::create),
            Verb::Leaf("delete", "Deletes a binding rule", binding_rule::delete_arguments, binding_rule::delete),
            Verb::Leaf("list", "Lists the binding rules", binding_rule::list_arguments, binding_rule::list),
            Verb::Leaf("read", "Shows a binding rule", binding_rule::read_arguments, binding_rule::read),
            Verb::Leaf("update", "Changes a binding rule", binding_rule::update_arguments, binding_rule::update),
        ],
    ),
    Verb::Leaf(
        "bootstrap",
        "Creates the bootstrap token, which has all permissions",
        bootstrap::arguments,
        bootstrap::run,
    ),
    Verb::Group(
        "policy",
        "Manages policies: named sets of rules",
        &[
            Verb::Leaf("create", "Creates a policy", policy::create_arguments, policy::create),
            Verb::Leaf("delete", "Deletes a policy", delete_arguments, policy::delete),
            Verb::Leaf("list", "Lists the policies", show::list_arguments, policy::list),
            Verb::Leaf("read", "Shows a policy", read_arguments, policy::read),
            Verb::Leaf("update", "Changes a policy", policy::update_arguments, policy::update),
        ],
    ),
    Verb::Group(
        "role",
        "Manages roles: named sets of policies and identities",
        &[
            Verb::Leaf("create", "Creates a role", role::create_arguments, role::create),
            Verb::Leaf("delete", "Deletes a role", delete_arguments, role::delete),
            Verb::Leaf("list", "Lists the roles", show::list_arguments, role::list),
            Verb::Leaf("read", "Shows a role", read_arguments, role::read),
            Verb::Leaf("update", "Changes a role", role::update_arguments, role::update),
        ],
    ),
    Verb::Leaf("set-agent-token", "Sets one of the agent's tokens", agent_token::arguments, agent_token::run),
    Verb::Leaf("sso", "Sets up single sign-on by OpenID Connect", sso::arguments, sso::run),
    Verb::Group(
        "templated-policy",
        "Shows the built-in policy templates",
        &[
            Verb::Leaf("list", "Lists the templates", show::list_arguments, templated_policy::list),
            Verb::Leaf(
                "preview",
                "Shows the policy that a template generates",
                templated_policy::preview_arguments,
                templated_policy::preview,
            ),
            Verb::Leaf("read", "Shows a template", templated_policy::read_arguments, templated_policy::read),
        ],
    ),
    Verb::Group(
        "token",
        "Manages tokens",
        &[
            Verb::Leaf(
                "clone",
                "Creates a token with the permissions of another",
                token::clone_arguments,
                token::clone,
            ),
            Verb::Leaf("create", "Creates a token", token::create_arguments, token::create),
            Verb::Leaf("delete", "Deletes a token, or all tokens of a person", token::delete_arguments, token::delete),
            Verb::Leaf("list", "Lists the tokens", token::list_arguments, token::list),
            Verb::Leaf("read", "Shows a token", token::read_arguments, token::read),
            Verb::Leaf("update", "Changes a token", token::update_arguments, token::update),
        ],
    ),
    Verb::Leaf("why", "Shows the rule that grants a permission, or the missing one", why::arguments, why::run),
];

/// Length of a full id, which is a UUID.
const ID_LENGTH: usize = 36;

/// The flags that name a policy or a role.
fn selector_flags() -> [Arg; 2] {
    [text("id", "ID", "Select by ID, or by a unique prefix"), text("name", "NAME", "Select by name")]
}

/// The policy or role that `-id` or `-name` selects.
enum Selector {
    Id(String),
    Name(String),
}

impl Selector {
    fn read(matches: &ArgMatches) -> Result<Self, CommandError> {
        let selector = flag_value(matches, "id").map(Self::Id).or_else(|| flag_value(matches, "name").map(Self::Name));
        selector.ok_or_else(|| CommandError::usage("Must specify either the -id or -name parameters"))
    }
}

/// The arguments of `read` for a policy or a role.
fn read_arguments(command: Command) -> Command {
    client::server_options(command.args(selector_flags()).args(show::flags()))
}

/// The arguments of `delete` for a policy or a role.
fn delete_arguments(command: Command) -> Command {
    let in_use = switch("in-use", "Delete it even if tokens, roles or binding rules use it. They lose it for good");
    client::server_options(command.args(selector_flags()).arg(in_use))
}

/// Deletes a policy or a role. Without `-in-use`, fails if `users` finds anything that links to it.
fn delete_unused(
    client: &Client,
    matches: &ArgMatches,
    kind: &str,
    id: &str,
    users: fn(&Client, &str) -> Result<Vec<String>, ClientError>,
) -> Result<Output, CommandError> {
    let path = format!("/v1/acl/{kind}/{id}");
    // A built-in policy needs no check of its users: the servers refuse to delete it.
    if !is_on(matches, "in-use") && !id.parse().is_ok_and(AclPolicy::is_built_in) {
        let failure = format!("Error deleting {kind} {id:?}");
        let row: Option<Value> = client.find(&path, &[]).map_err(CommandError::context(&failure))?;
        if let Some(name) = row.as_ref().and_then(|row| row["Name"].as_str()) {
            let context = format!("{failure}: its users in all datacenters cannot be listed (-in-use omits that)");
            let users = users(client, name).map_err(CommandError::context(context))?;
            if !users.is_empty() {
                return Err(CommandError::Refused(format!(
                    "{failure}: {name:?} is used by {}. Creating it again would not link it. Remove it from its users \
                     first, or add -in-use",
                    examples(users.iter())
                )));
            }
        }
    }
    delete(client, &path, kind, id)
}

/// Sends a value as JSON, and decodes the response.
pub(super) fn send<T: Serialize, U: DeserializeOwned>(
    client: &Client,
    method: reqwest::Method,
    path: &str,
    value: &T,
) -> Result<U, ClientError> {
    client.send_ok(Request::new(method, path).json(value))?.json()
}

fn put<T: Serialize, U: DeserializeOwned>(
    client: &Client,
    path: &str,
    value: &T,
    context: impl Into<String>,
) -> Result<U, CommandError> {
    send(client, reqwest::Method::PUT, path, value).map_err(CommandError::context(context))
}

/// The full id of the built-in row called `start`, or of the only row whose id has that prefix. `list` is the path that
/// lists the rows, and `field` the key of their ids.
fn resolve_id(client: &Client, list: &str, field: &str, kind: &str, start: &str) -> Result<String, CommandError> {
    if start.len() == ID_LENGTH {
        return Ok(start.to_owned());
    }

    match (kind, start) {
        ("token", "anonymous") => return Ok(model::Token::ANONYMOUS.to_string()),
        ("policy", "global-management") => return Ok(AclPolicy::MANAGEMENT.to_string()),
        ("policy", "builtin/global-read-only") => return Ok(AclPolicy::READ_ONLY.to_string()),
        _ => {}
    }

    let context = format!("Error determining {kind} ID");
    let rows: Vec<Map<String, Value>> = client.get(list, &[]).map_err(CommandError::context(context.clone()))?;
    let ids = rows
        .iter()
        .filter_map(|row| row.get(field)?.as_str())
        .filter(|id| id.to_lowercase().starts_with(&start.to_lowercase()));
    match ids.collect::<Vec<_>>()[..] {
        [id] => Ok(id.to_owned()),
        [] => Err(CommandError::Refused(format!("{context}: No such {kind} ID with prefix: {start}"))),
        _ => Err(CommandError::Refused(format!("{context}: several {kind} IDs begin with {start}; give more of it"))),
    }
}

/// Deletes a row. Messages call it by its `kind` and `name`.
fn delete(client: &Client, path: &str, kind: &str, name: &str) -> Result<Output, CommandError> {
    let deleted = client.send_ok(Request::delete(path));
    deleted.map_err(CommandError::context(format!("Error deleting {kind} {name:?}")))?;
    let mut capitalized = kind.to_owned();
    capitalized[..1].make_ascii_uppercase();
    Ok(Output::line(format_args!("{capitalized} {name:?} deleted successfully")))
}
