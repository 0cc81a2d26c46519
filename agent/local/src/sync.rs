//! Anti-entropy: makes the catalog's rows of this node match the agent's state. Sans-IO.
//!
//! It keeps a copy of what it believes the catalog to have. A full sync replaces the copy by a fresh read. Every local
//! change and every full sync marks the services that may differ, and only differences are pushed. An agent without
//! changes therefore reads from time to time and writes nothing.
//!
//! All changes of one service go into one push at a time, so that two pushes of the same row never overtake each other.
//! At most [`IN_FLIGHT_MAX`] pushes are under way. Services wait until the catalog has the node, which their tokens
//! may not create.
//!
//! Every failure leads to a full sync after a backoff. Pushes do not wait for that: overloaded servers serve its read
//! last, and changes of health first. So a push without a result is also repeated by itself.
//!
//! Callers see every state that the catalog passes through, so these rules hold too:
//!
//! 1. **A request states the tags that apply now**, unless it repeats the last definition in everything but its token. Tags
//!    that were adopted from the catalog survive reloads and restarts. Once the catalog lacks the instance, it keeps only
//!    those that definition and catalog shared, until the next request (`service_state.rs`).
//! 2. **Within one service, a withdrawal never overtakes an earlier addition** (`order.rs`). An *addition* is a new instance,
//!    or a change that leaves one available. A *withdrawal* leaves a listed instance critical, or takes its name or a
//!    tag from it. An addition that is denied, refused or not on disk yet delays nothing, and one service delays no other.
//! 3. **A write with an unknown outcome stays in doubt** until a later write of its rows is acknowledged (`remote.rs`). A read
//!    proves nothing, since the write may still be queued.
//! 4. **A withdrawal depends on as little as possible.** It needs no disk (`state.rs`), and applies to this agent's DNS before
//!    the catalog has it. If an instance's token is denied, the agent's token reports its health, or as a last resort
//!    removes it (`diff.rs`). Its registration is then repeated until the servers accept the token again.

mod compare;
mod coordinate;
mod diff;
mod fetch;
mod node;
mod order;
mod push;
mod remote;
mod retry;
mod twin;

use super::credential::Credential;
use super::state::{Key, Local};
use lictor_base::backoff::stretch;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::command::Command;
use lictor_catalog::model::ConditionKind;
use lictor_catalog::{Coordinate, Refusal, Status, Store};
use order::WriteOrder;
use remote::RemoteState;
pub(super) use remote::same_service;
use retry::{FailedPushes, FailureLog, Retries};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub(super) const IN_FLIGHT_MAX: usize = 32;
/// Maximum backoff after a request that no leader answered; longer in large clusters.
const FAILED_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Minimum delay of the full sync after a server has appeared. As much again is added as jitter, and more in
/// large clusters.
const NEW_SERVER_DELAY: Duration = Duration::from_secs(3);
/// How long to wait for an answer before it is considered lost.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// The instances that failed or were removed locally, but that the catalog may still serve. The empty key is the node.
pub type WithdrawnServices = Arc<BTreeSet<Key>>;

/// Identifies a fetch or a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SyncTicket(pub u64);

/// An output of anti-entropy: a request to the servers, whose result returns with its ticket, or a metric or log line.
#[derive(Clone, Debug, PartialEq)]
pub enum SyncEffect {
    /// Read all rows of this node from the leader and pass them to [`AntiEntropy::fetched`].
    Fetch {
        ticket: SyncTicket,
        /// The fingerprint of the last read, unless the agent has written since.
        known: Option<u64>,
    },
    /// Write this, and pass the answer to [`AntiEntropy::pushed`].
    Push {
        ticket: SyncTicket,
        command: Command,
        credential: Credential,
    },
    /// For the metrics: how long a local change took to reach the catalog.
    Told(Duration),
    /// A message to log.
    Info(String),
    Warn(String),
}

/// Why a fetch or a push failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SyncError {
    /// The token is unknown or lacks a permission.
    #[error("{0}")]
    Denied(String),
    /// The catalog has refused the write, because its state differs from the agent's copy.
    #[error("the catalog refused it: {0:?}")]
    Refused(Refusal),
    #[error("{0}; trying again soon")]
    Failed(String),
}

/// How often anti-entropy writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SyncOptions {
    /// `check_update_interval`: how long a changed output may wait if the status is the same; zero: not at all.
    pub check_update_interval: Duration,
    /// Minimum interval between two writes of the coordinate; longer in large clusters.
    pub coordinate_interval: Duration,
}

impl Default for SyncOptions {
    fn default() -> Self {
        Self { check_update_interval: Duration::from_secs(300), coordinate_interval: Duration::from_secs(15) }
    }
}

/// The subject of a push; there are never two pushes of one subject at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Unit {
    Node,
    /// A service and its checks; the empty key stands for the node's own checks.
    Service(Key),
    /// The node's network coordinate.
    Coordinate,
}

/// The result of reading this node's rows.
#[derive(Debug)]
pub enum FetchResult {
    /// The node's rows have not changed since the last read.
    Unchanged,
    Rows(Box<Store>),
}

#[derive(Debug)]
struct Push {
    unit: Unit,
    command: Command,
    credential: Credential,
    since: Instant,
    /// Whether the push predates [`AntiEntropy::resync`], so its result may refer to an earlier token or catalog.
    outdated: bool,
}

/// Why the catalog last refused a write of the node or of one service.
#[derive(Debug)]
struct LastRefusal {
    kind: ConditionKind,
    subject: String,
    message: String,
    /// Whether the refusal has happened again since the catalog was last read.
    has_recurred: bool,
}

/// The state of anti-entropy.
#[derive(Debug)]
pub struct AntiEntropy {
    options: SyncOptions,
    members: usize,
    /// What the catalog is believed to have; `None` until it was first read.
    remote: Option<RemoteState>,
    /// The fingerprint of the last read, as long as nothing was written since.
    fingerprint: Option<u64>,
    /// The subjects (node, coordinate or services) that may differ from the catalog.
    dirty: BTreeSet<Unit>,
    order: WriteOrder,
    withdrawn: WithdrawnServices,
    /// The services with local changes that the catalog lacks, and the time of each one's first such change.
    unsynced_since: BTreeMap<Key, Instant>,
    /// The pushes under way.
    pushes: BTreeMap<SyncTicket, Push>,
    /// Pushes of [`AntiEntropy::submit`] that wait for an earlier push of their unit.
    queued: BTreeMap<SyncTicket, Push>,
    /// The fetch under way, and when it was sent.
    fetch: Option<(SyncTicket, Instant)>,
    /// Writes that were applied while the fetch was under way, which may have missed them.
    applied_during_fetch: Vec<Command>,
    next_full_sync: Option<Instant>,
    /// Until when an agent that cannot read its rows trusts its own writes: see [`AntiEntropy::is_node_hidden`].
    trust_writes_until: Instant,
    leader_known: bool,
    /// Whether this process has ever known which of its services the catalog has.
    has_seen_node: bool,
    /// Whether the agent is leaving, so that the only remaining write is the removal of the node.
    is_removing_node: bool,
    /// Outputs whose push is delayed.
    delayed_outputs: DelayedOutputs,
    /// Tokens that are not tried again for a unit until it changes or the catalog is read again.
    denied: BTreeMap<Unit, Vec<Credential>>,
    refusals: BTreeMap<Unit, LastRefusal>,
    overwrite: Option<twin::Overwrite>,
    retries: Retries,
    failed_pushes: FailedPushes,
    /// Whether `remote` is known to be missing or wrong, so that writes may have to wait for the next read.
    needs_read: bool,
    failures: FailureLog,
    /// The node's `coordinate`, and when it is next compared with the catalog's (`next_coordinate_sync`).
    coordinate: Option<Coordinate>,
    next_coordinate_sync: Option<Instant>,
    last_ticket: u64,
}

/// Checks whose output differs from the catalog's, by the keys of service and check, and when it is pushed.
#[derive(Debug, Default)]
struct DelayedOutputs {
    until: BTreeMap<(Key, Key), Instant>,
    order: BTreeSet<(Instant, (Key, Key))>,
}

impl DelayedOutputs {
    fn remove(&mut self, key: &(Key, Key)) {
        if let Some(until) = self.until.remove(key) {
            self.order.remove(&(until, key.clone()));
        }
    }

    fn insert(&mut self, key: (Key, Key), until: Instant) {
        self.order.insert((until, key.clone()));
        self.until.insert(key, until);
    }
}

impl AntiEntropy {
    pub fn new(options: SyncOptions) -> Self {
        Self {
            options,
            members: 1,
            remote: None,
            fingerprint: None,
            dirty: BTreeSet::new(),
            order: WriteOrder::default(),
            withdrawn: WithdrawnServices::default(),
            unsynced_since: BTreeMap::new(),
            pushes: BTreeMap::new(),
            queued: BTreeMap::new(),
            fetch: None,
            applied_during_fetch: Vec::new(),
            next_full_sync: None,
            trust_writes_until: Instant(0),
            leader_known: false,
            has_seen_node: false,
            is_removing_node: false,
            delayed_outputs: DelayedOutputs::default(),
            denied: BTreeMap::new(),
            refusals: BTreeMap::new(),
            overwrite: None,
            retries: Retries::default(),
            failed_pushes: FailedPushes::default(),
            needs_read: true,
            failures: FailureLog::default(),
            coordinate: None,
            next_coordinate_sync: None,
            last_ticket: 0,
        }
    }

    /// Sets the number of live members. The more there are, the less often each one runs a full sync.
    pub const fn set_members(&mut self, members: usize) {
        self.members = members;
    }

    pub const fn configure(&mut self, options: SyncOptions) {
        self.options = options;
    }

    /// The node's own registration has changed.
    pub fn node_changed(&mut self) {
        self.dirty.insert(Unit::Node);
    }

    /// Begins a full sync at once: a token has changed, or the catalog may have lost rows of this node.
    pub fn resync(&mut self, now: Instant) {
        self.fingerprint = None;
        self.fetch = None;
        self.trust_writes_until = now;
        self.needs_read = true;
        self.retries = Retries::default();
        for push in self.pushes.values_mut() {
            push.outdated = true;
        }
        self.schedule_full_sync(now);
    }

    fn schedule_full_sync(&mut self, latest: Instant) {
        self.next_full_sync = Some(self.next_full_sync.map_or(latest, |at| at.min(latest)));
    }

    /// There is a leader, perhaps a new one: an agent that has never synced does so at once.
    pub fn leader_known(&mut self, now: Instant, local: &mut Local, rng: &mut Rng, effects: &mut Vec<SyncEffect>) {
        self.leader_known = true;
        if self.remote.is_none() && self.fetch.is_none() {
            self.next_full_sync = Some(now);
        }
        self.advance(now, local, rng, effects);
    }

    /// Schedules a full sync after a server has appeared, since failed requests may succeed now.
    pub fn server_appeared(&mut self, now: Instant, rng: &mut Rng) {
        self.schedule_full_sync(now + NEW_SERVER_DELAY + rng.span(NEW_SERVER_DELAY * stretch(self.members)));
    }

    /// Records when a change of this service was requested, for the metric of how long it takes to sync.
    pub fn changed_since(&mut self, service: &Key, since: Instant) {
        self.unsynced_since.entry(Arc::clone(service)).or_insert(since);
    }

    /// Pushes the local changes. Call it when [`Local::view`] has changed.
    pub fn local_changed(&mut self, now: Instant, local: &mut Local, rng: &mut Rng, effects: &mut Vec<SyncEffect>) {
        self.advance(now, local, rng, effects);
    }

    /// Handles what is due.
    pub fn timer(&mut self, now: Instant, local: &mut Local, rng: &mut Rng, effects: &mut Vec<SyncEffect>) {
        let is_overdue = |since: Instant| now.since(since) >= RESPONSE_TIMEOUT;
        if self.fetch.is_some_and(|(_, since)| is_overdue(since)) {
            self.fetch = None;
            self.retry_unanswered(now, rng);
        }

        let lost: Vec<_> = self.pushes.extract_if(.., |_, push| is_overdue(push.since)).collect();
        for (_, push) in lost {
            self.push_unanswered(now, push.unit, push.command, local, rng);
        }
        self.dirty.extend(self.failed_pushes.take_due(now, self.members, rng));

        while self.delayed_outputs.order.first().is_some_and(|(until, _)| *until <= now) {
            let (_, (service, check)) =
                self.delayed_outputs.order.pop_first().expect("its first entry was looked at just above");
            if !local.checks.contains_key(&check) {
                self.delayed_outputs.remove(&(Arc::clone(&service), check));
            }
            // Keep the expired entry in `until` while the check exists: it marks the output as due.
            self.dirty.insert(Unit::Service(service));
        }

        if self.next_coordinate_sync.is_some_and(|at| at <= now) {
            self.next_coordinate_sync = Some(now + self.coordinate_interval(local.unix_ms(now), rng));
            self.dirty.insert(Unit::Coordinate);
        }

        self.advance(now, local, rng, effects);
    }

    /// When [`AntiEntropy::timer`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        let full = if self.leader_known && self.fetch.is_none() { self.next_full_sync } else { None };
        let fetch = self.fetch.map(|(_, since)| since + RESPONSE_TIMEOUT);
        let push = self.pushes.values().map(|push| push.since + RESPONSE_TIMEOUT).min();
        let output = self.delayed_outputs.order.first().map(|(until, _)| *until);
        [full, fetch, push, output, self.failed_pushes.deadline(), self.next_coordinate_sync]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether a service and its checks (the empty key: the node's own checks) have yet to reach the catalog.
    /// A push that was refused is ignored until it is repeated, and so is an addition that has failed.
    pub fn is_pending(&self, service: &Key) -> bool {
        let unit = Unit::Service(Arc::clone(service));
        self.dirty.contains(&unit)
            || self.order.has_withdrawal(service)
            || self.pushes.values().any(|push| push.unit == unit)
    }

    pub const fn withdrawn(&self) -> &WithdrawnServices {
        &self.withdrawn
    }

    /// Schedules a full sync after a backoff.
    fn retry(&mut self, now: Instant, backoff_max: Duration, rng: &mut Rng) {
        if let Some(delay) = self.retries.fail(backoff_max, self.members, rng) {
            self.schedule_full_sync(now + delay);
        }
    }

    /// Schedules a full sync after a request that no leader answered. All agents may have that problem, so in a large
    /// cluster those that can do without the read wait longer.
    fn retry_unanswered(&mut self, now: Instant, rng: &mut Rng) {
        let factor = if self.needs_read { 1 } else { stretch(self.members) };
        self.retry(now, FAILED_BACKOFF_MAX * factor, rng);
    }

    fn next_ticket(&mut self) -> SyncTicket {
        self.last_ticket += 1;
        SyncTicket(self.last_ticket)
    }

    /// Marks instances as possibly differing from the catalog, and records which are additions (new or not critical).
    fn mark_dirty(&mut self, keys: BTreeSet<Key>, local: &Local) {
        let mut others = Vec::new();
        for key in &keys {
            let is_new = self.remote.as_ref().is_some_and(|remote| !remote.services.contains_key(key));
            match local.services.get(key) {
                Some(entry)
                    if !local.denied().contains(key) && (is_new || local.status_of(key) != Status::Critical) =>
                {
                    self.order.add(entry.row.name.folded(), key, self.last_ticket);
                }
                _ => others.push(key),
            }
        }
        // Cancel after adding: among simultaneous changes, as in a reload, withdrawals must wait for the additions.
        for key in others {
            self.order.cancel_addition(key);
        }
        self.dirty.extend(keys.into_iter().map(Unit::Service));
    }

    /// Hides a failed or removed instance from this agent's DNS until the catalog catches up. New instances are exempt.
    fn note_withdrawal(&mut self, key: &Key, local: &Local) {
        let is_listed = self.remote.as_ref().is_some_and(|remote| remote.services.contains_key(key));
        let is_new = local.services.contains_key(key) && !is_listed;
        if !is_new && local.is_withdrawn(key) && !self.withdrawn.contains(key) {
            Arc::make_mut(&mut self.withdrawn).insert(Arc::clone(key));
        }
    }

    /// Collects local changes, begins a full sync if one is due, and pushes differences.
    fn advance(&mut self, now: Instant, local: &mut Local, rng: &mut Rng, effects: &mut Vec<SyncEffect>) {
        let touched = local.take_touched();
        for key in &touched {
            let writes_tags = self.remote.as_ref().is_some_and(|remote| compare::would_write_tags(key, local, remote));
            if writes_tags && !self.needs_read && !local.denied().contains(key) {
                self.resync(now);
            }
            self.unsynced_since.entry(Arc::clone(key)).or_insert(now);
            self.denied.remove(&Unit::Service(Arc::clone(key)));
            self.note_withdrawal(key, local);
        }
        self.mark_dirty(touched, local);

        if self.leader_known && self.fetch.is_none() && self.next_full_sync.is_some_and(|at| at <= now) {
            let ticket = self.next_ticket();
            self.fetch = Some((ticket, now));
            self.next_full_sync = None;
            self.applied_during_fetch.clear();
            self.retries.begin_attempt();
            effects.push(SyncEffect::Fetch { ticket, known: self.fingerprint });
        }
        self.send_queued(now, local, effects);

        // Taken out for the loop, which needs `self` mutably.
        let Some(remote) = self.remote.take() else { return };
        let mut busy: BTreeSet<Unit> = self.pushes.values().map(|push| push.unit.clone()).collect();
        while self.pushes.len() < IN_FLIGHT_MAX {
            // Services wait for the node, which their own tokens may not create.
            if !remote.has_node(local.node()) && self.pushes.values().any(|push| push.unit == Unit::Node) {
                break;
            }

            let Some(unit) = self.dirty.iter().find(|unit| !busy.contains(unit)).cloned() else {
                let ready = self.order.take_ready();
                if ready.is_empty() {
                    break;
                }
                self.dirty.extend(ready.into_iter().map(Unit::Service));
                continue;
            };

            self.dirty.remove(&unit);
            let Some((command, credential)) = self.next_write(now, &unit, local, &remote, rng) else {
                if let Unit::Service(key) = &unit
                    && !self.order.has_withdrawal(key)
                {
                    self.unsynced_since.remove(key);
                }
                continue;
            };

            let ticket = self.next_ticket();
            effects.push(SyncEffect::Push { ticket, command: command.clone(), credential: credential.clone() });
            busy.insert(unit.clone());
            self.pushes.insert(ticket, Push { unit, command, credential, since: now, outdated: false });
        }
        self.remote = Some(remote);

        // Requeue the withdrawals whose additions are done now, instead of when nothing else is left to push.
        self.dirty.extend(self.order.take_ready().into_iter().map(Unit::Service));
        self.send_queued(now, local, effects);

        if self.fetch.is_none() && self.pushes.is_empty() {
            self.retries.end_attempt();
            self.failures.prune();
            self.refusals.retain(|_, refusal| refusal.has_recurred);
        }
    }
}

impl Unit {
    fn key(&self) -> Option<Key> {
        match self {
            Self::Node | Self::Coordinate => None,
            Self::Service(key) => Some(Arc::clone(key)),
        }
    }

    fn describe(&self, local: &Local) -> String {
        match self {
            Self::Node => "the node".to_owned(),
            Self::Service(key) if key.is_empty() => "the node's checks".to_owned(),
            Self::Service(key) => local.describe_service(key),
            Self::Coordinate => "the node's coordinate".to_owned(),
        }
    }
}
