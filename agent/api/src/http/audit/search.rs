//! `/v1/operator/audit`: one search of the audit logs of all servers, which also says what it could not see.

use super::subjects::TEXT_MAX;
use super::{Entry, encode};
use crate::call::{Call, Reply};
use crate::http::options;
use crate::http::wire::rfc3339;
use lictor_base::time::parse_duration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::time::Duration;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 10_000;

/// The filters of a search. Their texts are in lower case, and an empty one matches every line.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Search {
    subject: String,
    who: String,
    kind: String,
    /// Whether denied requests are wanted instead of changes.
    pub is_for_denials: bool,
    /// The maximum age of a line, by the clock of its server.
    pub since: Option<Duration>,
    limit: usize,
}

impl Search {
    /// Reads the parameters of a request.
    pub fn of(call: &Call) -> Result<Self, Reply> {
        let given = |name| call.params.get(name).filter(|value| !value.is_empty());
        let since = given("since").map(parse_duration).transpose();
        let limit = given("limit").map_or(Ok(LIMIT_DEFAULT), str::parse);
        Ok(Self {
            subject: filter_text(call, "subject")?,
            who: filter_text(call, "who")?,
            kind: canonical_kind(&filter_text(call, "kind")?).to_owned(),
            is_for_denials: options::switch(call, "denied")?,
            since: since.map_err(|cause| Reply::text(400, format!("since is invalid: {cause}")))?,
            limit: match limit {
                Ok(limit @ 1..=LIMIT_MAX) => limit,
                _ => return Err(Reply::text(400, format!("limit must be a number from 1 to {LIMIT_MAX}"))),
            },
        })
    }

    /// Maximum number of lines in a result.
    pub fn limit(&self) -> usize {
        self.limit.min(LIMIT_MAX)
    }

    /// Texts that every matching line contains once it is in lower case. They spare the decoding of other lines.
    pub fn required_texts(&self) -> Vec<String> {
        let texts = [&self.subject, &self.who, &self.kind].into_iter().filter(|text| !text.is_empty());
        texts.map(encode).map(|quoted| quoted[1..quoted.len() - 1].to_owned()).collect()
    }

    /// Whether an entry passes the filters by text.
    pub fn matches(&self, entry: &Entry) -> bool {
        let names = entry.subjects.iter().flat_map(|subject| [&subject.name, &subject.id, &subject.node]);
        // The path of most requests only repeats their kind, so it counts only where it says all.
        let path = entry.subjects.is_empty().then_some(&entry.path);
        let holder = entry.holder.iter().flat_map(|holder| [&holder.name, &holder.subject]);
        let has_kind =
            entry.subjects.iter().any(|subject| canonical_kind(&subject.kind).eq_ignore_ascii_case(&self.kind));

        (self.kind.is_empty() || has_kind)
            && any_contains(names.chain(path), &self.subject)
            && any_contains(holder.chain([&entry.description, &entry.client]), &self.who)
    }
}

fn filter_text(call: &Call, name: &str) -> Result<String, Reply> {
    match call.params.get(name).unwrap_or_default() {
        text if text.len() > TEXT_MAX => Err(Reply::text(400, format!("{name} may have at most {TEXT_MAX} bytes"))),
        text => Ok(text.to_ascii_lowercase()),
    }
}

/// An intention is written by its own routes or as a config entry, and a search for either kind must find both.
fn canonical_kind(kind: &str) -> &str {
    if kind.eq_ignore_ascii_case("service-intentions") { "intention" } else { kind }
}

fn any_contains<'a>(mut texts: impl Iterator<Item = &'a String>, part: &str) -> bool {
    part.is_empty() || texts.any(|text| text.to_ascii_lowercase().contains(part))
}

/// The result of a search at one server. Times are ages, since the servers' dates may differ.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Findings {
    /// The newest matching lines.
    pub lines: Vec<String>,
    /// Whether older lines match too.
    pub is_truncated: bool,
    /// How far back the log has all lines.
    pub reach: Duration,
    /// The same for the changes by people.
    pub reach_of_people: Duration,
    /// How long ago the server last lost a line.
    pub last_loss: Option<Duration>,
}

/// Why a server has no result.
#[derive(Clone, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum SearchError {
    #[error("it has no log of changes: that needs audit.enabled, a data directory, and no audit.sink")]
    NoLog,
    #[error("it runs too many searches: try again")]
    Busy,
    #[error("its log cannot be read: {0}")]
    File(String),
    #[error("{0}")]
    Request(String),
}

/// The result of a search of all servers.
#[derive(Debug, Default, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "AuditReport")]
#[serde(rename_all = "PascalCase")]
pub struct Report {
    /// The matching lines, newest first.
    pub entries: Vec<Entry>,
    /// Whether older lines match too.
    pub truncated: bool,
    /// From when on the logs that were searched have all lines; empty if there is none.
    pub since: String,
    /// The same for the changes by people, which are kept apart.
    pub people_since: String,
    /// What the search could not see. An empty list means that it is complete.
    pub gaps: Vec<Gap>,
    /// In a secondary datacenter: the primary, whose logs have the changes of config entries and global ACLs.
    pub primary: String,
}

/// A server whose lines may be missing.
#[derive(Debug, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "AuditGap")]
#[serde(rename_all = "PascalCase")]
pub struct Gap {
    pub node: String,
    pub reason: String,
}

impl Report {
    /// Merges the results of the servers, each with its name.
    pub fn of(search: &Search, results: Vec<(String, Result<Findings, SearchError>)>, unix_ms: u64) -> Self {
        let date = |age: Duration| rfc3339(unix_ms.saturating_sub(age.as_millis() as u64));
        let found = Vec::from_iter(results.iter().filter_map(|(_, result)| result.as_ref().ok()));
        let lines = found.iter().flat_map(|findings| &findings.lines);
        let mut entries: Vec<Entry> = lines.filter_map(|line| serde_json::from_str(line).ok()).collect();
        entries.sort_by_key(|entry| Reverse(entry.time_ms()));

        let mut truncated = found.iter().any(|findings| findings.is_truncated);
        truncated |= entries.len() > search.limit();
        entries.truncate(search.limit());

        let gaps = results.iter().filter_map(|(node, result)| {
            let reason = match result {
                Ok(findings) => findings.gap(search, date)?,
                Err(error) => error.to_string(),
            };
            Some(Gap { node: node.clone(), reason })
        });
        Self {
            entries,
            truncated,
            since: found.iter().map(|findings| findings.reach).min().map(date).unwrap_or_default(),
            people_since: found.iter().map(|findings| findings.reach_of_people).min().map(date).unwrap_or_default(),
            gaps: gaps.collect(),
            primary: String::new(),
        }
    }
}

impl Findings {
    /// Why lines of the searched time may be missing. `date` formats an age.
    fn gap(&self, search: &Search, date: impl Fn(Duration) -> String) -> Option<String> {
        let span = search.since.unwrap_or_else(|| self.reach.max(self.reach_of_people));
        if let Some(age) = self.last_loss.filter(|age| *age <= span) {
            return Some(format!("it has lost lines, last at {}", date(age)));
        }
        let is_too_short = search.since.is_some_and(|since| since > self.reach);
        is_too_short.then(|| format!("the logs are complete only from {}", date(self.reach)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::{Method, Params};

    const MINUTE: Duration = Duration::from_mins(1);

    fn search(params: &[(&str, &str)]) -> Result<Search, u16> {
        let mut call = Call::new(Method::Get, "/v1/operator/audit", Params::default());
        params.iter().for_each(|(name, value)| call.params.push(*name, *value));
        Search::of(&call).map_err(|reply| reply.status)
    }

    fn line(unix_ms: u64) -> String {
        Entry { unix_ms: Some(unix_ms), ..Entry::default() }.text()
    }

    #[test]
    fn a_matching_line_has_the_required_texts() {
        let entry = Entry { description: "A \"b\"\u{202e}\n\\ é".to_owned(), ..Entry::default() };
        for who in ["a \"B\"", "\u{202e}\n", "\\ é"] {
            let search = search(&[("who", who)]).unwrap();
            assert!(search.matches(&entry), "{who}");
            let line = entry.text().to_ascii_lowercase();
            assert!(search.required_texts().iter().all(|text| line.contains(text)), "{who}");
        }
        assert!(!search(&[("who", "c")]).unwrap().matches(&entry));
    }

    #[test]
    fn invalid_filters_are_refused() {
        let long = "x".repeat(TEXT_MAX + 1);
        for param in [("limit", "0"), ("limit", "10001"), ("limit", "-1"), ("since", "2"), ("who", &long)] {
            assert_eq!(search(&[param]).err(), Some(400), "{param:?}");
        }
    }

    #[test]
    fn a_report_is_ordered_and_names_what_is_missing() {
        let findings = |lines, reach, last_loss| Ok(Findings { lines, reach, last_loss, ..Findings::default() });
        let results = vec![
            ("whole".to_owned(), findings(vec![line(4), line(1)], MINUTE * 60, Some(MINUTE * 20))),
            ("new".to_owned(), findings(vec![line(5), line(3)], MINUTE * 5, None)),
            ("lossy".to_owned(), findings(Vec::new(), MINUTE * 60, Some(MINUTE))),
            ("off".to_owned(), Err(SearchError::NoLog)),
        ];
        let report = Report::of(&search(&[("since", "10m"), ("limit", "3")]).unwrap(), results, 3_600_000);

        assert_eq!(Vec::from_iter(report.entries.iter().map(Entry::time_ms)), [5, 4, 3]);
        assert_eq!(Vec::from_iter(report.gaps.iter().map(|gap| &gap.node)), ["new", "lossy", "off"]);
        assert_eq!((report.truncated, &*report.since), (true, "1970-01-01T00:55:00Z"));
    }
}
