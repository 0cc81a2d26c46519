//! User events: an event that is fired at one agent reaches every other agent once. Owns the format of events, their
//! Lamport clock (Lamport 1978), and the window in which repeated events are recognised. Each agent decides in
//! `lictor_local::ReceivedEvents` whether an event is meant for it.
//!
//! An event is broadcast in packets, and sent in every push/pull while it is in the window. So it also reaches agents
//! that lost every packet or were partitioned, as in Serf. An agent that has just joined adopts the clock and ignores
//! earlier events.

use super::core::Gossip;
use super::output::Output;
use super::queue::Key;
use super::wire::{self, Item};
use lictor_base::time::Instant;
use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Number of ticks of the Lamport clock, and maximum number of events, that are remembered: Serf's `EventBuffer`.
const WINDOW: u64 = 512;
/// Maximum size of an encoded event in bytes: Serf's `UserEventSizeLimit`. It must fit into a packet beside foca's
/// part.
pub const EVENT_MAX: usize = 512;
/// Maximum number of events that one agent fires per second. Every member sends each of them a dozen times.
const RATE: usize = 64;
/// Maximum size of a compiled filter in bytes.
const PATTERN_MAX: usize = 1 << 16;
/// The format version of an event's payload and filters. This release does not understand later ones.
pub const VERSION: u64 = 1;

/// An event before it is fired: a name, up to some 400 bytes, and regular expressions that select the nodes it is meant
/// for (an empty one matches all).
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EventRequest {
    pub name: String,
    pub payload: Vec<u8>,
    /// Matches the node's name.
    pub node_filter: String,
    /// Matches the name of one of the node's services.
    pub service_filter: String,
    /// Matches one of that service's tags.
    pub tag_filter: String,
}

/// An event that was fired.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UserEvent {
    pub id: Uuid,
    /// Time by the Lamport clock of events. Later events may have equal times.
    pub time: u64,
    pub version: u64,
    pub announcement: EventRequest,
}

/// Why an event was not fired.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FireError {
    #[error("User event missing name")]
    NoName,
    #[error("Cannot provide tag filter without service filter")]
    TagWithoutService,
    #[error("Invalid {filter} filter: {cause}")]
    Filter { filter: &'static str, cause: String },
    #[error(
        "user event of {size} bytes exceeds configured limit of {EVENT_MAX} bytes: shorten its payload or its filters"
    )]
    TooLarge { size: usize },
    #[error("{RATE} events were fired by this agent within the last second: try again later")]
    TooMany,
    #[error("this agent is leaving")]
    Leaving,
}

/// Compiles a filter; `None` when it is empty and matches everything.
pub fn filter(name: &'static str, pattern: &str) -> Result<Option<Regex>, FireError> {
    if pattern.is_empty() {
        return Ok(None);
    }
    let compiled = RegexBuilder::new(pattern).size_limit(PATTERN_MAX).build();
    compiled.map(Some).map_err(|cause| FireError::Filter { filter: name, cause: cause.to_string() })
}

impl EventRequest {
    fn check(&self) -> Result<(), FireError> {
        if self.name.is_empty() {
            return Err(FireError::NoName);
        }
        if !self.tag_filter.is_empty() && self.service_filter.is_empty() {
            return Err(FireError::TagWithoutService);
        }
        filter("node", &self.node_filter)?;
        filter("service", &self.service_filter)?;
        filter("tag", &self.tag_filter)?;
        Ok(())
    }
}

impl UserEvent {
    /// Consul's index of a list that ends with this event: the XOR of the two halves of its ID.
    pub fn index(&self) -> u64 {
        let (upper, lower) = self.id.as_u64_pair();
        upper ^ lower
    }
}

/// What a member knows of events.
#[derive(Debug, Default)]
pub(super) struct Events {
    /// The Lamport time of the next event that is fired here.
    clock: u64,
    /// Events before this Lamport time are ignored: they predate this agent's join, or have left the window.
    since: u64,
    known: BTreeMap<(u64, Uuid), Arc<UserEvent>>,
    /// When the latest events were fired here.
    fired: VecDeque<Instant>,
}

impl Events {
    /// Remembers the event. `None` when it is not new.
    fn learn(&mut self, event: UserEvent) -> Option<Arc<UserEvent>> {
        let at = (event.time, event.id);
        if event.time < self.since || self.known.contains_key(&at) {
            return None;
        }
        self.advance_clock(event.time.saturating_add(1));
        if event.time < self.since {
            return None;
        }
        let event = Arc::new(event);
        self.known.insert(at, Arc::clone(&event));
        // The earliest events are dropped. If one of them came again it would be taken for new, so its whole tick is
        // refused from now on.
        while self.known.len() as u64 > WINDOW {
            if let Some(((time, _), _)) = self.known.pop_first() {
                self.since = self.since.max(time.saturating_add(1));
            }
        }
        Some(event)
    }

    /// Advances the Lamport clock to at least `clock`, and forgets the events that leave the window.
    fn advance_clock(&mut self, clock: u64) {
        self.clock = self.clock.max(clock);
        self.since = self.since.max(self.clock.saturating_sub(WINDOW));
        while self.known.first_key_value().is_some_and(|((time, _), _)| *time < self.since) {
            self.known.pop_first();
        }
    }

    /// Limits the events that are fired to [`RATE`] per second.
    fn may_fire(&mut self, now: Instant) -> bool {
        if self.fired.len() >= RATE {
            if self.fired.front().is_some_and(|first| now.since(*first) < Duration::from_secs(1)) {
                return false;
            }
            self.fired.pop_front();
        }
        self.fired.push_back(now);
        true
    }

    /// The clock and the window, for a push/pull.
    pub(super) fn state(&self) -> (u64, Vec<UserEvent>) {
        (self.clock, self.known.values().map(|event| UserEvent::clone(event)).collect())
    }

    pub(super) const fn clock(&self) -> u64 {
        self.clock
    }
}

impl Gossip {
    /// Fires an event. It reaches this agent too, as [`Output::Heard`].
    ///
    /// # Errors
    /// [`FireError`]; no agent receives the event.
    pub fn fire(&mut self, now: Instant, announcement: EventRequest) -> Result<Arc<UserEvent>, FireError> {
        if !self.is_present() {
            return Err(FireError::Leaving);
        }
        announcement.check()?;
        let event = UserEvent { id: self.rng.uuid(), time: self.events.clock, version: VERSION, announcement };
        let size = wire::write(&Item::Event(event.clone())).len();
        if size > EVENT_MAX {
            return Err(FireError::TooLarge { size });
        }
        if !self.events.may_fire(now) {
            return Err(FireError::TooMany);
        }
        self.handle_event(event.clone());
        self.flush(now);
        Ok(Arc::new(event))
    }

    /// An event was fired or received. If it is new, it is reported to the host and rebroadcast.
    pub(super) fn handle_event(&mut self, event: UserEvent) {
        let item = wire::write(&Item::Event(event.clone()));
        if item.len() > EVENT_MAX {
            self.counts.packets_malformed += 1;
            return;
        }
        let id = event.id;
        if let Some(event) = self.events.learn(event) {
            // Sent as often as a leave: a lost event would only come with the next push/pull, half a minute later.
            let transmits = self.retransmit_limit() * 2;
            self.broadcasts.push(Key::Event(id), transmits, || item);
            self.urgent = true;
            self.out.push(Output::Heard(event));
        }
    }

    /// Merges the events of a push/pull. An agent that has never known another member ignores the earlier ones.
    pub(super) fn merge_events(&mut self, clock: u64, events: Vec<UserEvent>) {
        if self.table.entries.is_empty() {
            self.events.advance_clock(clock);
            self.events.since = self.events.since.max(clock);
        }
        for event in events {
            self.handle_event(event);
        }
        self.events.advance_clock(clock);
    }
}
