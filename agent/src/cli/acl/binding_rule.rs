//! `acl binding-rule`: manages the rules that grant permissions to logins.

use super::objects::{BindingRule, Variables};
use super::show::{self, Printer};
use super::{delete as delete_row, flag_value, holders, is_on, put, required, resolve_id, selector, text};
use crate::cli::client::{self, Client};
use crate::cli::verb::{CommandError, Environment, Output};
use clap::{Arg, ArgMatches, Command};
use lictor_config::flags::switch;

pub(super) const RULE: &str = "/v1/acl/binding-rule";

fn content_flags() -> [Arg; 5] {
    [
        text("description", "TEXT", "Description of the binding rule"),
        selector("selector", "EXPRESSION", "Only for logins whose claims match"),
        text("bind-type", "TYPE", "What to grant: service, node, role, policy or templated-policy"),
        text("bind-name", "NAME", "Name of the identity, role or policy to grant; may contain claims: ${value.name}"),
        text("bind-vars", "name=VALUE", "Variable of the templated policy"),
    ]
}

fn variables(matches: &ArgMatches) -> Result<Option<Variables>, CommandError> {
    let Some(text) = flag_value(matches, "bind-vars") else { return Ok(None) };
    match text.split_once('=') {
        Some((key, name)) if key.eq_ignore_ascii_case("name") => Ok(Some(Variables { name: name.to_owned() })),
        _ => Err(CommandError::Usage(format!("-bind-vars={text}: write name=VALUE"))),
    }
}

/// `old` with the flags applied.
fn apply_flags(matches: &ArgMatches, old: BindingRule) -> Result<BindingRule, CommandError> {
    let flag_or = |flag, old| flag_value(matches, flag).unwrap_or(old);
    Ok(BindingRule {
        description: flag_or("description", old.description),
        selector: flag_or("selector", old.selector),
        bind_type: flag_or("bind-type", old.bind_type),
        bind_name: flag_or("bind-name", old.bind_name),
        bind_vars: variables(matches)?.or(old.bind_vars),
        ..old
    })
}

fn by_id(client: &Client, start: &str) -> Result<String, CommandError> {
    resolve_id(client, "/v1/acl/binding-rules", "ID", "binding rule", start)
}

fn id(matches: &ArgMatches) -> Result<String, CommandError> {
    flag_value(matches, "id").ok_or_else(|| CommandError::usage("Must specify the -id parameter."))
}

fn id_flag() -> Arg {
    text("id", "ID", "ID of the binding rule, or a unique prefix")
}

pub(crate) fn create_arguments(command: Command) -> Command {
    let method = text("method", "NAME", "Auth method that the rule applies to");
    client::server_options(command.arg(method).args(content_flags()).args(show::flags()))
}

pub(crate) fn create(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let auth_method = required(matches, "method")?;
    required(matches, "bind-name")?;
    let rule =
        apply_flags(matches, BindingRule { auth_method, bind_type: "service".to_owned(), ..BindingRule::default() })?;
    let stored: BindingRule = put(&environment.client(matches)?, RULE, &rule, "Failed to create new binding rule")?;
    Ok(show.output(&stored))
}

pub(crate) fn read_arguments(command: Command) -> Command {
    client::server_options(command.arg(id_flag()).args(show::flags()))
}

pub(crate) fn read(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let start = id(matches)?;
    let client = environment.client(matches)?;
    let id = by_id(&client, &start)?;
    let context = CommandError::context(format!("Error reading binding rule {id:?}"));
    let found: BindingRule = client.get(&format!("{RULE}/{id}"), &[]).map_err(context)?;
    Ok(show.output(&found))
}

pub(crate) fn update_arguments(command: Command) -> Command {
    let no_merge = switch("no-merge", "Clear optional fields that are not specified");
    client::server_options(command.arg(id_flag()).args(content_flags()).arg(no_merge).args(show::flags()))
}

pub(crate) fn update(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let start = id(matches)?;
    let client = environment.client(matches)?;
    let id = by_id(&client, &start)?;
    let path = format!("{RULE}/{id}");
    let context = format!("Error updating binding rule {id:?}");
    let old: BindingRule = client.get(&path, &[]).map_err(CommandError::context(context.clone()))?;
    let base = if is_on(matches, "no-merge") {
        BindingRule { id: old.id, auth_method: old.auth_method, bind_type: old.bind_type, ..BindingRule::default() }
    } else {
        old
    };
    let stored: BindingRule = put(&client, &path, &apply_flags(matches, base)?, context)?;
    Ok(show.output(&stored))
}

pub(crate) fn list_arguments(command: Command) -> Command {
    let method = text("method", "NAME", "Only rules of this auth method");
    show::list_arguments(command.arg(method))
}

pub(crate) fn list(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let query: Vec<(&str, String)> =
        flag_value(matches, "method").map(|name| ("authmethod", name)).into_iter().collect();
    show::list::<Vec<BindingRule>>(matches, environment, "/v1/acl/binding-rules", &query, "binding rule list")
}

pub(crate) fn delete_arguments(command: Command) -> Command {
    client::server_options(command.arg(id_flag()))
}

pub(crate) fn delete(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let start = id(matches)?;
    let client = environment.client(matches)?;
    let id = by_id(&client, &start)?;
    let path = format!("{RULE}/{id}");
    // If the rule cannot be read, its deletion fails too, with Consul's message.
    let rule = client.get::<BindingRule>(&path, &[]);
    let output = delete_row(&client, &path, "binding rule", &id)?;
    let stderr = rule.map(|rule| holders::remaining_note(&client, &rule.auth_method)).unwrap_or_default();
    Ok(Output { stderr, ..output })
}
