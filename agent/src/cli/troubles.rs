//! `troubles` and `changes`: what is wrong, and what has changed, as the web UI shows it.

use super::client::{self, Client, ClientError};
use super::format::{self, Format};
use super::table::{self, Tone};
use super::verb::{CommandError, Environment, Output};
use crate::cli::args::{flag_value, text};
use clap::{ArgMatches, Command};
use lictor_api::http::wire::{ServiceHealth, WireTrouble};
use lictor_base::list::counted_examples;
use lictor_catalog::model::CheckId;
use lictor_client::{Agent as _, Request};
use lictor_dispatch::dispatch::troubles::PATH;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Maximum number of characters in a trouble's title or effect, so that one long cell does not widen the table.
const CELL_MAX: usize = 60;
/// Maximum number of troubles in the table.
const ROWS_MAX: usize = 200;

pub(crate) fn arguments(command: Command) -> Command {
    let command = command.after_help("The exit code is 2 if there is a trouble, or if the list may be incomplete.");
    client::server_options(command.arg(format::flag()))
}

pub(super) async fn read(client: &Client) -> Result<Vec<WireTrouble>, ClientError> {
    client.send(Request::get(PATH)).await?.success()?.json()
}

/// Whether a trouble is the check by which the servers show that a node's agent has failed.
pub(super) fn is_failed_agent(trouble: &WireTrouble) -> bool {
    trouble.kind == WireTrouble::NODE && trouble.check == "Serf Health Status"
}

fn title(trouble: &WireTrouble) -> &str {
    if is_failed_agent(trouble) { "Agent failed" } else { &trouble.check }
}

fn row(trouble: &WireTrouble) -> Vec<String> {
    let name = match trouble.kind.as_str() {
        WireTrouble::SERVICE => &trouble.service,
        WireTrouble::CLUSTER => &trouble.kind,
        _ => &trouble.node,
    };
    vec![
        trouble.status.clone(),
        trouble.since.clone(),
        name.clone(),
        table::clip(&effect(trouble), CELL_MAX),
        table::clip(title(trouble), CELL_MAX),
        first_line(&trouble.output),
    ]
}

/// A trouble's effect: the number of affected instances and the service's health, or else the affected services.
fn effect(trouble: &WireTrouble) -> String {
    if trouble.kind != WireTrouble::SERVICE {
        return match trouble.touches.len() + trouble.omitted {
            0..=3 => trouble.touches.join(", "),
            count => format!("{count} services: {}", counted_examples(trouble.touches.iter(), count)),
        };
    }
    let noun = if trouble.of_proxies { " proxies" } else { "" };
    let share = (!trouble.instances.is_empty()).then(|| format!("{} of {}{noun}", trouble.instances.len(), trouble.of));
    let health = match trouble.health() {
        ServiceHealth::Unknown => None,
        ServiceHealth::Maintenance => Some("service in maintenance".to_owned()),
        health => Some(format!("service {}", health.as_str())),
    };
    Vec::from_iter(share.into_iter().chain(health)).join("; ")
}

fn first_line(output: &str) -> String {
    output.lines().find(|line| !line.trim().is_empty()).unwrap_or_default().to_owned()
}

/// One line for each remedy.
fn remedies(troubles: &[WireTrouble]) -> String {
    let mut seen = BTreeSet::new();
    let advised = troubles.iter().filter(|trouble| !trouble.remedy.is_empty() && seen.insert(&trouble.remedy));
    let lines: Vec<_> = advised
        .map(|trouble| table::printable(&format!("{}: {}", table::clip(title(trouble), CELL_MAX), trouble.remedy)))
        .collect();
    if lines.is_empty() { String::new() } else { format!("\n{}\n", lines.join("\n")) }
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    let format = Format::read(matches)?;
    let troubles = client.block_on(read(&client)).map_err(CommandError::context("Error querying the agent"))?;
    let code = if troubles.is_empty() { 0 } else { 2 };
    if format == Format::Json {
        return Ok(Output { code, ..format::json(&troubles) });
    }
    if troubles.is_empty() {
        return Ok(Output::line("All is well"));
    }

    let (listed, others) = troubles.split_at(troubles.len().min(ROWS_MAX));
    let rows = Vec::from_iter(listed.iter().map(row));
    let heads = ["Status", "Since", "Name", "Effect", "Check", "Output"];
    let mut text = table::render_toned(&heads, &rows, environment.bold, tone);
    if !others.is_empty() {
        text += &format!("Further troubles: {}. -format=json lists them.\n", others.len());
    }
    Ok(Output { code, ..Output::table(text + &remedies(listed)) })
}

fn tone(row: &[String]) -> Tone {
    match row.first().map(String::as_str) {
        Some("critical") => Tone::Bad,
        _ => Tone::Warning,
    }
}

pub(crate) fn changes_arguments(command: Command) -> Command {
    client::server_options(command.args([
        text("since", "TIME", "Only changes within this period (default 1h; 0 for all recorded changes)"),
        text("kind", "KIND", "Only changes of this kind: node, service, check, key or server"),
        text(
            "about",
            "NAME",
            "Only changes to this node, service, instance, check or key, or under a key prefix ending in /",
        ),
        format::flag(),
    ]))
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Change {
    index: u64,
    time: String,
    kind: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    node: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    service: String,
    #[serde(default, rename = "ServiceID", skip_serializing_if = "String::is_empty")]
    service_id: String,
    #[serde(default, rename = "ID", skip_serializing_if = "String::is_empty")]
    id: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    key: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    from: String,
    to: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    output: String,
}

impl Change {
    fn row(&self) -> Vec<String> {
        vec![self.time.clone(), self.kind.clone(), self.about(), self.outcome().to_owned(), first_line(&self.output)]
    }

    fn about(&self) -> String {
        match self.kind.as_str() {
            "key" => self.key.clone(),
            "service" => self.instance(&self.id),
            "check" if self.service.is_empty() => format!("{} of {}", self.name, self.node),
            "check" => format!("{}: {}", self.instance(&self.service_id), self.name),
            _ => self.node.clone(),
        }
    }

    fn instance(&self, id: &str) -> String {
        if id.is_empty() || id == self.service {
            return format!("{} on {}", self.service, self.node);
        }
        format!("{} ({id}) on {}", self.service, self.node)
    }

    /// The new state to display. Ended maintenance is not shown as `passing`, since other checks may still fail.
    fn outcome(&self) -> &str {
        let is_maintenance = self.kind == "check" && CheckId::from(self.id.as_str()).is_maintenance();
        match self.to.as_str() {
            "passing" if is_maintenance => "out of maintenance",
            _ if is_maintenance => "in maintenance",
            outcome => outcome,
        }
    }
}

pub(crate) fn changes(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let client = environment.client(matches)?;
    let format = Format::read(matches)?;
    let since = flag_value(matches, "since").unwrap_or_else(|| "1h".to_owned());
    let since = (since != "0").then_some(("since", since));
    let others = ["kind", "about"].into_iter().filter_map(|name| Some((name, flag_value(matches, name)?)));
    let query: Vec<(&str, String)> = since.into_iter().chain(others).collect();
    let changes: Vec<Change> =
        client.get("/v1/changes", &query).map_err(CommandError::context("Error querying the agent"))?;
    if format == Format::Json {
        return Ok(format::json(&changes));
    }
    let rows: Vec<Vec<String>> = changes.iter().map(Change::row).collect();
    Ok(Output::table(table::render(&["Time", "Kind", "About", "Is now", "Output"], &rows, environment.bold)))
}
