//! `acl binding-rule`: manages the rules that grant permissions to logins.

use super::objects::{BindingRule, Variables};
use super::show::{self, Show};
use super::{delete as delete_row, is_on, put, required, text, whole_id, word};
use crate::cli::client::{self, Client};
use crate::cli::verb::{Failure, Output, World};
use clap::{Arg, ArgMatches, Command};
use lictor_config::flags::switch;

const RULE: &str = "/v1/acl/binding-rule";

fn content_flags() -> [Arg; 5] {
    [
        text("description", "TEXT", "What it is for"),
        text("selector", "EXPRESSION", "Only for logins whose claims match"),
        text("bind-type", "TYPE", "What it gives: service, node, role, policy or templated-policy"),
        text("bind-name", "NAME", "Its name, which may have claims in it: ${value.name}"),
        text("bind-vars", "name=VALUE", "What a templated policy is filled in with"),
    ]
}

fn variables(matches: &ArgMatches) -> Result<Option<Variables>, Failure> {
    let Some(text) = word(matches, "bind-vars") else { return Ok(None) };
    match text.split_once('=') {
        Some((key, name)) if key.eq_ignore_ascii_case("name") => Ok(Some(Variables { name: name.to_owned() })),
        _ => Err(Failure::Usage(format!("-bind-vars={text}: write name=VALUE"))),
    }
}

/// `old` with the flags applied.
fn given(matches: &ArgMatches, old: BindingRule) -> Result<BindingRule, Failure> {
    let over = |flag, old| word(matches, flag).unwrap_or(old);
    Ok(BindingRule {
        description: over("description", old.description),
        selector: over("selector", old.selector),
        bind_type: over("bind-type", old.bind_type),
        bind_name: over("bind-name", old.bind_name),
        bind_vars: variables(matches)?.or(old.bind_vars),
        ..old
    })
}

fn by_id(client: &Client, matches: &ArgMatches) -> Result<String, Failure> {
    let start = id(matches)?;
    whole_id(client, "/v1/acl/binding-rules", "ID", "binding rule", &start)
}

fn id(matches: &ArgMatches) -> Result<String, Failure> {
    word(matches, "id").ok_or_else(|| Failure::Usage("Must specify the -id parameter.".to_owned()))
}

fn id_flag() -> Arg {
    text("id", "ID", "Its id, or the beginning of it")
}

pub(crate) fn create_arguments(command: Command) -> Command {
    let method = text("method", "NAME", "The auth method that logins are by");
    client::server_options(command.arg(method).args(content_flags()).args(show::flags()))
}

pub(crate) fn create(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    let auth_method = required(matches, "method")?;
    required(matches, "bind-name")?;
    let rule = given(matches, BindingRule { auth_method, bind_type: "service".to_owned(), ..BindingRule::default() })?;
    let made: BindingRule = put(&world.client(matches)?, RULE, &rule, "Failed to create new binding rule")?;
    Ok(show.output(&made))
}

pub(crate) fn read_arguments(command: Command) -> Command {
    client::server_options(command.arg(id_flag()).args(show::flags()))
}

pub(crate) fn read(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    id(matches)?;
    let client = world.client(matches)?;
    let id = by_id(&client, matches)?;
    let doing = Failure::doing(format!("Error reading binding rule {id:?}"));
    let found: BindingRule = client.get(&format!("{RULE}/{id}"), &[]).map_err(doing)?;
    Ok(show.output(&found))
}

pub(crate) fn update_arguments(command: Command) -> Command {
    let no_merge = switch("no-merge", "Empty what is not named");
    client::server_options(command.arg(id_flag()).args(content_flags()).arg(no_merge).args(show::flags()))
}

pub(crate) fn update(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    id(matches)?;
    let client = world.client(matches)?;
    let id = by_id(&client, matches)?;
    let path = format!("{RULE}/{id}");
    let doing = format!("Error updating binding rule {id:?}");
    let old: BindingRule = client.get(&path, &[]).map_err(Failure::doing(doing.clone()))?;
    let kept = if is_on(matches, "no-merge") {
        BindingRule { id: old.id, auth_method: old.auth_method, bind_type: old.bind_type, ..BindingRule::default() }
    } else {
        old
    };
    let made: BindingRule = put(&client, &path, &given(matches, kept)?, doing)?;
    Ok(show.output(&made))
}

pub(crate) fn list_arguments(command: Command) -> Command {
    let method = text("method", "NAME", "Only rules of this auth method");
    show::list_arguments(command.arg(method))
}

pub(crate) fn list(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let query: Vec<(&str, String)> = word(matches, "method").map(|name| ("authmethod", name)).into_iter().collect();
    show::list::<Vec<BindingRule>>(matches, world, "/v1/acl/binding-rules", &query, "binding rule list")
}

pub(crate) fn delete_arguments(command: Command) -> Command {
    client::server_options(command.arg(id_flag()))
}

pub(crate) fn delete(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    id(matches)?;
    let client = world.client(matches)?;
    let id = by_id(&client, matches)?;
    delete_row(&client, &format!("{RULE}/{id}"), "binding rule", &id)
}
