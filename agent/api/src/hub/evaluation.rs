//! Evaluations of blocking queries that are too large to run on the thread of the hub, where those queries wait.

use super::find::{ReadResult, visible_part};
use super::list::{self, EncodedList, ListRead};
use super::retained::Retained;
use super::{Key, is_news, needs_print};
use crate::acl::Permissions;
use crate::call::{Form, Subject};
use crate::http::wire::{self, Encoded};
use bytes::Bytes;
use lictor_base::time::Instant;
use lictor_catalog::acl::RecordingAuthorizer;
use lictor_catalog::store::PartHistory;
use lictor_catalog::{Index, Query, Scope};
use lictor_core::view::{LocalView, View};
use std::hash::{BuildHasher as _, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

/// Estimated size in bytes from which a result counts against the agent's memory limit for responses.
pub const BULK: usize = 4 << 20;
/// Maximum memory for the last responses of watched lists, in bytes.
const LISTS_MAX: usize = 128 << 20;
/// Maximum memory for the histories of subscribed views, in bytes.
const HISTORIES_MAX: usize = 64 << 20;
/// How long a list is kept after its last watcher has gone.
const LIST_IDLE: Duration = Duration::from_secs(30);
/// How long a view's unused history is kept. This is longer than a subscription's watch can wait.
const HISTORY_IDLE: Duration = Duration::from_secs(660);

/// The sizes from which results are offloaded, and encoded in blocks.
#[derive(Clone, Copy, Debug)]
pub struct Thresholds {
    /// Estimated size in bytes from which a result is not evaluated by the hub itself.
    pub large: usize,
    /// Number of rows of a watched list that are encoded together.
    pub block_rows: usize,
}

impl Thresholds {
    /// The default thresholds, with which the hub's thread spends at most about a millisecond on a result.
    pub const DEFAULT: Self = Self { large: 256 << 10, block_rows: 64 };
    pub(super) const NEVER: Self = Self { large: usize::MAX, ..Self::DEFAULT };
}

/// A queue of evaluations. Lanes run independently, so small results never wait behind large ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// Changes of the views that client agents subscribe to. Barriers wait for this lane to catch up.
    Deltas,
    Large,
    /// Evaluations that reserve memory before they run, and so may have to wait for it.
    Bulk,
    /// As `Bulk`, for lists that are encoded already and so take little work.
    Lists,
}

impl Lane {
    pub(super) const ALL: [Self; 4] = [Self::Deltas, Self::Large, Self::Bulk, Self::Lists];

    /// Maximum number of evaluations in progress.
    pub(super) const fn width(self) -> usize {
        match self {
            // One at a time, because all subscribers of a view share its history.
            Self::Deltas => 1,
            Self::Large | Self::Bulk | Self::Lists => 2,
        }
    }

    pub(super) const fn of(subject: &Subject, size: usize, has_list: bool) -> Self {
        match subject {
            Subject::View { known: Some(_), .. } => Self::Deltas,
            Subject::Catalog(_) if size >= BULK && has_list => Self::Lists,
            // Subscribed views never use this lane: they are far smaller than JSON, and DNS waits for them.
            Subject::Catalog(_) if size >= BULK => Self::Bulk,
            _ => Self::Large,
        }
    }
}

/// What the evaluations of one hub share. It is replaced together with the store.
#[derive(Debug)]
pub(super) struct Evaluator {
    pub(super) datacenter: String,
    /// Randomly keyed, so that clients cannot craft colliding results.
    pub(super) hasher: RandomState,
    pub(super) thresholds: Thresholds,
    lists: Retained<Key, EncodedList>,
    histories: Retained<(Scope, Permissions), PartHistory>,
}

impl Evaluator {
    pub(super) fn new(datacenter: String, hasher: RandomState, thresholds: Thresholds) -> Self {
        Self {
            datacenter,
            hasher,
            thresholds,
            lists: Retained::new(LISTS_MAX),
            histories: Retained::new(HISTORIES_MAX),
        }
    }

    /// Evaluates a read from scratch. The result is encoded only if its hash is required, or if `is_needed` returns
    /// true for its index and hash.
    pub(super) fn evaluate(
        &self,
        key: &Key,
        view: &View,
        local: &LocalView,
        watched: bool,
        is_needed: impl FnOnce(Index, Option<u64>) -> bool,
    ) -> Outcome {
        let (subject, encoding, permissions) = key;
        let recorder = RecordingAuthorizer::new(permissions);
        let (index, result) = ReadResult::evaluate(view, local, subject, encoding, &recorder, &self.datacenter);
        let filtered = recorder.left_out();
        let encode = || result.encode(encoding, &self.datacenter);
        let hashed = (watched && needs_print(key, filtered)).then(encode);
        // Also hash the instances' index: gateways watch only the service list, and then read the instances.
        let lists_services =
            matches!(subject, Subject::Catalog(Query::Services { .. })) || matches!(encoding.form, Form::Names { .. });
        let instances = lists_services.then(|| view.store.instances_index());
        let content_hash = hashed.as_ref().map(|encoded| self.hasher.hash_one((encoded, instances)));
        let is_needed = is_needed(index, content_hash);
        Outcome { index, filtered, content_hash, encoded: hashed.or_else(|| is_needed.then(encode)) }
    }

    pub(super) fn has_list(&self, key: &Key) -> bool {
        self.lists.contains(key)
    }

    /// Frees what is no longer watched.
    pub(super) fn expire(&self, now: Instant, is_watched: impl Fn(&Key) -> bool) {
        self.lists.retain(|key, used| is_watched(key) || now.since(used) < LIST_IDLE);
        self.histories.retain(|_, used| now.since(used) < HISTORY_IDLE);
    }
}

/// The evaluation of one query for all its waiters. Run it on any thread; pass the result to [`super::Hub::evaluated`].
#[derive(Debug)]
#[must_use]
pub struct Evaluation {
    pub(super) group: u64,
    pub(super) lane: Lane,
    pub(super) key: Key,
    pub(super) view: Arc<View>,
    pub(super) size: usize,
    /// An index that all waiters have seen, so that a result at this index need not be encoded.
    pub(super) seen: Option<Index>,
    /// Whether a waiter has seen an earlier response, and so will probably repeat the query.
    pub(super) watched: bool,
    pub(super) started: Instant,
    pub(super) evaluator: Arc<Evaluator>,
}

/// What an evaluation found.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) index: Index,
    pub(super) filtered: bool,
    pub(super) content_hash: Option<u64>,
    /// The encoded result; `None` if no waiter needed it.
    pub(super) encoded: Option<Encoded>,
}

impl Outcome {
    pub(super) fn failure() -> Self {
        let text = "the result could not be computed: this is a bug, and the agent's log has the details";
        let encoded = Encoded { status: 500, ..Encoded::bytes(text.into()) };
        Self { index: Index(0), filtered: false, content_hash: None, encoded: Some(encoded) }
    }
}

/// A finished [`Evaluation`].
#[derive(Debug)]
#[must_use]
pub struct Evaluated {
    pub(super) evaluation: Evaluation,
    /// The result; `None` if the evaluation panicked.
    pub(super) outcome: Option<Outcome>,
    /// The body to send to the waiters, if `wrap_body` has replaced it. The original body is the one that is cached.
    pub(super) wrapped_body: Option<Bytes>,
}

impl Evaluated {
    /// Wraps the body that is sent to the waiters, for example to hold a memory reservation. The wrapper is not cached.
    pub fn wrap_body(&mut self, wrap: impl FnOnce(Bytes) -> Bytes) {
        let encoded = self.outcome.as_ref().and_then(|outcome| outcome.encoded.as_ref());
        self.wrapped_body = encoded.map(|encoded| wrap(encoded.body.clone()));
    }
}

impl Evaluation {
    /// The memory in bytes to reserve before the evaluation runs.
    pub fn reservation(&self) -> usize {
        if matches!(self.lane, Lane::Bulk | Lane::Lists) { self.size } else { 0 }
    }

    /// Whether this only updates an encoded list, and so must not wait for the memory that full reads reserve.
    pub fn is_update(&self) -> bool {
        self.lane == Lane::Lists
    }

    pub fn run(self) -> Evaluated {
        // A panic must fail one response, and not occupy the lane forever. Retained state is taken out while it is
        // changed, so none is left half updated.
        let outcome = catch_unwind(AssertUnwindSafe(|| match &self.key.0 {
            Subject::View { scope, known: Some((version, since)) } => self.delta(scope, *version, *since),
            _ => self.list().unwrap_or_else(|| self.whole()),
        }));
        Evaluated { evaluation: self, outcome: outcome.ok(), wrapped_body: None }
    }

    fn whole(&self) -> Outcome {
        let is_needed = |index, _| self.seen.is_none_or(|seen| is_news(self.key.0.index_rises(), index, seen));
        self.evaluator.evaluate(&self.key, &self.view, &LocalView::default(), self.watched, is_needed)
    }

    fn list(&self) -> Option<Outcome> {
        let Evaluator { datacenter, hasher, thresholds, lists, .. } = &*self.evaluator;
        let query = list::query_of(&self.key)?;
        let key = &self.key;
        let earlier = lists.take(key);
        let selection = wire::Selection { store: &self.view.store, query, encoding: &key.1, permissions: &key.2 };
        let fits_a_block = || selection.indexed_nodes().is_some_and(|nodes| nodes.len() <= thresholds.block_rows);
        if earlier.is_none() && (!self.watched || fits_a_block()) {
            return None;
        }

        let read =
            ListRead { query, key, store: &self.view.store, datacenter, hasher, block_rows: thresholds.block_rows };
        let list = read.encode(earlier);

        let filtered = list.filtered();
        let size = list.size();
        let content_hash = needs_print(key, filtered).then(|| list.hash(hasher));
        let outcome = Outcome { index: read.index(), filtered, content_hash, encoded: Some(list.encoded.clone()) };
        lists.put(key.clone(), list, size, self.started);
        Some(outcome)
    }

    fn delta(&self, scope: &Scope, version: u64, since: Index) -> Outcome {
        let store = &self.view.store;
        let permissions = &self.key.2;
        let key = (scope.clone(), permissions.clone());
        let mut history = self.evaluator.histories.take(&key).and_then(|history| history.advance(store, permissions));

        let (version, encoded) = match history.as_ref().and_then(|history| history.delta(version, store, permissions)) {
            Some(delta) => (delta.version, wire::view(Some(&delta.nodes), &delta.rows)),
            None => {
                let (fingerprint, part) = visible_part(store, scope, permissions);
                history = history.or_else(|| PartHistory::new(store, &part));
                if let Some(history) = &mut history {
                    history.set_fingerprint(fingerprint);
                }
                (fingerprint, wire::view(None, &part.changes(since)))
            }
        };

        if let Some(history) = history {
            let size = history.size();
            self.evaluator.histories.put(key, history, size, self.started);
        }
        Outcome { index: Index(version), filtered: false, content_hash: None, encoded: Some(encoded) }
    }
}
