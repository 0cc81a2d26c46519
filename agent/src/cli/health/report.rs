//! What `health` prints, and its exit code.

use super::Selection;
use super::instance::{FailingCheck, Instance};
use crate::cli::format::{self, Format};
use crate::cli::table::{self, Tone};
use crate::cli::verb::Output;
use crate::cli::votes::MonitoredCheck;
use lictor_api::http::wire::WireTrouble;
use lictor_catalog::Status;
use lictor_catalog::model::folded;
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

/// Characters of a check's output below the table. JSON has all of it.
const OUTPUT_MAX: usize = 200;
const INCOMPLETE: &str = "ACLs may hide instances: use a token with service:read and node:read for them\n";

pub(super) struct Report<'a> {
    pub(super) selection: &'a Selection,
    pub(super) instances: Vec<Instance>,
    pub(super) votes: Vec<MonitoredCheck>,
    /// The instances that fail for callers.
    pub(super) reported: Vec<WireTrouble>,
    /// Whether it is certain that ACLs hide no instance.
    pub(super) is_complete: bool,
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
}

impl Report<'_> {
    pub(super) fn render(&self, format: Format, bold: bool) -> Output {
        let output = match (format, &self.selection.service) {
            (Format::Json, service) => {
                let mut report = match service {
                    Some(_) => json!({"Complete": self.is_complete, "Instances": self.instances}),
                    None => json!({"Complete": self.is_complete, "Services": self.counts()}),
                };
                if !self.votes.is_empty() {
                    report["Votes"] = json!(self.votes);
                }
                if !self.reported.is_empty() {
                    report["Reports"] = json!(self.reported);
                }
                format::json(&report)
            }
            (Format::Pretty, _) if self.instances.is_empty() => {
                Output::line(if self.is_complete { "No instance matches" } else { "No visible instance matches" })
            }
            (Format::Pretty, Some(_)) => Output::table(self.instance_table(bold) + &self.reports()),
            (Format::Pretty, None) => Output::table(self.service_table(bold) + &self.reports()),
        };
        let stderr = if self.is_complete { "" } else { INCOMPLETE };
        Output { code: self.exit_code(), stderr: stderr.to_owned(), ..output }
    }

    fn reports(&self) -> String {
        let lines: String = self.reported.iter().map(|trouble| table::printable(&trouble.output) + "\n").collect();
        if lines.is_empty() { lines } else { format!("\n{lines}") }
    }

    fn exit_code(&self) -> u8 {
        match self.instances.iter().map(|instance| instance.status).max() {
            Some(Status::Passing) if self.is_complete || self.selection.only_passing => 0,
            Some(Status::Warning | Status::Critical) => 2,
            None if self.is_complete => 2,
            Some(Status::Passing) | None => 3,
        }
    }

    fn counts(&self) -> Vec<Counts<'_>> {
        let mut services = BTreeMap::new();
        for Instance { service, status, retained, .. } in &self.instances {
            let counts = services.entry(folded(service)).or_insert_with(|| Counts { service, ..Counts::default() });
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
        let row = |Counts { service, passing, warning, critical, retained }| {
            let counts = [passing, warning, critical, retained.unwrap_or(0)].map(|count| count.to_string());
            [service.to_owned()].into_iter().chain(counts).take(columns).collect()
        };
        let rows: Vec<Vec<_>> = self.counts().into_iter().map(row).collect();
        table::render(&["Service", "Passing", "Warning", "Critical", "Retained"][..columns], &rows, bold)
    }

    fn instance_table(&self, bold: bool) -> String {
        let rows: Vec<_> = self.instances.iter().map(row).collect();
        let table =
            table::render_toned(&["Status", "ID", "Node", "Address", "Port", "Tags", "Since"], &rows, bold, tone);
        let mut reasons: String =
            self.instances.iter().flat_map(|one| one.failing_checks.iter().map(|check| reason(one, check))).collect();
        reasons.extend(self.votes.iter().map(|check| check.summary() + "\n"));
        if reasons.is_empty() { table } else { format!("{table}\n{reasons}") }
    }
}

fn row(Instance { status, retained, id, node, address, port, tags, since, .. }: &Instance) -> Vec<String> {
    let cell = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
    let status = format!("{}{}", status.as_str(), if *retained { ", retained" } else { "" });
    [status.as_str(), id, node, address, &port.to_string(), &tags.join(","), since].map(cell).to_vec()
}

fn tone(row: &[String]) -> Tone {
    match row.first().map(String::as_str) {
        Some("passing") => Tone::Plain,
        Some("warning" | "warning, retained") => Tone::Warning,
        _ => Tone::Bad,
    }
}

fn reason(instance: &Instance, check: &FailingCheck) -> String {
    // Maintenance has its reason in the notes.
    let text = [check.output.trim(), check.notes.trim()].into_iter().find(|text| !text.is_empty());
    let mut text = text.unwrap_or("no output").to_owned();
    if let Some((end, _)) = text.char_indices().nth(OUTPUT_MAX) {
        text.replace_range(end.., "…");
    }
    table::printable(&format!("{} on {}: {}: {text}", instance.id, instance.node, check.name)) + "\n"
}
