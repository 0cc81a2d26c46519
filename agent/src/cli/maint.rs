//! `maint`: takes the node, or one of its services, out of service and back, and shows what is in maintenance.

use super::client;
use super::format::{self, Format};
use super::table::printable;
use super::verb::{CommandError, Environment, Output};
use crate::cli::args::{is_on, selector, text};
use clap::{ArgMatches, Command};
use client::Client;
use lictor_base::nearest::nearest;
use lictor_catalog::model::NODE_MAINTENANCE;
use lictor_client::rows::{Check, HealthEntry};
use lictor_client::{Request, Response};
use lictor_config::flags::switch;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write;

pub(super) const FILTERED: &str = "Warning: only the node and the services that the token may read are listed\n";

pub(crate) fn arguments(command: Command) -> Command {
    client::options(command.after_help("Without -enable and -disable it shows what is in maintenance.").args([
        switch("enable", "Begin maintenance: queries for healthy instances no longer return it"),
        switch("disable", "End maintenance"),
        text("reason", "TEXT", "Reason to be shown; with -enable"),
        selector("service", "ID", "A service of this agent, instead of the whole node"),
        format::flag(),
    ]))
}

pub(crate) fn run(matches: &ArgMatches, environment: &Environment) -> Result<Output, CommandError> {
    let text = |name: &str| matches.get_one::<String>(name).map(String::as_str).filter(|text| !text.is_empty());
    let enable = is_on(matches, "enable");
    let disable = is_on(matches, "disable");
    if enable && disable {
        return Err(CommandError::usage("Only one of -enable or -disable may be provided"));
    }
    if !enable && text("reason").is_some() {
        return Err(CommandError::usage("Reason may only be provided with -enable"));
    }
    if !enable && !disable && text("service").is_some() {
        return Err(CommandError::usage("Service requires either -enable or -disable"));
    }

    let format = Format::read(matches)?;
    let client = environment.client(matches)?;
    if !enable && !disable {
        let Listing { found, is_filtered } = list_maintenance(&client)?;
        let stderr = if is_filtered { FILTERED.to_owned() } else { String::new() };
        return Ok(match format {
            Format::Pretty => Output { stderr, ..Output::text(show(&found)) },
            Format::Json => Output { stderr, ..format::json(&found) },
        });
    }

    let current = || maintenance_of(&client, text("service")).map(|found| already_enabled(found, text("service")));
    let before = if enable { current()? } else { None };
    // The request is sent even during maintenance, since it replaces a drain.
    let output = set_maintenance(&client, enable, text("service"), text("reason"))?;
    Ok(match before {
        Some(before) if current()?.as_ref() == Some(&before) => Output::line(printable(&before)),
        _ => output,
    })
}

/// A message if the node or `service` is already in maintenance. The agent then keeps the first reason.
fn already_enabled(found: Vec<Maintenance>, service: Option<&str>) -> Option<String> {
    found.into_iter().find_map(|entry| match (entry, service) {
        (Maintenance::Node { reason, .. }, None) => {
            Some(format!("Node maintenance is enabled already: {reason} (-disable it first to give another reason)"))
        }
        (Maintenance::Service { id, reason }, Some(service)) if id == service => Some(format!(
            "Service maintenance is enabled already for {id:?}: {reason} (-disable it first to give another reason)"
        )),
        _ => None,
    })
}

fn set_maintenance(
    client: &Client,
    enable: bool,
    service: Option<&str>,
    reason: Option<&str>,
) -> Result<Output, CommandError> {
    let mut query = vec![("enable", enable.to_string())];
    query.extend(reason.map(|reason| ("reason", reason.to_owned())));
    let (path, what) = match service {
        None => ("/v1/agent/maintenance".to_owned(), "node"),
        Some(id) => (format!("/v1/agent/service/maintenance/{}", client::escape(id)), "service"),
    };
    let context = format!("Error {} {what} maintenance", if enable { "enabling" } else { "disabling" });
    if let Err(error) = client.send_ok(Request::put(&path).queries(query)) {
        return Err(match service {
            Some(id) if error.is_not_found() => CommandError::context(context)(error).hint(nearest_service(client, id)),
            _ => CommandError::context(context)(error),
        });
    }
    let word = if enable { "enabled" } else { "disabled" };
    Ok(Output::line(match service {
        None => format!("Node maintenance is now {word}"),
        Some(id) => format!("Service maintenance is now {word} for {id:?}"),
    }))
}

/// The id of an existing service on this agent that may have been meant.
pub(crate) fn nearest_service(client: &Client, id: &str) -> Option<String> {
    let services: BTreeMap<String, Value> = client.get("/v1/agent/services", &[]).ok()?;
    let by_name = services.iter().find(|(_, instance)| instance["Service"] == id).map(|(id, _)| id.as_str());
    by_name.or_else(|| nearest(id, services.keys().map(String::as_str))).map(str::to_owned)
}

/// A node or a service instance that is in maintenance.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all_fields = "PascalCase")]
enum Maintenance {
    Node {
        name: String,
        reason: String,
    },
    Service {
        #[serde(rename = "ID")]
        id: String,
        reason: String,
    },
}

struct Listing {
    found: Vec<Maintenance>,
    /// Whether ACLs have hidden some of the agent's checks.
    is_filtered: bool,
}

fn list_maintenance(client: &Client) -> Result<Listing, CommandError> {
    let read = |response: Response| {
        let checks: BTreeMap<String, Check> = response.json()?;
        Ok(Listing { found: from_checks(checks.into_values()), is_filtered: response.is_filtered() })
    };
    let response = client.send_ok(Request::get("/v1/agent/checks"));
    response.and_then(read).map_err(CommandError::context("Error querying Consul agent"))
}

/// Reads a list of maintenance entries that includes that of the instance `service`, or else that of the node.
fn maintenance_of(client: &Client, service: Option<&str>) -> Result<Vec<Maintenance>, CommandError> {
    let Some(id) = service else { return Ok(list_maintenance(client)?.found) };
    // With the instance's own token, this route responds even while the servers are unreachable.
    let response = client.send_blocking(Request::get("/v1/agent/health/service/id/").name(id));
    let health = response.map_err(CommandError::context("Error querying Consul agent"))?.json::<HealthEntry>();
    // The write that follows reports an unknown instance or a missing permission.
    Ok(from_checks(health.into_iter().flat_map(|health| health.checks)))
}

/// Extracts the maintenance entries from checks: the node's first, then the services' by id.
fn from_checks(checks: impl Iterator<Item = Check>) -> Vec<Maintenance> {
    let maintenance = |check: Check| match &*check.id {
        NODE_MAINTENANCE => Some(Maintenance::Node { name: check.node, reason: check.notes }),
        _ if check.id.is_maintenance() => Some(Maintenance::Service { id: check.service, reason: check.notes }),
        _ => None,
    };
    checks.filter_map(maintenance).collect()
}

fn show(found: &[Maintenance]) -> String {
    let mut text = String::new();
    for entry in found {
        let (head, label, name, reason) = match entry {
            Maintenance::Node { name, reason } => ("Node", "Name:  ", name, reason),
            Maintenance::Service { id, reason } => ("Service", "ID:    ", id, reason),
        };
        let name = printable(name);
        let reason = printable(reason);
        let _ = writeln!(text, "{head}:\n  {label} {name}\n  Reason: {reason}\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_out_is_shown_with_its_reason() {
        let checks: Vec<Check> = serde_json::from_value(serde_json::json!([
            {"CheckID": "_node_maintenance", "Node": "n1", "Notes": "disk swap"},
            {"CheckID": "_service_maintenance:web-1", "Notes": "upgrade", "ServiceID": "web-1"},
            {"CheckID": "service:web-1", "Notes": "", "ServiceID": "web-1"},
        ]))
        .expect("checks");
        let found = from_checks(checks.into_iter());
        let expected = "Node:\n  Name:   n1\n  Reason: disk swap\n\nService:\n  ID:     web-1\n  Reason: upgrade\n\n";
        assert_eq!(show(&found), expected);
        assert_eq!(show(&[]), "");
        let known = already_enabled(found, Some("web-1")).expect("out already");
        assert!(known.starts_with("Service maintenance is enabled already for \"web-1\": upgrade ("), "{known}");
        assert_eq!(already_enabled(Vec::new(), None), None);
    }
}
