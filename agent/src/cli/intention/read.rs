//! `intention check`, `get`, `list` and `match`.

use super::{EXACT_PATH, Intention, PATH, id_path, pair_query};
use crate::cli::args::{flag_values, is_on, operands};
use crate::cli::verb::{CommandError, Environment, Output};
use crate::cli::{client, format, table};
use clap::{ArgMatches, Command};
use lictor_config::flags::switch;
use serde::Deserialize;
use std::collections::BTreeMap;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

pub(super) fn check_arguments(command: Command) -> Command {
    client::server_options(command.arg(operands("SOURCE DESTINATION", "The two services")))
}

/// Runs `intention check`. The exit code is 0 if the connection is allowed, 1 if it is denied, and 2 for errors.
pub(super) fn check(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    Ok(match is_allowed(matches, environment) {
        Ok(true) => Output::line("Allowed"),
        Ok(false) => Output { code: 1, ..Output::line("Denied") },
        Err(failure) => Output::stderr_line(failure, 2),
    })
}

fn is_allowed(matches: &ArgMatches, environment: &Environment) -> Result<bool, CommandError> {
    #[derive(Deserialize)]
    struct Decision {
        #[serde(rename = "Allowed")]
        allowed: bool,
    }
    let [source, destination] = &flag_values(matches, "operands")[..] else {
        return Err(CommandError::usage("Error: command requires exactly two arguments: src and dst"));
    };
    let decision =
        environment.client(matches)?.get::<Decision>(&format!("{PATH}/check"), &pair_query(source, destination));
    Ok(decision.map_err(CommandError::context("Error checking the connection"))?.allowed)
}

pub(super) fn get(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let (path, query, selection) = match &flag_values(matches, "operands")[..] {
        [id] => (id_path(id), Vec::new(), format!("ID {id:?}")),
        [source, destination] => (
            EXACT_PATH.to_owned(),
            pair_query(source, destination).into(),
            format!("source {source:?} and destination {destination:?}"),
        ),
        _ => return Err(CommandError::usage("command requires exactly 1 or 2 arguments")),
    };
    let found = environment
        .client(matches)?
        .find(&path, &query)
        .map_err(CommandError::context("Error reading the intention"))?;
    let intention = found.ok_or_else(|| CommandError::Refused(format!("Intention not found with {selection}")))?;
    Ok(Output::text(details(intention)))
}

fn details(intention: Intention) -> String {
    let Intention { id, source_name, destination_name, action, permissions, description, meta, created_at, .. } =
        intention;
    let fields = [
        ("Source", source_name),
        ("Destination", destination_name),
        ("Action", action),
        ("ID", id),
        ("Description", description),
    ];

    let given = fields.into_iter().filter(|(_, value)| !value.is_empty());
    let mut rows: Vec<_> = given.map(|(name, value)| vec![format!("{name}:"), value]).collect();
    rows.extend(meta.into_iter().flatten().map(|(key, value)| vec![format!("Meta[{key}]:"), value]));
    // Only an intention with an id has a time.
    rows.extend(rfc850(&created_at).map(|time| vec!["Created At:".to_owned(), time]));

    let mut text = table::render(&[], &rows, false);
    if let Some(permissions) = permissions.filter(|permissions| !permissions.is_empty()) {
        let list: Vec<&str> = permissions.iter().map(|permission| permission.get()).collect();
        text += &format!("Permissions:\n{}\n", format::indented(&format!("[{}]", list.join(",")), "  "));
    }
    text
}

fn rfc850(rfc3339: &str) -> Option<String> {
    let at = OffsetDateTime::parse(rfc3339, &Rfc3339).ok()?.checked_to_offset(time::UtcOffset::UTC)?;
    let month = at.month().to_string();
    let (hour, minute, second) = at.to_hms();
    let weekday = at.weekday();
    let day = at.day();
    let year = at.year() % 100;
    Some(format!("{weekday}, {day:02}-{month:.3}-{year:02} {hour:02}:{minute:02}:{second:02} UTC"))
}

pub(super) fn list(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let context = CommandError::context("Failed to retrieve the intentions list");
    let intentions: Vec<Intention> = environment.client(matches)?.get(PATH, &[]).map_err(context)?;
    if intentions.is_empty() {
        return Ok(Output::stderr_line("There are no intentions.", 2));
    }
    let row = |intention: Intention| {
        vec![
            intention.id,
            intention.source_name,
            intention.action,
            intention.destination_name,
            intention.precedence.to_string(),
        ]
    };
    let rows: Vec<_> = intentions.into_iter().map(row).collect();
    Ok(Output::table(table::render(&["ID", "Source", "Action", "Destination", "Precedence"], &rows, environment.bold)))
}

pub(super) fn match_arguments(command: Command) -> Command {
    client::server_options(command.args([
        switch("source", "The service is the source"),
        switch("destination", "The service is the destination (the default)"),
        operands("SERVICE", "The service"),
    ]))
}

pub(super) fn matching(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let [name] = &flag_values(matches, "operands")[..] else {
        return Err(CommandError::usage("Error: command requires exactly one argument: src or dst"));
    };
    let by = match (is_on(matches, "source"), is_on(matches, "destination")) {
        (true, true) => return Err(CommandError::usage("Error: only one of -source or -destination may be specified")),
        (true, false) => "source",
        (false, _) => "destination",
    };
    let query = [("by", by.to_owned()), ("name", name.clone())];
    let context = CommandError::context("Error matching the connection");
    let found: BTreeMap<String, Option<Vec<Intention>>> =
        environment.client(matches)?.get(&format!("{PATH}/match"), &query).map_err(context)?;
    let lines = found.into_values().flatten().flatten().map(|intention| format!("{intention}\n"));
    Ok(Output::text(lines.collect::<String>()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn details_have_the_given_fields_and_the_permissions() {
        let json = r#"{"SourceName": "web", "DestinationName": "db", "Meta": {"k": "v"},
            "Permissions": [{"Action": "deny"}], "CreatedAt": "2026-12-17T21:33:28.5+01:00"}"#;
        let expected = "Source:       web\nDestination:  db\nMeta[k]:      v\n\
            Created At:   Thursday, 17-Dec-26 20:33:28 UTC\nPermissions:\n[\n  {\n    \"Action\": \"deny\"\n  }\n]\n";
        assert_eq!(super::details(serde_json::from_str(json).unwrap()), expected);
    }
}
