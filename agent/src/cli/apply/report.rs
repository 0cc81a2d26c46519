//! Shows a plan and its outcome, for people or as JSON. It goes into the logs of CI jobs, so it has no secrets.

use super::cluster::{Cluster, Protection};
use super::difference;
use super::execute::{Outcome, key_operations};
use super::node::UNADOPTED;
use super::object::{Kind, Object};
use super::plan::{Plan, Step};
use super::scope::Scope;
use crate::cli::format::{self, Format};
use crate::cli::kv::batch::{BATCH_BYTES, BATCH_KEYS, batches, decoded_len};
use crate::cli::verb::{Output, warning_lines};
use lictor_base::escape;
use lictor_catalog::mesh;
use lictor_config::encoding::base64;
use ring::digest::{Context, SHA256};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;

/// The number of hash bytes in a printed digest.
const DIGEST_SIZE: usize = 6;
/// Maximum width of the name column, in characters. A longer name shifts only the rest of its own line.
const NAME_WIDTH_MAX: usize = 60;
/// Maximum number of names in a note.
const NAMED_MAX: usize = 10;

const SECRET_REMEDY: &str = "to remove an object that may hold a secret, use `lictor config delete` for an entry. For a node, \
                             apply its file without its checks, and then prune it";
const ADOPTION: &str = "is adopted, and gets the metadata external-node=true";

/// A plan as it is shown.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Report<'a> {
    changes: Vec<Change<'a>>,
    /// Notes on actual or possible differences from the files that the plan leaves in place.
    remarks: Vec<Row<'a>>,
    unchanged: usize,
    pub(super) digest: String,
    pub(super) warnings: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Change<'a> {
    action: Action,
    #[serde(flatten)]
    row: Row<'a>,
    status: Status,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    kind: &'static str,
    name: &'a str,
    details: Vec<String>,
    #[serde(skip)]
    label: String,
}

#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Create,
    Update,
    Delete,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Planned,
    Done,
    Unknown,
    Remaining,
}

impl<'a> Row<'a> {
    fn new(object: &'a Object, details: Vec<String>) -> Self {
        Self { kind: object.kind.as_str(), name: &object.name, details, label: object.label() }
    }
}

impl<'a> Change<'a> {
    fn new(step: &'a Step<'_>, shows_values: bool) -> Self {
        let action = match step {
            Step::Create(_) => Action::Create,
            Step::Update(..) => Action::Update,
            Step::Delete(_) => Action::Delete,
        };
        Self { action, row: Row::new(step.subject(), details(step, shows_values)), status: Status::Planned }
    }

    const fn mark(&self) -> char {
        match self.action {
            Action::Create => '+',
            Action::Update => '~',
            Action::Delete => '-',
        }
    }
}

impl<'a> Report<'a> {
    pub(super) fn new(plan: &'a Plan<'_>, cluster: &Cluster, scope: &Scope, shows_values: bool) -> Self {
        let mut warnings = exemptions("not pruned", &plan.exempt);
        if plan.exempt.iter().any(|(_, reason)| *reason == Protection::Secret) {
            warnings.push(SECRET_REMEDY.to_owned());
        }
        warnings.extend(hidden(cluster, scope).map(|subjects| format!("pruning may be incomplete: {subjects}")));
        for new in plan.steps.iter().filter_map(Step::new_object) {
            warnings.extend(new.warnings().iter().map(|text| format!("{}: {}", new.label(), escape::line(text))));
        }
        warnings.extend(hidden_links(plan, cluster));
        if let count @ 2.. = batches(&key_operations(&plan.steps)).count() {
            let limits = format!("{BATCH_KEYS} keys or {} KiB", BATCH_BYTES >> 10);
            warnings.push(format!("the keys need {count} batches of at most {limits}, and only each batch is atomic"));
        }

        Self {
            changes: plan.steps.iter().map(|step| Change::new(step, shows_values)).collect(),
            remarks: plan.remarks.iter().map(|(object, remark)| Row::new(object, vec![remark.clone()])).collect(),
            unchanged: plan.unchanged,
            digest: digest(&plan.steps),
            warnings,
            error: None,
        }
    }

    pub(super) fn with_error(self, error: String) -> Self {
        Self { error: Some(error), ..self }
    }

    /// The plan, with the warnings and the error on standard error.
    pub(super) fn output(&self, format: Format, code: u8) -> Output {
        let mut stderr = warning_lines(&self.warnings);
        stderr.extend(self.error.iter().map(|error| format!("{error}\n")));
        let shown = if format == Format::Json { format::json(self) } else { Output::text(self.table()) };
        Output { stderr, code, ..shown }
    }

    /// The output after the plan was executed. As text, it omits the plan, which was printed before.
    pub(super) fn outcome(mut self, Outcome { done, failure }: Outcome, format: Format) -> Output {
        let unknown = failure.as_ref().map_or(0, |failure| failure.unknown);
        for (position, change) in self.changes.iter_mut().enumerate() {
            change.status = match position {
                _ if position < done => Status::Done,
                _ if position < done + unknown => Status::Unknown,
                _ => Status::Remaining,
            };
        }
        self.error = failure.map(|failure| failure.to_string());
        if format == Format::Json {
            return self.output(format, self.error.is_some().into());
        }
        let Some(error) = &self.error else {
            return Output::line(format_args!("Applied {}.", counted(done, "change")));
        };

        let mut text = format!("{error}\n");
        for (status, heading) in
            [(Status::Done, "Done"), (Status::Unknown, "Unknown"), (Status::Remaining, "Remaining")]
        {
            let changes = Vec::from_iter(self.changes.iter().filter(|change| change.status == status));
            text += &format!("{heading}: {}\n", counted(changes.len(), "change"));
            text.extend(changes.iter().map(|change| format!("  {} {}\n", change.mark(), change.row.label)));
        }
        Output::stderr_line(
            text + "Nothing was rolled back. Run the command again to continue; the rest has another digest.",
            1,
        )
    }

    fn table(&self) -> String {
        let changes = self.changes.iter().map(|change| (change.mark(), &change.row));
        let rows = changes.chain(self.remarks.iter().map(|row| ('?', row)));
        let widths = rows.clone().map(|(_, row)| row.label.chars().count());
        let width = widths.filter(|width| *width <= NAME_WIDTH_MAX).max().unwrap_or_default();

        let mut text = String::new();
        for (mark, Row { label, details, .. }) in rows {
            let mut details = details.iter().map(|detail| escape::line(detail));
            text += &match details.next() {
                Some(first) => format!("{mark} {label:width$}   {first}\n"),
                None => format!("{mark} {label}\n"),
            };
            text.extend(details.map(|detail| format!("  {:width$}   {detail}\n", "")));
        }
        let changes = counted(self.changes.len(), "change");
        text + &format!("{changes}, {} unchanged. Digest: {}\n", self.unchanged, self.digest)
    }
}

fn details(step: &Step<'_>, shows_values: bool) -> Vec<String> {
    match step {
        Step::Delete(_) if !shows_values => Vec::new(),
        _ if step.subject().kind == Kind::Key => {
            let versions = step.old().map(|old| &old.object).into_iter().chain(step.new_object());
            vec![Vec::from_iter(versions.map(|key| shown_value(key.value(), shows_values))).join(" -> ")]
        }
        Step::Update(old, new) => {
            let mut lines = difference::lines(&old.object.public_document(), &new.public_document());
            if let Some(line) = lines.iter_mut().find(|line| line.starts_with(UNADOPTED)) {
                ADOPTION.clone_into(line);
            }
            if lines.is_empty() { vec!["a secret changes".to_owned()] } else { lines }
        }
        Step::Create(_) | Step::Delete(_) => Vec::new(),
    }
}

fn shown_value(value: &str, shows_values: bool) -> String {
    if !shows_values {
        return counted(decoded_len(value), "byte");
    }
    String::from_utf8(base64(value).unwrap_or_default())
        .map_or_else(|_| format!("base64 {value}"), |text| format!("{text:?}"))
}

/// A hash of the old and new content of all steps. It omits secrets, so a read-only token's preview has the same hash.
fn digest(steps: &[Step<'_>]) -> String {
    let mut hash = Context::new(&SHA256);
    for step in steps {
        let old = step.old().map(|old| old.object.public_document());
        let new = step.new_object().map(Object::public_document);
        if old != new {
            hash.update(json!([step.subject().kind.as_str(), step.subject().name, old, new]).to_string().as_bytes());
        }
    }
    hex(&hash.finish().as_ref()[..DIGEST_SIZE])
}

/// A short hash of a text, in hexadecimal.
pub(super) fn short_hash(text: &str) -> String {
    hex(&ring::digest::digest(&SHA256, text.as_bytes()).as_ref()[..DIGEST_SIZE])
}

fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

/// One note for each reason why objects are skipped. Built-in policies are in every cluster, and need none.
pub(super) fn exemptions(effect: &str, exempt: &[(&Object, Protection)]) -> Vec<String> {
    let mut by_reason = BTreeMap::<Protection, Vec<&Object>>::new();
    for (object, reason) in exempt.iter().filter(|(_, reason)| *reason != Protection::BuiltIn) {
        by_reason.entry(*reason).or_default().push(object);
    }
    let note = |(reason, objects): (Protection, Vec<&Object>)| {
        let names = Vec::from_iter(objects.iter().take(NAMED_MAX).map(|object| object.label())).join(", ");
        let more =
            if objects.len() > NAMED_MAX { format!(" and {} more", objects.len() - NAMED_MAX) } else { String::new() };
        format!("{effect}, because {reason}: {names}{more}")
    };
    by_reason.into_iter().map(note).collect()
}

/// A warning if a step changes a protocol or routing while ACLs hide entries that could make the servers refuse it.
fn hidden_links(plan: &Plan<'_>, cluster: &Cluster) -> Option<String> {
    use mesh::Kind::{IngressGateway, ProxyDefaults, ServiceDefaults, ServiceResolver, ServiceRouter, ServiceSplitter};
    [ServiceRouter, ServiceSplitter, ServiceResolver, IngressGateway]
        .into_iter()
        .find(|kind| cluster.filtered_kinds.contains(&Kind::Entry(*kind)))?;

    let protocol =
        |object: Option<&Object>| object.map(|object| object.document()["Protocol"].take()).unwrap_or_default();
    let step = plan.steps.iter().find(|step| match step.subject().kind {
        Kind::Entry(ServiceDefaults) => protocol(step.old().map(|old| &old.object)) != protocol(step.new_object()),
        Kind::Entry(ProxyDefaults | ServiceResolver | ServiceSplitter | ServiceRouter) => true,
        _ => false,
    })?;
    let label = step.subject().label();
    Some(format!(
        "the token may not read all routes, splits and resolvers, and one of them may make the servers refuse {label}"
    ))
}

/// A note on the owned objects that the token may not read, if there are any.
pub(super) fn hidden(cluster: &Cluster, scope: &Scope) -> Option<String> {
    let kinds =
        cluster.filtered_kinds.iter().filter(|kind| scope.owns_kind(**kind)).map(|kind| kind.as_str().to_owned());
    let prefixes = cluster.filtered_prefixes.keys().map(|prefix| format!("keys under {prefix:?}"));
    let subjects = Vec::from_iter(kinds.chain(prefixes));
    (!subjects.is_empty()).then(|| format!("the token may not read all of these: {}", subjects.join(", ")))
}

pub(super) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
