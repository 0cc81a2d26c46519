//! What `doctor` has found, and how it is printed.

use crate::cli::format::{self, Format};
use crate::cli::table::printable;
use crate::cli::verb::Output;
use lictor_api::http::wire::WireTrouble;
use lictor_catalog::Status;
use lictor_catalog::model::Condition;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Maximum number of findings of one kind in the text (`FINDINGS_MAX`), and of lines in each cause (`LINES_MAX`).
const FINDINGS_MAX: usize = 10;
const LINES_MAX: usize = 20;

/// Formats a finding's cause with one line per item. Control characters in the items become spaces.
pub(super) fn cause_lines(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items.into_iter().map(|item| printable(&item))).join("\n")
}

/// A problem that `doctor` has found, with its cause and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Finding {
    pub(super) status: String,
    /// A stable name for programs.
    pub(super) name: String,
    pub(super) title: String,
    /// The node or server, if an agent has reported it.
    pub(super) node: String,
    /// The service, for a finding about the cluster's services.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) service: String,
    pub(super) cause: String,
    pub(super) remedy: String,
    /// Whether the examined agent has reported this problem about itself.
    #[serde(skip)]
    pub(super) is_local: bool,
}

impl Finding {
    pub(super) fn critical(name: &str, title: &str, cause: impl ToString, remedy: impl Into<String>) -> Self {
        Self {
            status: Status::Critical.as_str().to_owned(),
            name: name.to_owned(),
            title: title.to_owned(),
            node: String::new(),
            service: String::new(),
            cause: cause.to_string(),
            remedy: remedy.into(),
            is_local: false,
        }
    }

    pub(super) fn warning(name: &str, title: &str, cause: impl ToString, remedy: impl Into<String>) -> Self {
        Self { status: Status::Warning.as_str().to_owned(), ..Self::critical(name, title, cause, remedy) }
    }

    pub(super) fn on(self, node: String) -> Self {
        Self { node, ..self }
    }

    pub(super) fn of(self, service: &str) -> Self {
        Self { service: service.to_owned(), ..self }
    }

    pub(super) fn is_critical(&self) -> bool {
        self.status == Status::Critical.as_str()
    }

    fn text(&self) -> String {
        let Self { status, title, node, cause, remedy, .. } = self;
        let place = if node.is_empty() { String::new() } else { format!(" ({node})") };
        let mut text = printable(&format!("{status}: {title}{place}")) + "\n";

        for (label, value) in [("Cause: ", cause), ("Remedy:", remedy)] {
            let mut lines = value.lines();
            for (number, line) in lines.by_ref().take(LINES_MAX).enumerate() {
                let _ = writeln!(text, "  {:7} {}", if number == 0 { label } else { "" }, printable(line));
            }
            if let others @ 1.. = lines.count() {
                let _ = writeln!(text, "  {:7} Further lines: {others}. -format=json has them.", "");
            }
        }
        text + "\n"
    }
}

impl From<WireTrouble> for Finding {
    fn from(WireTrouble { status, condition, check, node, service, output, remedy, local, .. }: WireTrouble) -> Self {
        Self {
            status,
            name: condition,
            title: check,
            node,
            service,
            cause: printable(&output),
            remedy,
            is_local: local,
        }
    }
}

impl From<Condition> for Finding {
    fn from(condition: Condition) -> Self {
        WireTrouble::of_agent("", &condition).into()
    }
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Report {
    pub(super) findings: Vec<Finding>,
    /// What could not be examined, and why.
    pub(super) unexamined: Vec<String>,
    /// Remarks that do not count as problems of this machine.
    pub(super) notes: Vec<String>,
    /// This machine's node, if its configuration is known.
    #[serde(skip)]
    pub(super) node: String,
}

impl Report {
    pub(super) fn add(&mut self, finding: impl Into<Finding>) {
        self.findings.push(finding.into());
    }

    /// Adds what `doctor` has found on this machine, unless its agent has already reported it with its cause.
    pub(super) fn confirm(&mut self, finding: impl Into<Finding>) {
        let finding = finding.into();
        let is_same =
            |known: &Finding| known.name == finding.name && (known.node.is_empty() || known.node == self.node);
        self.findings.retain(|known| !is_same(known) || known.cause != WireTrouble::DETAIL_HIDDEN);
        if !self.findings.iter().any(is_same) {
            self.findings.push(finding);
        }
    }

    pub(super) fn unexamined(&mut self, what: impl Into<String>) {
        self.unexamined.push(what.into());
    }

    pub(super) fn output(mut self, format: Format) -> Output {
        self.findings.sort_by_key(|finding| !finding.is_critical());
        let code = match (self.findings.is_empty(), self.unexamined.is_empty()) {
            (false, _) => 2,
            (true, false) => 3,
            (true, true) => 0,
        };
        let output = if format == Format::Json { format::json(&self) } else { Output::text(self.text()) };
        Output { code, ..output }
    }

    fn text(&self) -> String {
        let mut text = String::new();
        let mut counts = BTreeMap::<&str, usize>::new();
        for finding in &self.findings {
            let count = counts.entry(&finding.name).or_default();
            *count += 1;
            if *count <= FINDINGS_MAX {
                text += &finding.text();
            }
        }
        for (name, count) in counts.into_iter().filter(|(_, count)| *count > FINDINGS_MAX) {
            let name = printable(name);
            let others = count - FINDINGS_MAX;
            let _ = writeln!(text, "Further findings of the kind {name}: {others}. -format=json lists them.");
        }

        let lines = self.unexamined.iter().map(|what| format!("Not examined: {what}")).chain(self.notes.clone());
        text.extend(lines.map(|line| printable(&line) + "\n"));
        text + &match (self.findings.len(), self.unexamined.is_empty()) {
            (0, true) => "No problem found.\n".to_owned(),
            (0, false) => "No problem found in what could be examined.\n".to_owned(),
            (1, _) => "1 problem found.\n".to_owned(),
            (count, _) => format!("{count} problems found.\n"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::model::ConditionKind;

    fn printed(report: Report) -> (u8, String) {
        let output = report.output(Format::Pretty);
        (output.code, String::from_utf8(output.stdout).unwrap())
    }

    #[test]
    fn the_exit_code_tells_problems_from_gaps() {
        assert_eq!(printed(Report::default()), (0, "No problem found.\n".to_owned()));
        let mut report = Report::default();
        report.unexamined("Services.");
        assert_eq!(printed(report).0, 3);
        let mut report = Report::default();
        report.add(Finding::warning("a", "Minor", "one\ntwo", "Wait."));
        report.add(Finding::critical("b", "Major", "\x1b[2J", "").on("n1".to_owned()));
        let (code, text) = printed(report);
        assert!(code == 2 && text.starts_with("critical: Major (n1)\n") && !text.contains('\x1b'), "{text}");
        assert!(text.ends_with("warning: Minor\n  Cause:  one\n          two\n  Remedy: Wait.\n\n2 problems found.\n"));
    }

    #[test]
    fn a_large_outage_takes_few_lines() {
        let mut report = Report::default();
        report.add(Finding::critical("service-down", "web is down", "refused\n".repeat(5000), "Wait."));
        for node in 0..10_000 {
            report.add(Finding::critical("agent-failed", "Agent failed", "silent", "Start it.").on(node.to_string()));
        }
        report.add(Finding::warning("rare", "Rare", "cause", "Wait."));
        let (_, text) = printed(report);
        assert!(text.lines().count() < 80 && text.contains("warning: Rare"), "{text}");
        assert!(text.contains("Further lines: 4980.") && text.contains("agent-failed: 9990. -format=json"), "{text}");
        assert!(text.ends_with("10002 problems found.\n"));
    }

    #[test]
    fn a_finding_with_its_cause_replaces_one_without() {
        let mut report = Report::default();
        report.add(Condition::new(ConditionKind::GossipKey, ""));
        report.confirm(Condition::new(ConditionKind::GossipKey, "first"));
        report.confirm(Condition::new(ConditionKind::GossipKey, "second"));
        assert_eq!(report.findings.iter().map(|finding| &finding.cause).collect::<Vec<_>>(), ["first"]);
    }
}
