//! What `health` prints, and its exit code.

use super::Selection;
use super::instance::{FailingCheck, Instance};
use crate::cli::format::{self, Format};
use crate::cli::table::{self, Tone};
use crate::cli::verb::Output;
use crate::cli::votes::MonitoredCheck;
use lictor_api::http::wire::{ServiceHealth, WireTrouble};
use lictor_base::list::examples;
use lictor_catalog::Status;
use lictor_catalog::model::{SERVERS_SERVICE, folded};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

/// Maximum number of characters of a check's output below the table. JSON has the full output.
const OUTPUT_MAX: usize = 200;
/// Maximum number of characters in the table's column of tags.
const TAGS_MAX: usize = 50;
/// Maximum number of distinct failures that are listed below the table.
const REASONS_MAX: usize = 20;
const INCOMPLETE: &str = "ACLs may hide instances: use a token with service:read and node:read for them\n";

pub(super) struct Report<'a> {
    pub(super) selection: &'a Selection,
    pub(super) instances: Vec<Instance>,
    pub(super) verdicts: Option<Verdicts>,
    pub(super) votes: Vec<MonitoredCheck>,
    /// The instances that callers have reported as failing.
    pub(super) reported: Vec<WireTrouble>,
    /// Whether it is certain that ACLs hide no instance.
    pub(super) is_complete: bool,
}

/// The health of whole services according to the troubles. Service names are in lower case.
pub(super) struct Verdicts {
    /// The health of each service that is not healthy.
    pub(super) health: BTreeMap<String, ServiceHealth>,
    /// The selected services that have lost their last instance.
    pub(super) lost: Vec<String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Counts<'a> {
    service: &'a str,
    passing: usize,
    warning: usize,
    critical: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    retained: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    health: Option<&'static str>,
}

impl Report<'_> {
    pub(super) fn render(&self, format: Format, bold: bool) -> Output {
        let output = match (format, &self.selection.service) {
            (Format::Json, service) => {
                let mut report = match service {
                    Some(_) => json!({"Complete": self.is_complete, "Instances": self.instances}),
                    None => json!({"Complete": self.is_complete, "Services": self.counts()}),
                };
                if let (Some(_), [Counts { health: Some(health), .. }]) = (service, &self.counts()[..]) {
                    report["Health"] = json!(health);
                }
                if !self.votes.is_empty() {
                    report["Votes"] = json!(self.votes);
                }
                if !self.reported.is_empty() {
                    report["Reports"] = json!(self.reported);
                }
                format::json(&report)
            }
            (Format::Pretty, Some(service)) if self.instances.is_empty() && !self.lost().is_empty() => {
                let health = self.health_of(service).unwrap_or(ServiceHealth::Unknown).as_str();
                Output::line(format_args!("{service} is {health}: its last instance is gone"))
            }
            (Format::Pretty, _) if self.instances.is_empty() && self.lost().is_empty() => {
                Output::line(if self.is_complete { "No instance matches" } else { "No visible instance matches" })
            }
            (Format::Pretty, Some(service)) => Output::table(self.instance_table(service, bold) + &self.reports()),
            (Format::Pretty, None) => Output::table(self.service_table(bold) + &self.reports()),
        };
        let stderr = if self.is_complete { "" } else { INCOMPLETE };
        Output { code: self.exit_code(), stderr: stderr.to_owned(), ..output }
    }

    fn reports(&self) -> String {
        let lines: String = self.reported.iter().map(|trouble| table::printable(&trouble.output) + "\n").collect();
        if lines.is_empty() { lines } else { format!("\n{lines}") }
    }

    /// The health of the one selected service. Proxies have that of the service that they stand for.
    fn selected_health(&self) -> Option<ServiceHealth> {
        let destination = self.instances.first().and_then(|instance| instance.proxy_of.as_deref());
        self.selection.service.as_deref().and_then(|name| self.health_of(destination.unwrap_or(name)))
    }

    fn health_of(&self, service: &str) -> Option<ServiceHealth> {
        let is_failed_server =
            |instance: &Instance| instance.service == SERVERS_SERVICE && instance.status != Status::Passing;
        // Having no trouble proves little here: node troubles omit the servers' service, and ACLs hide troubles too.
        let without_trouble = if service == SERVERS_SERVICE && self.instances.iter().any(is_failed_server) {
            ServiceHealth::Degraded
        } else if self.is_complete {
            ServiceHealth::Healthy
        } else {
            ServiceHealth::Unknown
        };
        Some(self.verdicts.as_ref()?.health.get(&*folded(service)).copied().unwrap_or(without_trouble))
    }

    fn lost(&self) -> &[String] {
        self.verdicts.as_ref().map_or(&[], |verdicts| &verdicts.lost)
    }

    fn exit_code(&self) -> u8 {
        let is_unavailable = matches!(self.selected_health(), Some(ServiceHealth::Down | ServiceHealth::Maintenance));
        if is_unavailable || !self.lost().is_empty() {
            return 2;
        }
        match self.instances.iter().map(|instance| instance.status).max() {
            Some(Status::Passing) if self.is_complete || self.selection.only_passing => 0,
            Some(Status::Warning | Status::Critical) => 2,
            None if self.is_complete => 2,
            Some(Status::Passing) | None => 3,
        }
    }

    fn counts(&self) -> Vec<Counts<'_>> {
        let empty = |service, owner| Counts {
            service,
            health: self.health_of(owner).map(ServiceHealth::as_str),
            ..Counts::default()
        };
        let mut services =
            BTreeMap::from_iter(self.lost().iter().map(|service| (folded(service), empty(service, service))));
        for Instance { service, status, retained, proxy_of, .. } in &self.instances {
            let owner = proxy_of.as_ref().unwrap_or(service);
            let counts = services.entry(folded(service)).or_insert_with(|| empty(service, owner));
            if *retained {
                *counts.retained.get_or_insert(0) += 1;
            }
            match status {
                Status::Passing => counts.passing += 1,
                Status::Warning => counts.warning += 1,
                Status::Critical => counts.critical += 1,
            }
        }
        services.into_values().collect()
    }

    fn service_table(&self, bold: bool) -> String {
        let columns = if self.instances.iter().any(|instance| instance.retained) { 5 } else { 4 };
        let row = |Counts { service, passing, warning, critical, retained, health }| {
            let counts = [passing, warning, critical, retained.unwrap_or(0)].map(|count| count.to_string());
            [service.to_owned()].into_iter().chain(counts).take(columns).chain(health.map(str::to_owned)).collect()
        };
        let rows: Vec<Vec<_>> = self.counts().into_iter().map(row).collect();
        let mut heads = ["Service", "Passing", "Warning", "Critical", "Retained"][..columns].to_vec();
        heads.extend(self.verdicts.is_some().then_some("Health"));
        table::render(&heads, &rows, bold)
    }

    fn instance_table(&self, service: &str, bold: bool) -> String {
        let rows: Vec<_> = self.instances.iter().map(row).collect();
        let table =
            table::render_toned(&["Status", "ID", "Node", "Address", "Port", "Tags", "Since"], &rows, bold, tone);
        let mut lines = match self.selected_health() {
            Some(health @ (ServiceHealth::Down | ServiceHealth::Degraded)) => {
                vec![format!("{service} is {}.", health.as_str())]
            }
            Some(ServiceHealth::Maintenance) => vec![format!("{service} is in maintenance.")],
            _ => Vec::new(),
        };
        lines.extend(self.reasons());
        lines.extend(self.votes.iter().map(MonitoredCheck::summary));
        let lines: String = lines.iter().map(|line| table::printable(line) + "\n").collect();
        if lines.is_empty() { table } else { format!("{table}\n{lines}") }
    }

    /// One line for each failure, with the instances that share it.
    fn reasons(&self) -> Vec<String> {
        let mut failures: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for instance in &self.instances {
            for check in &instance.failing_checks {
                failures.entry(reason(check)).or_default().push(format!("{} on {}", instance.id, instance.node));
            }
        }
        let lines = failures.iter().map(|(reason, places)| match &places[..] {
            [_] | [_, _] => format!("{}: {reason}", examples(places.iter())),
            _ => format!("{} instances: {reason}", places.len()),
        });
        let others = failures.len().saturating_sub(REASONS_MAX);
        let note = (others > 0).then(|| format!("Further failures: {others}. -format=json lists them."));
        lines.take(REASONS_MAX).chain(note).collect()
    }
}

fn row(Instance { status, retained, id, node, address, port, tags, since, .. }: &Instance) -> Vec<String> {
    let cell = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
    let status = format!("{}{}", status.as_str(), if *retained { ", retained" } else { "" });
    [status.as_str(), id, node, address, &port.to_string(), &tag_cell(tags), since].map(cell).to_vec()
}

/// Joins tags for the table. If not all fit, the shortest come first: long tags are settings for other programs.
fn tag_cell(tags: &[String]) -> String {
    let mut tags = tags.to_vec();
    if tags.join(",").chars().count() > TAGS_MAX {
        tags.sort_by_key(String::len);
    }
    table::clip(&tags.join(","), TAGS_MAX)
}

fn tone(row: &[String]) -> Tone {
    match row.first().map(String::as_str) {
        Some("passing") => Tone::Plain,
        Some("warning" | "warning, retained") => Tone::Warning,
        _ => Tone::Bad,
    }
}

fn reason(check: &FailingCheck) -> String {
    // Maintenance has its reason in the notes.
    let text = [check.output.trim(), check.notes.trim()].into_iter().find(|text| !text.is_empty());
    format!("{}: {}", check.name, table::clip(text.unwrap_or("no output"), OUTPUT_MAX))
}
