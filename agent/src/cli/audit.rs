//! `audit`: searches the audit logs of all servers, and says what it could not see.

use super::args::{flag_value, is_on, selector};
use super::client;
use super::format::{self, Format};
use super::table;
use super::verb::{CommandError, Environment, Output};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command};
use lictor_api::http::audit::{Action, Author, Entry, Report, Subject};
use lictor_config::flags::switch;
use std::collections::{BTreeMap, BTreeSet};

/// The exit code of a search that may have missed lines.
const INCOMPLETE: u8 = 3;
/// Maximum number of characters of a name in the table.
const NAME_MAX: usize = 100;

pub(crate) fn arguments(command: Command) -> Command {
    let subject = Arg::new("subject").value_name("TEXT").value_parser(NonEmptyStringValueParser::new());
    let command = command.after_help("The exit code is 3 if lines may be missing.").args([
        subject.help("Only changes with this text in a subject's name, ID or node"),
        selector("who", "TEXT", "Only changes with this text in the holder, or the token's description or accessor"),
        selector("kind", "KIND", "Only changes of this kind, such as key, acl-token or service-intentions"),
        switch("denied", "List denied requests instead of changes"),
        selector("since", "DURATION", "Only changes within this time"),
        selector("limit", "NUMBER", "Maximum number of changes [default: 100]"),
        format::flag(),
    ]);
    client::leader_options(command)
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let format = Format::read(matches)?;
    let filters = ["subject", "who", "kind", "since", "limit"].into_iter();
    let mut query = Vec::from_iter(filters.filter_map(|name| Some((name, flag_value(matches, name)?))));
    query.extend(is_on(matches, "denied").then(|| ("denied", String::new())));
    let report: Report = environment
        .client(matches)?
        .get("/v1/operator/audit", &query)
        .map_err(CommandError::context("Error searching the audit logs"))?;

    let text = flag_value(matches, "subject").unwrap_or_default().to_ascii_lowercase();
    let shared = shared_names(&report.entries);
    let rows = Vec::from_iter(report.entries.iter().map(|entry| row(entry, &text, &shared)));
    let output = match format {
        Format::Json => format::json(&report),
        Format::Pretty if rows.is_empty() => Output::default(),
        Format::Pretty => {
            Output::table(table::render(&["Time", "Who", "From", "Action", "Subject"], &rows, environment.bold))
        }
    };
    Ok(Output { stderr: notes(&report), code: if report.gaps.is_empty() { 0 } else { INCOMPLETE }, ..output })
}

/// The names that several holders have.
fn shared_names(entries: &[Entry]) -> BTreeSet<&str> {
    let holders = entries.iter().filter_map(|entry| entry.holder.as_ref());
    let mut subjects = BTreeMap::new();
    let others = holders.filter(|holder| **subjects.entry(&holder.name).or_insert(&holder.subject) != holder.subject);
    others.map(|holder| &*holder.name).collect()
}

/// The row of a request. Of several subjects, it shows the first that has `text`.
fn row(entry: &Entry, text: &str, shared_names: &BTreeSet<&str>) -> Vec<String> {
    let who = match &entry.holder {
        // A chosen name must pass neither for another holder nor for a description.
        Some(Author { name, subject, .. }) if shared_names.contains(&**name) || name.contains('"') => {
            format!("{name} ({subject})")
        }
        Some(holder) => holder.name.clone(),
        None if entry.description.is_empty() => entry.client.clone(),
        None => format!("\"{}\"", entry.description),
    };
    let has_text =
        |subject: &&Subject| [&subject.name, &subject.id].iter().any(|name| name.to_ascii_lowercase().contains(text));
    let shown = entry.subjects.iter().find(has_text).or_else(|| entry.subjects.first());
    let action =
        shown.map_or(&*entry.method, |subject| if subject.action == Action::Write { "write" } else { "delete" });

    let mut subject = table::clip(&shown.map_or_else(|| entry.path.clone(), describe), NAME_MAX);
    if let more @ 1.. = entry.subjects.len().saturating_sub(1) + entry.omitted.unwrap_or_default() {
        subject += &format!(" and {more} more");
    }
    let from = if entry.node.is_empty() {
        entry.from.map(|ip| ip.to_string()).unwrap_or_default()
    } else {
        entry.node.clone()
    };
    vec![entry.time.clone(), table::clip(&who, NAME_MAX), from, format!("{action}{}", outcome(entry)), subject]
}

fn describe(subject: &Subject) -> String {
    match if subject.name.is_empty() { &subject.id } else { &subject.name } {
        name if name.is_empty() => subject.kind.clone(),
        name => format!("{}/{name}", subject.kind),
    }
}

/// What to add to the action of a request that has not clearly succeeded.
fn outcome(entry: &Entry) -> String {
    match entry.status {
        _ if entry.allowed == Some(false) => " (denied)".to_owned(),
        Some(200) => String::new(),
        Some(status) if !entry.unknown_outcome => format!(" (status {status})"),
        _ => " (outcome unknown)".to_owned(),
    }
}

fn notes(report: &Report) -> String {
    let mut notes = Vec::new();
    if report.entries.is_empty() {
        notes.push("No line matches.".to_owned());
    }
    if report.truncated {
        notes.push("Older lines match too: raise -limit, or narrow the search.".to_owned());
    }
    if report.people_since != report.since {
        notes
            .push(format!("The logs are complete from {}, and for people from {}.", report.since, report.people_since));
    } else if !report.since.is_empty() {
        notes.push(format!("The logs are complete from {}.", report.since));
    }
    if !report.primary.is_empty() {
        notes.push(format!(
            "Config entries, intentions and global ACLs are logged in the primary: add -datacenter={}.",
            report.primary
        ));
    }
    notes.extend(report.gaps.iter().map(|gap| format!("Lines of {} may be missing: {}.", gap.node, gap.reason)));
    notes.iter().map(|note| table::printable(note) + "\n").collect()
}
