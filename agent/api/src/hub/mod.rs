//! Blocking queries as values. This page is their whole contract.
//!
//! A waiting read is a [`Waiter`]: a subject, the index its client has seen, and a deadline. It is answered when the
//! index of its query is above that index, or at the deadline with the current answer. Waiters are indexed by what they
//! wait for ([`Watch`]), so a published batch looks only at the waiters of what it touched. Waiters with the same query
//! and encoding form a *group*: each batch that touches it evaluates and encodes (and compresses) the answer once, and
//! all members get the same bytes.
//!
//! No wake-up is lost: registration compares with the hub's own latest view *after* the waiter is filed, and a view
//! reaches the hub before any request of its batch is answered. No answer is early either: a member keeps waiting while
//! the index of its touched group is not above its own, or while the answer, after all options and filters, stays the
//! same to the byte. But the hub skips states, so that holds only for members whose own index it has evaluated. A replaced
//! store wakes every waiter, and so does an index from before the last restore. The list of services counts as changed
//! whenever an instance has.
//!
//! While the view is outdated, changes do not arrive here. The waiters for catalog queries are then woken every few
//! seconds, so that they can move to another server (`dispatch/blocking.rs`).
//!
//! The agent's own data is waited for in the same way: the user events that it has received, and its own services.
//! Only, their index does not rise: it is the id of the last event, or the content hash of the service. So any index
//! other than the client's is answered, as is the removal of a service. So are the parts of the catalog that agents follow:
//! their index is a fingerprint.
//!
//! A large result is not evaluated here, so that it delays no small one. Its group gets an [`Evaluation`], which the
//! hub's owner runs elsewhere. Changes that arrive meanwhile lead to one more evaluation, and members that join after
//! such a change wait for that one. A watched list is encoded again only where its nodes have changed (`list.rs`), and
//! subscribers get only those nodes. When a result becomes large or small, its members may be answered once with the
//! same content at a higher index.
//!
//! The hub knows no socket, no clock and no thread. One thread owns it in production (`runtime/src/driver/hub.rs`); the simulator
//! owns it directly.

mod evaluation;
mod find;
mod group;
mod list;
mod offload;
mod recent;
mod retained;
#[cfg(test)]
mod tests;

pub use evaluation::{BULK, Evaluated, Evaluation, Thresholds};
pub use find::{estimate_indexed_size, find};
pub use recent::Recent;

use crate::acl::Permissions;
use crate::call::{Blocking, Encoding, Read, Subject};
use crate::http::wire::Encoded;
use evaluation::{Evaluator, Outcome};
use group::Group;
use lictor_base::time::Instant;
use lictor_catalog::{Index, Touched, Watch};
use lictor_core::view::{LocalView, View};
use offload::{Progress, Queues};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::RandomState;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of waiting reads at one agent; more are refused.
pub const WAITERS_MAX: usize = 100_000;
/// Maximum number of watches of client agents, which count separately.
const SUBSCRIPTIONS_MAX: usize = 250_000;
/// Interval at which waiters are woken while the view is outdated.
pub const RELEASE_INTERVAL: Duration = Duration::from_secs(3);
/// Interval at which the state of large results that are no longer watched is freed.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);

/// Identifies a waiting read; its answer carries the same id.
pub type WaitId = u64;

/// A waiting read.
#[derive(Clone, Debug)]
pub struct Waiter {
    pub id: WaitId,
    pub subject: Subject,
    pub encoding: Encoding,
    pub may: Permissions,
    pub min_index: Index,
    pub deadline: Instant,
}

impl Waiter {
    /// `None` when the read does not block.
    #[must_use]
    pub fn of(read: &Read, id: WaitId, now: Instant) -> Option<Self> {
        let Blocking { min_index, wait } = read.blocking?;
        let (subject, encoding, may) = (read.subject.clone(), read.encoding.clone(), read.may.clone());
        Some(Self { id, subject, encoding, may, min_index, deadline: now + wait })
    }
}

/// The answer to a read: evaluated and encoded once, and shared by all clients that asked the same.
#[derive(Clone, Debug)]
pub struct Found {
    pub index: Index,
    pub encoded: Encoded,
    /// The client may not see all of it.
    pub filtered: bool,
    /// The view that it was evaluated in.
    pub view: Arc<View>,
}

/// Whether an answer at `index` is new to a client that has seen the one at `seen`.
const fn is_news(rises: bool, index: Index, seen: Index) -> bool {
    if rises { index.0 > seen.0 } else { index.0 != seen.0 }
}

/// Whether anything that can be waited for differs between two views of the agent's own data.
#[must_use]
pub fn is_news_of_own(old: &LocalView, new: &LocalView) -> bool {
    !Arc::ptr_eq(&old.events, &new.events) || !Arc::ptr_eq(&old.services, &new.services)
}

/// Why a read stops waiting without an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unheard {
    Full(Full),
    /// The agent stops.
    Stopped,
}

/// Too many reads are waiting already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many reads are waiting at this agent already; try again later or wait at another agent")]
pub struct Full;

type Key = (Subject, Encoding, Permissions);

/// Counters of the hub's work; evaluations and encodes that are missing from `answers` were saved by sharing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub evaluations: u64,
    pub encodes: u64,
    pub answers: u64,
}

/// All waiting reads of one agent.
#[derive(Debug)]
pub struct Hub {
    evaluator: Arc<Evaluator>,
    queues: Queues,
    view: Arc<View>,
    local: Arc<LocalView>,
    groups: HashMap<Key, Group>,
    by_watch: BTreeMap<Watch, BTreeSet<u64>>,
    /// Groups that wait for the agent's own data.
    by_own: BTreeSet<u64>,
    /// Number of each group, by which `by_watch` refers to it; a number is never reused.
    names: HashMap<Key, u64>,
    keys: BTreeMap<u64, Key>,
    waiters: HashMap<WaitId, (u64, Index, Instant)>,
    /// How many of them are watches of client agents.
    subscriptions: usize,
    deadlines: BTreeSet<(Instant, WaitId)>,
    next_name: u64,
    /// The earliest time at which an outdated view wakes the waiters again.
    next_release: Instant,
    next_expiry: Instant,
    /// As of the last call of [`Hub::timer`].
    now: Instant,
    /// The answers for the present view that clients may wait upon next.
    recent: recent::Cache<{ recent::HUB_BYTES_MAX }>,
    pub counters: Counters,
}

/// Whether the index of a query can rise while its answer stays the same.
fn needs_print((subject, encoding, _): &Key, filtered: bool) -> bool {
    filtered || encoding.filter.is_some() || !subject.shows_what_it_watches()
}

impl Hub {
    /// A hub that evaluates everything itself.
    #[must_use]
    pub fn new(datacenter: String, view: Arc<View>) -> Self {
        Self::offloading(datacenter, view, Thresholds::NEVER)
    }

    /// A hub whose owner runs the large evaluations: see [`Hub::next_evaluation`].
    #[doc(hidden)]
    #[must_use]
    pub fn offloading(datacenter: String, view: Arc<View>, thresholds: Thresholds) -> Self {
        Self {
            evaluator: Arc::new(Evaluator::new(datacenter, RandomState::new(), thresholds)),
            queues: Queues::default(),
            view,
            local: Arc::default(),
            groups: HashMap::new(),
            by_watch: BTreeMap::new(),
            by_own: BTreeSet::new(),
            names: HashMap::new(),
            keys: BTreeMap::new(),
            waiters: HashMap::new(),
            subscriptions: 0,
            deadlines: BTreeSet::new(),
            next_name: 0,
            next_release: Instant::default(),
            next_expiry: Instant::default(),
            now: Instant::default(),
            recent: recent::Cache::default(),
            counters: Counters::default(),
        }
    }

    /// Files a waiting read, or answers it at once when the hub's view is already past its index.
    ///
    /// # Errors
    /// [`Full`]; nothing was filed.
    pub fn wait(&mut self, waiter: Waiter, answers: &mut Vec<(WaitId, Found)>) -> Result<(), Full> {
        if waiter.subject == Subject::Barrier {
            return self.add_barrier(waiter.id, answers);
        }
        let is_subscription = waiter.subject.is_subscription();
        let is_full = match is_subscription {
            true => self.subscriptions >= SUBSCRIPTIONS_MAX,
            false => self.waiters.len() - self.subscriptions >= WAITERS_MAX,
        };
        if is_full {
            return Err(Full);
        }
        let key = (waiter.subject, waiter.encoding, waiter.may);
        let name = match self.names.get(&key) {
            Some(&name) => name,
            None => match self.recent.get(&self.view, &key) {
                Some((found, _)) if found.index > waiter.min_index => {
                    self.counters.answers += 1;
                    answers.push((waiter.id, found));
                    return Ok(());
                }
                // A plain read has left no hash to compare with.
                Some((found, None)) if needs_print(&key, found.filtered) => self.open(&key, None),
                found => self.open(&key, found.map(|(found, content_hash)| (found.index, content_hash))),
            },
        };
        let group = self.groups.get_mut(&key);
        let sleeps = group.is_some_and(|group| group.join(&key, waiter.id, waiter.min_index, &self.view.store));
        self.waiters.insert(waiter.id, (name, waiter.min_index, waiter.deadline));
        self.subscriptions += usize::from(is_subscription);
        self.deadlines.insert((waiter.deadline, waiter.id));
        if !sleeps {
            self.wake(name, answers);
        }
        Ok(())
    }

    /// The client went away.
    pub fn cancel(&mut self, id: WaitId) {
        self.remove(id);
    }

    /// Takes a newer view and what differs. Answers whose index rose are appended.
    pub fn published(&mut self, view: Arc<View>, touched: &Touched, answers: &mut Vec<(WaitId, Found)>) {
        self.view = view;
        // A list whose body is still cached could not be edited in place.
        self.recent.advance(&self.view);
        let woken: BTreeSet<u64> = if touched.all {
            let Evaluator { datacenter, hasher, thresholds, .. } = &*self.evaluator;
            self.evaluator = Arc::new(Evaluator::new(datacenter.clone(), hasher.clone(), *thresholds));
            self.outdate_running(|_| true);
            // A restored store may have a lower index, so that every waiter gets its content now.
            self.release(|subject| !matches!(subject, Subject::Events { .. } | Subject::Service { .. }), answers);
            BTreeSet::new()
        } else {
            touched.watches.iter().flat_map(|watch| self.watchers(watch)).collect()
        };
        // Any batch may change a subject that has no watches, such as the owner of an address.
        self.outdate_running(|group| group.watches.is_empty());
        for name in woken {
            self.outdate(name);
            self.wake(name, answers);
        }
    }

    /// Takes a newer view of the agent's own data.
    pub fn told(&mut self, local: Arc<LocalView>, answers: &mut Vec<(WaitId, Found)>) {
        let old = std::mem::replace(&mut self.local, local);
        let has_changed = |name: &u64| match self.keys.get(name) {
            Some((Subject::Service { id }, ..)) => {
                old.services.get(id.as_str()) != self.local.services.get(id.as_str())
            }
            _ => !Arc::ptr_eq(&old.events, &self.local.events),
        };
        let woken: Vec<u64> = self.by_own.iter().copied().filter(has_changed).collect();
        for name in woken {
            self.wake(name, answers);
        }
    }

    /// Answers every waiter whose deadline has come, with the current state.
    pub fn timer(&mut self, now: Instant, answers: &mut Vec<(WaitId, Found)>) {
        self.now = now;
        let due: Vec<WaitId> = self.deadlines.range(..=(now, WaitId::MAX)).map(|&(_, id)| id).collect();
        self.answer_all(due, answers);
        // This needs no deadline: an outdated server passes a view on ten times a second.
        if now >= self.next_release && self.view.is_outdated(now) {
            self.next_release = now + RELEASE_INTERVAL;
            self.release(|subject| matches!(subject, Subject::Catalog(_)), answers);
        }
        if now >= self.next_expiry {
            self.next_expiry = now + EXPIRY_INTERVAL;
            self.evaluator.expire(now, |key| self.groups.contains_key(key));
        }
        // A cancelled member may have been all that they waited for.
        self.pass_barriers(answers);
    }

    /// Answers all waiters for these subjects, whatever their index.
    fn release(&mut self, selects: fn(&Subject) -> bool, answers: &mut Vec<(WaitId, Found)>) {
        let groups = self.groups.iter().filter(|((subject, ..), _)| selects(subject));
        let mut ids: Vec<WaitId> = groups.flat_map(|(_, group)| group.members.iter().map(|(_, id)| *id)).collect();
        // In order of arrival: the order of the map differs between runs.
        ids.sort_unstable();
        self.answer_all(ids, answers);
    }

    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(deadline, _)| deadline)
    }

    #[cfg(test)]
    pub(crate) fn waiting(&self) -> usize {
        self.waiters.len()
    }

    /// Opens a group. `found`: the index and hash of the present answer, if it is known.
    fn open(&mut self, key: &Key, found: Option<(Index, Option<u64>)>) -> u64 {
        let name = self.next_name;
        self.next_name += 1;
        self.names.insert(key.clone(), name);
        self.keys.insert(name, key.clone());
        let watches = match &key.0 {
            Subject::Catalog(query) => query.watches(),
            // What a prepared query looks up is known only now; if that changes, so does the answer.
            Subject::View { scope, .. } => scope.watches(&self.view.store).unwrap_or_default(),
            Subject::Barrier => Vec::new(),
            Subject::Events { .. } | Subject::Service { .. } => {
                self.by_own.insert(name);
                Vec::new()
            }
        };
        for watch in &watches {
            self.by_watch.entry(watch.clone()).or_default().insert(name);
        }
        let changed = found.map(|(index, _)| index);
        let content_hash = found.and_then(|(_, content_hash)| content_hash);
        self.groups.insert(
            key.clone(),
            Group { watches, changed, evaluated: changed.unwrap_or_default(), content_hash, ..Group::default() },
        );
        name
    }

    /// The groups that a change may concern. A changed key concerns the waiters for it and for every prefix of it, a
    /// changed node those for it and for all nodes.
    fn watchers(&self, watch: &Watch) -> Vec<u64> {
        let mut found: Vec<u64> = self.by_watch.get(watch).into_iter().flatten().copied().collect();
        if let Watch::Node(_) = watch {
            found.extend(self.by_watch.get(&Watch::AnyNode).into_iter().flatten());
        }
        if let Watch::Key(key) = watch {
            let prefixes = (0..=key.len()).filter(|&end| key.is_char_boundary(end)).map(|end| &key[..end]);
            for prefix in prefixes {
                found.extend(self.by_watch.get(&Watch::Prefix(prefix.into())).into_iter().flatten());
            }
        }
        found
    }

    /// Evaluates a group once, and answers the members that have not seen the current answer.
    fn wake(&mut self, name: u64, answers: &mut Vec<(WaitId, Found)>) {
        if self.offload(name, None) {
            return;
        }
        let Some(key) = self.keys.get(&name).cloned() else { return };
        let Some(group) = self.groups.get_mut(&key) else { return };
        let mut passed = Vec::new();
        let Outcome { index, filtered, content_hash, encoded } =
            self.evaluator.evaluate(&key, &self.view, &self.local, true, |index, content_hash| {
                passed = group.update(&key, index, content_hash, &self.view.store);
                passed.extend(&group.expired);
                !passed.is_empty()
            });
        self.counters.evaluations += 1;
        self.counters.encodes += u64::from(encoded.is_some());
        let Some(encoded) = encoded.filter(|_| !passed.is_empty()) else { return };
        let found = Found { index, encoded, filtered, view: Arc::clone(&self.view) };
        self.remember(&key, &found, content_hash);
        self.answer(passed, &found, answers);
    }

    /// Caches an answer while its state is the present one: most clients wait again at once.
    fn remember(&mut self, key: &Key, found: &Found, content_hash: Option<u64>) {
        if recent::is_cacheable(&key.0) {
            self.recent.advance(&self.view);
            self.recent.put(key.clone(), found, content_hash);
        }
    }

    fn answer(&mut self, ids: Vec<WaitId>, found: &Found, answers: &mut Vec<(WaitId, Found)>) {
        for id in ids {
            if self.remove(id) {
                self.counters.answers += 1;
                answers.push((id, found.clone()));
            }
        }
    }

    /// Answers these waiters whatever their index, encoding once per group.
    fn answer_all(&mut self, ids: Vec<WaitId>, answers: &mut Vec<(WaitId, Found)>) {
        let mut names = BTreeSet::new();
        for id in ids {
            let Some(&(name, _, deadline)) = self.waiters.get(&id) else { continue };
            let Some(group) = self.keys.get(&name).and_then(|key| self.groups.get_mut(key)) else { continue };
            group.expired.insert(id);
            group.progress.admit(id);
            self.deadlines.remove(&(deadline, id));
            names.insert(name);
        }
        for name in names {
            self.wake(name, answers);
        }
    }

    /// Returns whether it was waiting.
    fn remove(&mut self, id: WaitId) -> bool {
        let Some((name, min_index, deadline)) = self.waiters.remove(&id) else { return false };
        self.deadlines.remove(&(deadline, id));
        let key = self.keys.get(&name);
        self.subscriptions -= usize::from(key.is_some_and(|(subject, ..)| subject.is_subscription()));
        if let Some(group) = key.and_then(|key| self.groups.get_mut(key)) {
            group.members.remove(&(min_index, id));
            group.expired.remove(&id);
            group.progress.forget(id);
        }
        self.close_if_unused(name);
        true
    }

    /// A group stays while its evaluation runs, so that there is never a second one.
    fn close_if_unused(&mut self, name: u64) {
        let group = self.keys.get(&name).and_then(|key| self.groups.get(key));
        if group.is_some_and(|group| group.members.is_empty() && !matches!(group.progress, Progress::Running { .. })) {
            self.close(name);
        }
    }

    fn close(&mut self, name: u64) {
        let Some(key) = self.keys.remove(&name) else { return };
        self.names.remove(&key);
        self.by_own.remove(&name);
        let Some(group) = self.groups.remove(&key) else { return };
        self.queues.cancel(&group.progress);
        for watch in &group.watches {
            if let Some(names) = self.by_watch.get_mut(watch) {
                names.remove(&name);
                if names.is_empty() {
                    self.by_watch.remove(watch);
                }
            }
        }
    }
}
