//! What the client of a stream has received, and so which events it must get next.
//!
//! For each row, the feed stores a hash and the number of the event that sent it. Every new answer is compared with
//! those. After a client was cut off at some event, rows that were sent later count as unknown and are sent again. The
//! feed stores no rows and no events: its size depends on the keys.

use crate::call::Reply;
use crate::call::subscription::{PARTIAL, Position, Shape, Subscription, Watch};
use lictor_catalog::model::folded;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write as _;
use std::hash::{BuildHasher as _, RandomState};

/// Maximum number of deletions that are remembered for clients that resume; a client that missed more begins anew.
const GONE_MAX: usize = 1024;
/// Number of rows that may change at once. If more do, and more than half of all, a snapshot is sent instead.
const CHANGES_MAX: usize = 128;

/// An answer whose rows do not have their shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the answer is not what this endpoint gives")]
pub struct Strange;

/// What a client knows about a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Known {
    /// It has the row with this hash.
    As(u64),
    /// It knows that the row is gone.
    Gone,
    /// It may have missed the last event about the row.
    Unsure,
}

#[derive(Clone, Copy, Debug)]
struct Row {
    known: Known,
    /// Number of the event that sent it.
    number: u64,
    /// The hash of the name of its service, if it is one of all instances: a partial answer speaks only of some services.
    service: Option<u64>,
}

/// Why a snapshot is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    Start,
    Unknown,
    Much,
    Order,
}

impl Reason {
    const fn word(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Unknown => "unknown",
            Self::Much => "much",
            Self::Order => "order",
        }
    }
}

/// One watch of the stream, as its client knows it.
#[derive(Debug)]
struct Told {
    watch: Watch,
    /// The number of the last snapshot, or the reason why the client needs one.
    begun: Result<u64, Reason>,
    rows: BTreeMap<String, Row>,
}

/// See the module documentation.
#[derive(Debug)]
pub struct Feed {
    stream: u64,
    watches: Vec<Told>,
    /// The number of the last event.
    last: u64,
    /// Deletions: number of the event, watch and key.
    gone: VecDeque<(u64, usize, String)>,
    /// The number of the last deletion that was forgotten.
    forgotten: u64,
    /// Randomly keyed, so that clients cannot craft colliding rows.
    hasher: RandomState,
}

impl Feed {
    /// A new stream. `stream` must not be guessable.
    pub fn new(stream: u64, subscription: Subscription) -> Self {
        let reason = if subscription.last.is_some() { Reason::Unknown } else { Reason::Start };
        let told = |watch| Told { watch, begun: Err(reason), rows: BTreeMap::new() };
        let watches = subscription.watches.into_iter().map(told).collect();
        Self { stream, watches, last: 0, gone: VecDeque::new(), forgotten: 0, hasher: RandomState::new() }
    }

    pub const fn stream(&self) -> u64 {
        self.stream
    }

    /// Estimated memory of the watches in bytes, without their rows.
    #[doc(hidden)]
    pub fn watches_size(&self) -> usize {
        self.watches.iter().map(|told| size_of::<Told>() + told.watch.read.head_size()).sum()
    }

    /// Number of rows that are remembered.
    pub fn len(&self) -> usize {
        self.watches.iter().map(|told| told.rows.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Resumes after the last event that the client has. Returns `false` if the watches differ, or if too much was
    /// forgotten.
    pub fn resume(&mut self, position: Position, watches: &[Watch]) -> bool {
        let same = self.watches.iter().map(|told| &told.watch).eq(watches);
        if !same || position.stream != self.stream || position.number > self.last || position.number < self.forgotten {
            return false;
        }
        for told in &mut self.watches {
            if told.begun.is_ok_and(|number| number > position.number) {
                told.begun = Err(Reason::Start);
                told.rows.clear();
            }
            for row in told.rows.values_mut().filter(|row| row.number > position.number) {
                row.known = Known::Unsure;
            }
        }
        true
    }

    /// The events that an answer to this watch causes; empty if nothing has changed.
    ///
    /// # Errors
    /// [`Strange`]; no event was made.
    pub fn answered(&mut self, watch: usize, reply: &Reply) -> Result<String, Strange> {
        let Some(told) = self.watches.get_mut(watch) else { return Ok(String::new()) };
        // The answer for a key or prefix that does not exist.
        let body: &[u8] = if reply.status == 404 { b"[]" } else { &reply.body };
        let rows = rows(told.watch.shape, body).ok_or(Strange)?;
        let mut out = String::new();
        let hasher = &self.hasher;
        let print = |row: &RawValue| Known::As(hasher.hash_one(row.get()));
        let shape = told.watch.shape;
        let service = |row: &RawValue| service(shape, row.get()).map(|name| hasher.hash_one(folded(&name)));
        let sent = |row: &RawValue, number| Row { known: print(row), number, service: service(row) };
        let only: Option<BTreeSet<_>> = reply.header(PARTIAL).map(|_| rows.values().map(|row| service(row)).collect());
        if only.is_some() && told.begun.is_err() {
            return Err(Strange);
        }
        let changed: Vec<(&String, &&RawValue)> = rows
            .iter()
            .filter(|(key, row)| told.rows.get(*key).is_none_or(|known| known.known != print(row)))
            .collect();
        let gone: Vec<&String> = told
            .rows
            .iter()
            .filter(|(_, row)| only.as_ref().is_none_or(|only| only.contains(&row.service)))
            .filter(|(key, row)| row.known != Known::Gone && !rows.contains_key(*key))
            .map(|(key, _)| key)
            .collect();
        let different = changed.len() + gone.len();
        let much = only.is_none() && different > CHANGES_MAX && different * 2 > rows.len() + gone.len();
        let ordered = told.watch.shape.is_ordered() && different > 0;
        let reason = told.begun.err().or_else(|| much.then_some(Reason::Much));
        let reason = reason.or_else(|| ordered.then_some(Reason::Order));
        if let Some(reason) = reason {
            self.last += 1;
            let text = String::from_utf8_lossy(body);
            event(&mut out, (self.stream, self.last), "snapshot", &told.watch.name, |data| {
                let _ = write!(data, ",\"Reason\":\"{}\",\"Rows\":{}", reason.word(), text.trim_end());
            });
            told.begun = Ok(self.last);
            let number = self.last;
            told.rows = rows.iter().map(|(key, row)| (key.clone(), sent(row, number))).collect();
            self.gone.retain(|(_, of, _)| *of != watch);
            return Ok(out);
        }
        let gone: Vec<String> = gone.into_iter().cloned().collect();
        for key in gone {
            self.last += 1;
            event(&mut out, (self.stream, self.last), "delete", &told.watch.name, |data| {
                let _ = write!(data, ",\"Key\":{}", quoted(&key));
            });
            told.rows.insert(key.clone(), Row { known: Known::Gone, number: self.last, service: None });
            self.gone.push_back((self.last, watch, key));
        }
        for (key, row) in changed {
            self.last += 1;
            event(&mut out, (self.stream, self.last), "set", &told.watch.name, |data| {
                let _ = write!(data, ",\"Key\":{},\"Row\":{}", quoted(key), row.get());
            });
            told.rows.insert(key.clone(), sent(row, self.last));
        }
        self.forget();
        Ok(out)
    }

    /// Forgets the oldest deletions.
    fn forget(&mut self) {
        while self.gone.len() > GONE_MAX {
            let Some((number, watch, key)) = self.gone.pop_front() else { return };
            self.forgotten = number;
            let Some(told) = self.watches.get_mut(watch) else { continue };
            // The row may have returned since.
            if told.rows.get(&key).is_some_and(|row| row.number == number) {
                told.rows.remove(&key);
            }
        }
    }
}

/// Writes one event. Each line of indented JSON becomes a line of the data.
fn event(out: &mut String, (stream, number): (u64, u64), kind: &str, watch: &str, rest: impl FnOnce(&mut String)) {
    let mut data = format!("{{\"Watch\":{}", quoted(watch));
    rest(&mut data);
    data.push('}');
    let _ = writeln!(out, "id: {stream:016x}-{number}\nevent: {kind}");
    for line in data.lines() {
        let _ = writeln!(out, "data: {line}");
    }
    out.push('\n');
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The rows of a body, by key.
fn rows(shape: Shape, body: &[u8]) -> Option<BTreeMap<String, &RawValue>> {
    if matches!(shape, Shape::Names | Shape::State) {
        return serde_json::from_slice(body).ok();
    }
    if shape.is_ordered() {
        return Some(BTreeMap::from([(String::new(), serde_json::from_slice(body).ok()?)]));
    }
    let rows: Vec<&RawValue> = serde_json::from_slice(body).ok()?;
    rows.into_iter().map(|row| Some((key(shape, row.get())?, row))).collect()
}

/// The service of a row in the list of all instances.
fn service(shape: Shape, row: &str) -> Option<Cow<'_, str>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Instance<'a> {
        #[serde(borrow)]
        service: Cow<'a, str>,
    }
    let instance: Instance<'_> = (shape == Shape::Instances).then(|| serde_json::from_str(row))?.ok()?;
    Some(instance.service)
}

/// The key of a row.
fn key(shape: Shape, row: &str) -> Option<String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Health<'a> {
        #[serde(borrow)]
        node: Names<'a>,
        #[serde(borrow)]
        service: Names<'a>,
    }
    let on_node = |node: &str, id: &str| format!("{}/{id}", node.replace('%', "%25").replace('/', "%2F"));
    if shape == Shape::Health {
        let Health { node, service } = serde_json::from_str(row).ok()?;
        return Some(on_node(&node.node?, &service.id?));
    }
    let Names { node, id, check_id, key, name } = serde_json::from_str(row).ok()?;
    match shape {
        Shape::Keys => key.map(Cow::into_owned),
        Shape::Checks => Some(on_node(&node?, &check_id?)),
        Shape::Nodes => node.map(Cow::into_owned),
        Shape::Instances => Some(on_node(&node?, &id?)),
        Shape::Members => name.map(Cow::into_owned),
        Shape::Health | Shape::Names | Shape::State | Shape::Troubles | Shape::Changes => None,
    }
}

/// The fields by which rows are told apart; no kind of row has all of them.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Names<'a> {
    #[serde(borrow, default)]
    node: Option<Cow<'a, str>>,
    #[serde(borrow, default, rename = "ID")]
    id: Option<Cow<'a, str>>,
    #[serde(borrow, default, rename = "CheckID")]
    check_id: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    key: Option<Cow<'a, str>>,
    #[serde(borrow, default)]
    name: Option<Cow<'a, str>>,
}
