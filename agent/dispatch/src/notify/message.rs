//! The two formats of a notification. Every name is reduced to characters that no receiver interprets.

use lictor_catalog::Store;
use lictor_catalog::model::folded;
use lictor_catalog::notification::{Subject, TroubleCause};
use lictor_config::facts::Facts;
use lictor_config::{NotifyConfig, NotifyFormat};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Maximum number of subjects in a chat message.
const LINES_MAX: usize = 20;
/// Maximum size of a chat message in bytes. Discord allows as many characters.
const TEXT_MAX: usize = 2000;
/// The bytes that are kept free for the line that counts the other subjects.
const COUNT_MAX: usize = 40;
/// Maximum length of a name, in characters.
const NAME_MAX: usize = 64;
/// Maximum number of a subject's checks, and of its callers.
const LIST_MAX: usize = 3;
const KEY_ESCAPES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// A subject's trouble.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    /// The worst cause.
    pub(crate) cause: TroubleCause,
    /// The names of the failing checks, and the titles of the conditions.
    pub(crate) checks: BTreeSet<String>,
    pub(crate) callers: BTreeSet<String>,
    /// The number of services and nodes, which is 1 except for [`Subject::Others`].
    pub(crate) count: usize,
}

impl Finding {
    pub(crate) const fn new(cause: TroubleCause) -> Self {
        Self { cause, checks: BTreeSet::new(), callers: BTreeSet::new(), count: 1 }
    }
}

/// A subject whose trouble has begun or worsened, or with `None` has ended.
pub(crate) type Change = (Subject, Option<Finding>);

/// A message of one block. One without changes is a test.
pub(crate) struct Message<'a> {
    datacenter: &'a str,
    server: &'a str,
    block: &'a NotifyConfig,
    store: &'a Store,
    /// The worst first, and the ends last.
    changes: Vec<&'a Change>,
}

impl<'a> Message<'a> {
    pub(crate) fn new(facts: &'a Facts, block: &'a NotifyConfig, store: &'a Store, changes: &'a [Change]) -> Self {
        let mut changes = Vec::from_iter(changes);
        changes.sort_by_key(|(_, finding)| Reverse(finding.as_ref().map(|finding| finding.cause)));
        Self { datacenter: &facts.config.datacenter, server: &facts.node_name, block, store, changes }
    }

    /// The body of the request.
    pub(crate) fn encode(&self) -> String {
        let body = match self.block.format {
            NotifyFormat::Slack => json!({"text": self.text()}),
            NotifyFormat::Json => json!({
                "Datacenter": plain(self.datacenter),
                "Server": plain(self.server),
                "Test": self.changes.is_empty(),
                "Link": self.block.ui_url.as_deref().unwrap_or_default(),
                "Subjects": Vec::from_iter(self.changes.iter().map(|change| self.object(change))),
            }),
        };
        body.to_string()
    }

    fn object(&self, (subject, finding): &Change) -> Value {
        let (kind, name) = match subject {
            Subject::Cluster => ("cluster", self.server),
            Subject::Service(name) => ("service", name.as_str()),
            Subject::Node(name) => ("node", name.as_str()),
            Subject::Others => ("others", ""),
            Subject::Datacenter => ("datacenter", self.datacenter),
        };
        let names = |names: &BTreeSet<String>| Vec::from_iter(names.iter().take(LIST_MAX).map(|name| plain(name)));
        json!({
            "Key": format!("{}/{kind}/{}", self.datacenter, utf8_percent_encode(name, KEY_ESCAPES)),
            "Kind": kind,
            "Name": plain(name),
            "Status": if finding.is_some() { "firing" } else { "resolved" },
            "Cause": finding.as_ref().map_or("", |finding| finding.cause.as_str()),
            "Checks": finding.as_ref().map(|finding| names(&finding.checks)).unwrap_or_default(),
            "Callers": finding.as_ref().map(|finding| names(&finding.callers)).unwrap_or_default(),
            "Count": finding.as_ref().map_or(0, |finding| finding.count),
        })
    }

    fn text(&self) -> String {
        let link = self.block.ui_url.as_ref().map(|url| format!("\n{url}")).unwrap_or_default();
        let mut text = format!("lictor in {}: {}", quoted(self.datacenter), self.summary());
        let mut listed = 0;
        for line in self.changes.iter().take(LINES_MAX).map(|change| self.line(change)) {
            if text.len() + 1 + line.len() + COUNT_MAX + link.len() > TEXT_MAX {
                break;
            }
            text.extend(["\n", &line]);
            listed += 1;
        }
        match self.changes.len() - listed {
            0 => text + &link,
            rest => format!("{text}\nAnd {rest} more.{link}"),
        }
    }

    fn summary(&self) -> String {
        let troubled: usize = self.changes.iter().filter_map(|(_, finding)| Some(finding.as_ref()?.count)).sum();
        match (troubled, self.changes.iter().filter(|(_, finding)| finding.is_none()).count()) {
            (0, 0) => format!("this is a test from the server {}.", quoted(self.server)),
            (troubled, 0) => format!("{troubled} newly in trouble."),
            (0, ended) => format!("{ended} resolved."),
            (troubled, ended) => format!("{troubled} newly in trouble, {ended} resolved."),
        }
    }

    fn line(&self, (subject, finding): &Change) -> String {
        let name = match (subject, finding) {
            (Subject::Cluster, None) => return format!("Server {} sees a leader again.", quoted(self.server)),
            (Subject::Others, None) => return "No further services or nodes are in trouble.".to_owned(),
            (Subject::Others, Some(all)) => return format!("{} further services or nodes are in trouble.", all.count),
            (Subject::Cluster, _) => format!("Server {}", quoted(self.server)),
            (Subject::Datacenter, _) => "The cluster".to_owned(),
            (Subject::Service(name), _) => format!("Service {}", quoted(name)),
            (Subject::Node(name), _) => format!("Node {}", quoted(name)),
        };
        let Some(Finding { cause, checks, callers, .. }) = finding else {
            return format!("{name} {}.", self.ending(subject));
        };
        let state = match cause {
            TroubleCause::Missing => "has no instance",
            TroubleCause::Critical => "has a critical trouble",
            TroubleCause::Unhealthy => "is an unhealthy server",
            TroubleCause::BelowMinimum => "is below its minimum",
            TroubleCause::Failed => "has failed",
            TroubleCause::Unavailable => "is down",
            TroubleCause::NoLeader => "sees no leader, so nothing can be written",
        };
        format!("{name} {state}.{}{}", list("Checks", checks), list("Callers", callers))
    }

    /// Why a subject has no trouble any more.
    fn ending(&self, subject: &Subject) -> &'static str {
        // The node and the ID of each instance, or the node alone.
        let (is_selected, members): (_, Vec<(&str, &str)>) = match subject {
            Subject::Service(name) => {
                let instances = self.store.endpoints_of(name).filter(|instance| folded(&instance.name) == *name);
                (self.block.selects(name), instances.map(|instance| (&*instance.node, &*instance.id)).collect())
            }
            Subject::Node(name) => (
                self.block.services.is_none(),
                self.store.node(name).map(|node| (&*node.name, "")).into_iter().collect(),
            ),
            Subject::Datacenter if self.block.services.is_none() => return "has recovered",
            Subject::Cluster | Subject::Datacenter | Subject::Others => (false, Vec::new()),
        };
        match members {
            _ if !is_selected => "is no longer reported",
            _ if members.is_empty() => "is no longer registered",
            _ if members.iter().all(|(node, id)| self.store.is_in_maintenance(node, id)) => "is in maintenance",
            _ => "has recovered",
        }
    }
}

fn list(title: &str, names: &BTreeSet<String>) -> String {
    let listed = Vec::from_iter(names.iter().take(LIST_MAX).map(|name| quoted(name))).join(", ");
    match names.len() {
        0 => String::new(),
        1..=LIST_MAX => format!(" {title}: {listed}."),
        count => format!(" {title}: {listed} and {} more.", count - LIST_MAX),
    }
}

/// A name in backticks, within which a chat makes no links.
fn quoted(name: &str) -> String {
    format!("`{}`", plain(name))
}

/// A name without the characters of mentions, links and markup. Mattermost cannot be told to ignore mentions.
fn plain(name: &str) -> String {
    // The default names of checks have apostrophes.
    name.chars()
        .filter(|c| *c != '\'')
        .take(NAME_MAX)
        .map(|c| if c.is_alphanumeric() || " -_.:".contains(c) { c } else { '_' })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(format: NotifyFormat, changes: &[Change]) -> Value {
        let block = NotifyConfig { format, ui_url: Some("https://ui.test/".to_owned()), ..NotifyConfig::default() };
        let store = &Store::default();
        let message =
            Message { datacenter: "dc1", server: "s1", block: &block, store, changes: Vec::from_iter(changes) };
        serde_json::from_str(&message.encode()).unwrap()
    }

    fn change(name: &str) -> Change {
        let names = BTreeSet::from_iter((0..5).map(|number| format!("{number}{name}")));
        let finding = Finding { checks: names.clone(), callers: names, ..Finding::new(TroubleCause::Unavailable) };
        (Subject::Service(name.to_owned()), Some(finding))
    }

    #[test]
    fn no_name_is_markup() {
        let changes = [change("<!channel> @all `x` [a](https://e.test) \u{1b}\n\u{202e}*")];
        for format in [NotifyFormat::Slack, NotifyFormat::Json] {
            let body = encode(format, &changes).to_string();
            for markup in ["<", "@", "`x`", "](", "//e.test", "\\u001b", "\u{202e}", "*"] {
                assert!(!body.contains(markup), "{markup}: {body}");
            }
        }
    }

    #[test]
    fn a_chat_message_is_bounded_and_counts_the_rest() {
        for name in ["a".to_owned(), "語".repeat(500)] {
            let changes = Vec::from_iter((0..1000).map(|number| change(&format!("{number}{name}"))));
            let body = encode(NotifyFormat::Slack, &changes);
            let text = body["text"].as_str().unwrap();
            let listed = text.matches("is down").count();
            assert!(text.len() <= TEXT_MAX && (1..=LINES_MAX).contains(&listed), "{text}");
            assert!(text.ends_with(&format!("And {} more.\nhttps://ui.test/", 1000 - listed)), "{text}");
            assert_eq!(encode(NotifyFormat::Json, &changes)["Subjects"].as_array().unwrap().len(), 1000);
        }
    }

    #[test]
    fn a_beginning_and_its_end_have_the_same_key() {
        let body = encode(NotifyFormat::Json, &[change("a/b"), (Subject::Service("a/b".to_owned()), None)]);
        let [began, ended] = [0, 1].map(|index| &body["Subjects"][index]);
        assert_eq!([&began["Key"], &ended["Key"]], ["dc1/service/a%2Fb"; 2]);
        assert_eq!([&began["Status"], &ended["Status"]], ["firing", "resolved"]);
    }
}
