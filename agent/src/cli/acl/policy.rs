//! `acl policy`: manages named sets of rules.

use super::objects::Policy;
use super::show::{self, Show};
use super::{by_flags, delete as delete_row, is_on, put, required, text, texts, whole_id, word, words};
use crate::cli::client::{self, Client, escape};
use crate::cli::data;
use crate::cli::verb::{Failure, Output, World};
use clap::{Arg, ArgMatches, Command};
use lictor_api::acl::rules::Rules;
use lictor_config::flags::switch;

const POLICY: &str = "/v1/acl/policy";

fn content_flags() -> [Arg; 3] {
    [
        text("description", "TEXT", "What it is for"),
        text("rules", "RULES | @FILE | -", "Its rules, a file that holds them, or standard input"),
        texts("valid-datacenter", "NAME", "Datacenter in which it applies, if not everywhere; may be repeated"),
    ]
}

pub(crate) fn create_arguments(command: Command) -> Command {
    let name = text("name", "NAME", "Its name");
    client::server_options(command.arg(name).args(content_flags()).args(show::flags()))
}

fn rules(matches: &ArgMatches) -> Result<Option<String>, Failure> {
    let loaded = |word: String| {
        data::text_given(&word).map_err(|unread| Failure::Usage(format!("Error loading rules: {unread}")))
    };
    word(matches, "rules").map(loaded).transpose()
}

pub(crate) fn create(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    let policy = Policy {
        name: required(matches, "name")?,
        description: word(matches, "description").unwrap_or_default(),
        rules: Some(rules(matches)?.unwrap_or_default()),
        datacenters: Some(words(matches, "valid-datacenter")).filter(|names| !names.is_empty()),
        ..Policy::default()
    };
    let made: Policy = put(&world.client(matches)?, POLICY, &policy, "Failed to create new policy")?;
    Ok(Output { stderr: warnings(&made), ..show.output(&made) })
}

/// The agent ignores rules of other editions of Consul, and warns only in its log.
fn warnings(policy: &Policy) -> String {
    let parsed = Rules::parse(policy.rules.as_deref().unwrap_or_default()).unwrap_or_default();
    parsed.ignored.iter().map(|ignored| format!("Warning: {ignored}\n")).collect()
}

fn by_id(client: &Client, start: &str) -> Result<String, Failure> {
    whole_id(client, "/v1/acl/policies", "ID", "policy", start)
}

/// The policy that `-id` or `-name` selects.
enum By {
    Id(String),
    Name(String),
}

impl By {
    fn read(matches: &ArgMatches) -> Result<Self, Failure> {
        let by = word(matches, "id").map(Self::Id).or_else(|| word(matches, "name").map(Self::Name));
        by.ok_or_else(|| Failure::Usage("Must specify either the -id or -name parameters".to_owned()))
    }

    fn path(&self, client: &Client) -> Result<String, Failure> {
        Ok(match self {
            Self::Id(start) => format!("{POLICY}/{}", by_id(client, start)?),
            Self::Name(name) => format!("{POLICY}/name/{}", escape(name)),
        })
    }

    /// Reads the selected policy.
    fn current(&self, client: &Client) -> Result<Policy, Failure> {
        let doing = "Error determining policy ID";
        let found = client.find(&self.path(client)?, &[]).map_err(Failure::doing(doing))?;
        let (Self::Id(given) | Self::Name(given)) = self;
        let kind = if matches!(self, Self::Id(_)) { "ID" } else { "name" };
        found.ok_or_else(|| Failure::Refused(format!("{doing}: No such policy with {kind}: {given}")))
    }
}

pub(crate) fn read_arguments(command: Command) -> Command {
    client::server_options(command.args(by_flags()).args(show::flags()))
}

pub(crate) fn read(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    let by = By::read(matches)?;
    let client = world.client(matches)?;
    let (By::Id(given) | By::Name(given)) = &by;
    let found: Option<Policy> =
        client.find(&by.path(&client)?, &[]).map_err(Failure::doing(format!("Error reading policy {given:?}")))?;
    let found = found.ok_or_else(|| Failure::Refused(format!("Error policy not found: {given}")))?;
    Ok(show.output(&found))
}

pub(crate) fn update_arguments(command: Command) -> Command {
    client::server_options(
        command
            .after_help("What is not named stays as it is. With -id, -name gives the policy another name.")
            .args(by_flags())
            .args(content_flags())
            .arg(switch("no-merge", "Empty what is not named"))
            .args(show::flags()),
    )
}

pub(crate) fn update(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let show = Show::read(matches)?;
    let by = By::read(matches)?;
    let rules = rules(matches)?;
    let client = world.client(matches)?;
    let old = by.current(&client)?;
    let kept = if is_on(matches, "no-merge") { Policy::default() } else { old.clone() };
    let policy = Policy {
        id: old.id.clone(),
        name: word(matches, "name").unwrap_or(old.name),
        description: word(matches, "description").unwrap_or(kept.description),
        rules: rules.or(kept.rules).or_else(|| Some(String::new())),
        datacenters: Some(words(matches, "valid-datacenter")).filter(|names| !names.is_empty()).or(kept.datacenters),
        ..Policy::default()
    };
    let path = format!("{POLICY}/{}", old.id);
    let made: Policy = put(&client, &path, &policy, format!("Error updating policy {:?}", old.id))?;
    Ok(Output { stderr: warnings(&made), ..show.output(&made) })
}

pub(crate) fn list(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    show::list::<Vec<Policy>>(matches, world, "/v1/acl/policies", &[], "policy list")
}

pub(crate) fn delete_arguments(command: Command) -> Command {
    client::server_options(command.args(by_flags()))
}

pub(crate) fn delete(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let by = By::read(matches)?;
    let client = world.client(matches)?;
    let id = match &by {
        By::Id(start) => by_id(&client, start)?,
        By::Name(_) => by.current(&client)?.id,
    };
    delete_row(&client, &format!("{POLICY}/{id}"), "policy", &id)
}
