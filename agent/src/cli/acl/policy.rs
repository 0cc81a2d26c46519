//! `acl policy`: manages named sets of rules.

use super::objects::Policy;
use super::show::{self, Printer};
use super::{
    Selector, delete_unused, flag_value, flag_values, is_on, put, required, resolve_id, selector_flags, text, texts,
};
use crate::cli::apply::users;
use crate::cli::client::{self, Client, escape};
use crate::cli::data;
use crate::cli::verb::{CommandError, Environment, Output, warning_lines};
use clap::{Arg, ArgMatches, Command};
use lictor_api::acl::rules::Rules;
use lictor_config::flags::switch;

const POLICY: &str = "/v1/acl/policy";

fn content_flags() -> [Arg; 3] {
    [
        text("description", "TEXT", "Description of the policy"),
        text("rules", "RULES | @FILE | -", "Rules: inline, from a file, or from standard input"),
        texts("valid-datacenter", "NAME", "Datacenter in which it applies, if not everywhere; may be repeated"),
    ]
}

pub(crate) fn create_arguments(command: Command) -> Command {
    let name = text("name", "NAME", "Name of the policy");
    client::server_options(command.arg(name).args(content_flags()).args(show::flags()))
}

fn rules(matches: &ArgMatches) -> Result<Option<String>, CommandError> {
    let loaded = |word: String| {
        data::text_given(&word).map_err(|error| CommandError::Usage(format!("Error loading rules: {error}")))
    };
    flag_value(matches, "rules").map(loaded).transpose()
}

pub(crate) fn create(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let policy = Policy {
        name: required(matches, "name")?,
        description: flag_value(matches, "description").unwrap_or_default(),
        rules: Some(rules(matches)?.unwrap_or_default()),
        datacenters: Some(flag_values(matches, "valid-datacenter")).filter(|names| !names.is_empty()),
        ..Policy::default()
    };
    let stored: Policy = put(&environment.client(matches)?, POLICY, &policy, "Failed to create new policy")?;
    Ok(Output { stderr: warnings(&stored), ..show.output(&stored) })
}

/// Warnings about the rules for other editions of Consul, which the agent ignores and reports only in its log.
pub(crate) fn ignored_rules(rules: &str) -> Vec<String> {
    Rules::parse(rules).unwrap_or_default().ignored.iter().map(ToString::to_string).collect()
}

fn warnings(policy: &Policy) -> String {
    warning_lines(ignored_rules(policy.rules.as_deref().unwrap_or_default()))
}

fn by_id(client: &Client, start: &str) -> Result<String, CommandError> {
    resolve_id(client, "/v1/acl/policies", "ID", "policy", start)
}

fn path(client: &Client, selector: &Selector) -> Result<String, CommandError> {
    Ok(match selector {
        Selector::Id(start) => format!("{POLICY}/{}", by_id(client, start)?),
        Selector::Name(name) => format!("{POLICY}/name/{}", escape(name)),
    })
}

/// Reads the selected policy.
fn current(client: &Client, selector: &Selector) -> Result<Policy, CommandError> {
    let context = "Error determining policy ID";
    let found = client.find(&path(client, selector)?, &[]).map_err(CommandError::context(context))?;
    let (Selector::Id(given) | Selector::Name(given)) = selector;
    let kind = if matches!(selector, Selector::Id(_)) { "ID" } else { "name" };
    found.ok_or_else(|| CommandError::Refused(format!("{context}: No such policy with {kind}: {given}")))
}

pub(crate) fn read(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let selector = Selector::read(matches)?;
    let client = environment.client(matches)?;
    let (Selector::Id(given) | Selector::Name(given)) = &selector;
    let found: Option<Policy> = client
        .find(&path(&client, &selector)?, &[])
        .map_err(CommandError::context(format!("Error reading policy {given:?}")))?;
    let found = found.ok_or_else(|| CommandError::Refused(format!("Error policy not found: {given}")))?;
    Ok(show.output(&found))
}

pub(crate) fn update_arguments(command: Command) -> Command {
    client::server_options(
        command
            .after_help("Fields that are not specified keep their values. With -id, -name renames the policy.")
            .args(selector_flags())
            .args(content_flags())
            .arg(switch("no-merge", "Clear optional fields that are not specified"))
            .args(show::flags()),
    )
}

pub(crate) fn update(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let show = Printer::read(matches)?;
    let selector = Selector::read(matches)?;
    let rules = rules(matches)?;
    let client = environment.client(matches)?;
    let old = current(&client, &selector)?;
    let base = if is_on(matches, "no-merge") { Policy::default() } else { old.clone() };
    let policy = Policy {
        id: old.id.clone(),
        name: flag_value(matches, "name").unwrap_or(old.name),
        description: flag_value(matches, "description").unwrap_or(base.description),
        rules: rules.or(base.rules).or_else(|| Some(String::new())),
        datacenters: Some(flag_values(matches, "valid-datacenter"))
            .filter(|names| !names.is_empty())
            .or(base.datacenters),
        ..Policy::default()
    };
    let path = format!("{POLICY}/{}", old.id);
    let stored: Policy = put(&client, &path, &policy, format!("Error updating policy {:?}", old.id))?;
    Ok(Output { stderr: warnings(&stored), ..show.output(&stored) })
}

pub(crate) fn list(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    show::list::<Vec<Policy>>(matches, environment, "/v1/acl/policies", &[], "policy list")
}

pub(crate) fn delete(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let selector = Selector::read(matches)?;
    let client = environment.client(matches)?;
    let id = match &selector {
        Selector::Id(start) => by_id(&client, start)?,
        Selector::Name(_) => current(&client, &selector)?.id,
    };
    delete_unused(&client, matches, "policy", &id, users::of_policy)
}
