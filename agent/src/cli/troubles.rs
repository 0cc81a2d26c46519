//! `troubles` and `changes`: what is wrong, and what has changed, as the web page shows it.

use super::client;
use super::format::{self, Format};
use super::table::{self, Tone};
use super::verb::{Failure, Output, World};
use clap::{Arg, ArgMatches, Command};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub(crate) fn arguments(command: Command) -> Command {
    let command = command.after_help("The exit code is 2 if anything is wrong, so that scripts can ask.");
    client::server_options(command.arg(format::flag()))
}

/// The fields that are shown, of what is passed on as it came.
#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Trouble {
    status: String,
    since: String,
    kind: String,
    node: String,
    service: String,
    check: String,
    output: String,
    instances: Vec<Value>,
    of: usize,
    touches: Vec<String>,
    asked_by: Vec<String>,
    asked_from: Vec<String>,
}

impl Trouble {
    fn row(self) -> Vec<String> {
        let name = if self.kind == "service" { self.service } else { self.node };
        let extent = match self.kind.as_str() {
            "service" => format!("{} of {}", self.instances.len(), self.of),
            _ => self.touches.join(", "),
        };
        let why = self.output.lines().find(|line| !line.trim().is_empty()).unwrap_or_default().to_owned();
        vec![self.status, self.since, name, extent, self.check, why]
    }
}

pub(crate) fn run(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let (client, format) = (world.client(matches)?, Format::read(matches)?);
    let troubles: Vec<Trouble> = client.get("/v1/health/troubles", &[]).map_err(Failure::doing("Error asking"))?;
    let code = if troubles.is_empty() { 0 } else { 2 };
    if format == Format::Json {
        return Ok(Output { code, ..format::json(&troubles) });
    }
    if troubles.is_empty() {
        return Ok(Output::line("All is well"));
    }
    let rows: Vec<Vec<String>> = troubles.into_iter().map(Trouble::row).collect();
    let heads = ["Status", "Since", "Name", "Extent", "Check", "Output"];
    Ok(Output { code, ..Output::table(table::render_toned(&heads, &rows, world.bold, tone)) })
}

fn tone(row: &[String]) -> Tone {
    match row.first().map(String::as_str) {
        Some("critical") => Tone::Bad,
        _ => Tone::Doubtful,
    }
}

pub(crate) fn changes_arguments(command: Command) -> Command {
    let text = |name, value, help| Arg::new(name).long(name).value_name(value).help(help);
    client::server_options(command.args([
        text("since", "TIME", "Only what has changed in this time (default 1h; 0 for all that is known)"),
        text("kind", "KIND", "Only changes of this kind: node, service, check, key or server"),
        text("about", "NAME", "Only what is about this node, service, check or key, or a folder of keys ending with /"),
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
    fn row(self) -> Vec<String> {
        let about = match self.kind.as_str() {
            "key" => self.key,
            "service" => format!("{} on {}", self.service, self.node),
            "check" if self.service.is_empty() => format!("{} of {}", self.name, self.node),
            "check" => format!("{} on {}: {}", self.service, self.node, self.name),
            _ => self.node,
        };
        let why = self.output.lines().find(|line| !line.trim().is_empty()).unwrap_or_default().to_owned();
        vec![self.time, self.kind, about, self.to, why]
    }
}

pub(crate) fn changes(matches: &ArgMatches, world: &World) -> Result<Output, Failure> {
    let (client, format) = (world.client(matches)?, Format::read(matches)?);
    let text = |name: &str| matches.get_one::<String>(name).filter(|text| !text.is_empty()).cloned();
    let since = text("since").unwrap_or_else(|| "1h".to_owned());
    let since = (since != "0").then_some(("since", since));
    let others = ["kind", "about"].into_iter().filter_map(|name| Some((name, text(name)?)));
    let query: Vec<(&str, String)> = since.into_iter().chain(others).collect();
    let changes: Vec<Change> = client.get("/v1/changes", &query).map_err(Failure::doing("Error asking"))?;
    if format == Format::Json {
        return Ok(format::json(&changes));
    }
    let rows: Vec<Vec<String>> = changes.into_iter().map(Change::row).collect();
    Ok(Output::table(table::render(&["Time", "Kind", "About", "Is now", "Output"], &rows, world.bold)))
}
