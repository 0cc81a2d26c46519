//! Tracks what the client of a stream has received, and computes the events that it must get next.
//!
//! For each row, the feed stores a hash and the number of the event that sent it. Every new response is compared with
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

/// Maximum number of deletions that are remembered for clients that resume; a client that missed more starts over.
const DELETIONS_MAX: usize = 1024;
/// Number of rows that may change at once. If more do, and more than half of all, a snapshot is sent instead.
const CHANGES_MAX: usize = 128;

/// A response that does not have the layout that its watch expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the answer is not what this endpoint gives")]
pub struct MalformedResponseError;

/// What a client knows about a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ClientState {
    /// The client has the row with this hash.
    Present(u64),
    /// The client knows that the row is gone.
    Deleted,
    /// The client may have missed the last event about the row.
    Uncertain,
}

#[derive(Clone, Copy, Debug)]
struct Row {
    known: ClientState,
    /// Number of the event that sent it.
    number: u64,
    /// In the watch `instances`, the hash of the row's service name: a partial response covers only some services.
    service: Option<u64>,
}

/// Why a snapshot is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    Start,
    Unknown,
    ManyChanges,
    Order,
}

impl Reason {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Unknown => "unknown",
            Self::ManyChanges => "much",
            Self::Order => "order",
        }
    }
}

/// One watch of the stream, as its client knows it.
#[derive(Debug)]
struct WatchState {
    watch: Watch,
    /// The event number of the last snapshot, or the reason why the client needs one.
    snapshot: Result<u64, Reason>,
    rows: BTreeMap<String, Row>,
}

/// The state of one stream.
#[derive(Debug)]
pub struct Feed {
    stream: u64,
    watches: Vec<WatchState>,
    /// The number of the last event.
    last: u64,
    /// The event number of the last deletion that was dropped from `deleted`.
    deleted: VecDeque<(u64, usize, String)>,
    /// The number of the last deletion that was forgotten.
    forgotten: u64,
    /// Randomly keyed, so that clients cannot craft colliding rows.
    hasher: RandomState,
}

impl Feed {
    /// A new stream. `stream` must not be guessable.
    pub fn new(stream: u64, subscription: Subscription) -> Self {
        let reason = if subscription.last.is_some() { Reason::Unknown } else { Reason::Start };
        let state = |watch| WatchState { watch, snapshot: Err(reason), rows: BTreeMap::new() };
        let watches = subscription.watches.into_iter().map(state).collect();
        Self { stream, watches, last: 0, deleted: VecDeque::new(), forgotten: 0, hasher: RandomState::new() }
    }

    pub const fn stream(&self) -> u64 {
        self.stream
    }

    /// Estimated memory of the watches in bytes, without their rows.
    pub fn watches_size(&self) -> usize {
        self.watches.iter().map(|state| size_of::<WatchState>() + state.watch.read.head_size()).sum()
    }

    /// Number of rows that are remembered.
    pub fn row_count(&self) -> usize {
        self.watches.iter().map(|state| state.rows.len()).sum()
    }

    /// Resumes after the last event that the client has. Returns `false` if the watches differ, or if too much was
    /// forgotten.
    pub fn resume(&mut self, position: Position, watches: &[Watch]) -> bool {
        let same = self.watches.iter().map(|state| &state.watch).eq(watches);
        if !same || position.stream != self.stream || position.number > self.last || position.number < self.forgotten {
            return false;
        }
        for state in &mut self.watches {
            if state.snapshot.is_ok_and(|number| number > position.number) {
                state.snapshot = Err(Reason::Start);
                state.rows.clear();
            }
            for row in state.rows.values_mut().filter(|row| row.number > position.number) {
                row.known = ClientState::Uncertain;
            }
        }
        true
    }

    /// The events that a response to this watch causes; empty if nothing has changed.
    ///
    /// # Errors
    /// [`MalformedResponseError`]; no event was made.
    pub fn answered(&mut self, watch: usize, reply: &Reply) -> Result<String, MalformedResponseError> {
        let Some(state) = self.watches.get_mut(watch) else { return Ok(String::new()) };
        // The response for a key or prefix that does not exist.
        let body: &[u8] = if reply.status == 404 { b"[]" } else { &reply.body };
        let rows = rows(state.watch.shape, body).ok_or(MalformedResponseError)?;

        let hasher = &self.hasher;
        let shape = state.watch.shape;
        let service = |row: &RawValue| service(shape, row.get()).map(|name| hasher.hash_one(folded(&name)));
        let sent = |row: &RawValue, number| Row { known: fingerprint(hasher, row), number, service: service(row) };
        let covered_services: Option<BTreeSet<_>> =
            reply.header(PARTIAL).map(|_| rows.values().map(|row| service(row)).collect());
        if covered_services.is_some() && state.snapshot.is_err() {
            return Err(MalformedResponseError);
        }

        let changed: Vec<(&String, &&RawValue)> = rows
            .iter()
            .filter(|(key, row)| state.rows.get(*key).is_none_or(|previous| previous.known != fingerprint(hasher, row)))
            .collect();
        let deleted: Vec<&String> = state
            .rows
            .iter()
            .filter(|(_, row)| covered_services.as_ref().is_none_or(|services| services.contains(&row.service)))
            .filter(|(key, row)| row.known != ClientState::Deleted && !rows.contains_key(*key))
            .map(|(key, _)| key)
            .collect();

        let different = changed.len() + deleted.len();
        let has_many_changes =
            covered_services.is_none() && different > CHANGES_MAX && different * 2 > rows.len() + deleted.len();
        let ordered = state.watch.shape.is_ordered() && different > 0;
        let reason = state.snapshot.err().or_else(|| has_many_changes.then_some(Reason::ManyChanges));
        let reason = reason.or_else(|| ordered.then_some(Reason::Order));

        let mut out = String::new();
        if let Some(reason) = reason {
            self.last += 1;
            let text = String::from_utf8_lossy(body);
            let position = Position { stream: self.stream, number: self.last };
            let fields = format!("\"Reason\":\"{}\",\"Rows\":{}", reason.as_str(), text.trim_end());
            write_event(&mut out, position, "snapshot", &state.watch.name, &fields);
            state.snapshot = Ok(self.last);
            let number = self.last;
            state.rows = rows.iter().map(|(key, row)| (key.clone(), sent(row, number))).collect();
            self.deleted.retain(|(_, of, _)| *of != watch);
            return Ok(out);
        }

        let deleted: Vec<String> = deleted.into_iter().cloned().collect();
        for key in deleted {
            self.last += 1;
            let position = Position { stream: self.stream, number: self.last };
            let fields = format!("\"Key\":{}", quoted(&key));
            write_event(&mut out, position, "delete", &state.watch.name, &fields);
            state.rows.insert(key.clone(), Row { known: ClientState::Deleted, number: self.last, service: None });
            self.deleted.push_back((self.last, watch, key));
        }

        for (key, row) in changed {
            self.last += 1;
            let position = Position { stream: self.stream, number: self.last };
            let fields = format!("\"Key\":{},\"Row\":{}", quoted(key), row.get());
            write_event(&mut out, position, "set", &state.watch.name, &fields);
            state.rows.insert(key.clone(), sent(row, self.last));
        }

        self.trim_deletions();
        Ok(out)
    }

    /// Forgets the oldest deletions.
    fn trim_deletions(&mut self) {
        while self.deleted.len() > DELETIONS_MAX {
            let Some((number, watch, key)) = self.deleted.pop_front() else { return };
            self.forgotten = number;
            let Some(state) = self.watches.get_mut(watch) else { continue };
            // The row may have been created again since this deletion.
            if state.rows.get(&key).is_some_and(|row| row.number == number) {
                state.rows.remove(&key);
            }
        }
    }
}

fn fingerprint(hasher: &RandomState, row: &RawValue) -> ClientState {
    ClientState::Present(hasher.hash_one(row.get()))
}

/// Writes one event, with these JSON fields after `Watch`. Each line of indented JSON becomes a line of the data.
fn write_event(out: &mut String, Position { stream, number }: Position, kind: &str, watch: &str, fields: &str) {
    let data = format!("{{\"Watch\":{},{fields}}}", quoted(watch));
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
    if shape != Shape::Instances {
        return None;
    }
    let instance: Instance<'_> = serde_json::from_str(row).ok()?;
    Some(instance.service)
}

/// The key of a row.
fn key(shape: Shape, row: &str) -> Option<String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Health<'a> {
        #[serde(borrow)]
        node: KeyFields<'a>,
        #[serde(borrow)]
        service: KeyFields<'a>,
    }

    let on_node = |node: &str, id: &str| format!("{}/{id}", node.replace('%', "%25").replace('/', "%2F"));
    if shape == Shape::Health {
        let Health { node, service } = serde_json::from_str(row).ok()?;
        return Some(on_node(&node.node?, &service.id?));
    }

    let KeyFields { node, id, check_id, key, name } = serde_json::from_str(row).ok()?;
    match shape {
        Shape::Keys => key.map(Cow::into_owned),
        Shape::Checks => Some(on_node(&node?, &check_id?)),
        Shape::Nodes => node.map(Cow::into_owned),
        Shape::Instances => Some(on_node(&node?, &id?)),
        Shape::Members => name.map(Cow::into_owned),
        Shape::Health | Shape::Names | Shape::State | Shape::Troubles | Shape::Changes => None,
    }
}

/// The fields that identify a row; no kind of row has all of them.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeyFields<'a> {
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
