//! The member table: each member's SWIM state and metadata, and how it was last reported to the host. Operations on one
//! member take logarithmic time.

use super::identity::Identity;
use super::member::{Member, MemberStatus};
use super::output::MemberEvent;
use super::wire::NodeMeta;
use foca::State;
use lictor_base::time::Instant;
use lictor_catalog::model::folded;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// A SWIM update: an identity with its incarnation and state.
pub(super) type MemberUpdate = foca::Member<Identity>;

#[derive(Clone, Debug)]
pub(super) struct Entry {
    /// The identity with the highest known counter.
    pub(super) identity: Identity,
    pub(super) incarnation: u16,
    pub(super) state: State,
    /// When it went down.
    pub(super) since: Instant,
    /// The highest counter that is known to have left.
    pub(super) left: Option<u64>,
    /// Removed from the list, but remembered so that an outdated update does not bring it back.
    pub(super) pruned: bool,
    /// Declared dead by this agent without another member's confirmation.
    pub(super) unconfirmed: bool,
    /// The case-folded name under which it was last reported to the host.
    reported: Option<Arc<str>>,
    pub(super) conflicts_with: Option<Uuid>,
}

impl Entry {
    fn new(update: &MemberUpdate, now: Instant) -> Self {
        Self {
            identity: *update.id(),
            incarnation: update.incarnation(),
            state: update.state(),
            since: now,
            left: None,
            pruned: false,
            unconfirmed: false,
            reported: None,
            conflicts_with: None,
        }
    }

    pub(super) fn to_update(&self) -> MemberUpdate {
        MemberUpdate::new(self.identity, self.incarnation, self.state)
    }

    pub(super) fn is_live(&self) -> bool {
        self.state != State::Down
    }

    /// Whether the current identity, or a later one, has left.
    pub(super) fn has_left(&self) -> bool {
        self.left.is_some_and(|counter| counter >= self.identity.counter)
    }

    fn status(&self) -> MemberStatus {
        match self.state {
            State::Alive => MemberStatus::Alive,
            State::Suspect => MemberStatus::Suspect,
            State::Down if self.has_left() => MemberStatus::Left,
            State::Down => MemberStatus::Dead,
        }
    }
}

/// The effect of an update on a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transition {
    /// It is alive, and was dead or unknown before.
    CameUp,
    WentDown,
    Changed,
}

/// The precedence of updates about one member (SWIM, section 4.2): the higher counter wins, then down, then the higher
/// incarnation, then suspect over alive. foca uses the same order.
fn rank(update: &MemberUpdate) -> (u64, std::net::SocketAddr, bool, u16, bool) {
    let identity = update.id();
    let state = update.state();
    let incarnation = if state == State::Down { 0 } else { update.incarnation() };
    (identity.counter, identity.address, state == State::Down, incarnation, state == State::Suspect)
}

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) entries: BTreeMap<Uuid, Entry>,
    pub(super) metas: BTreeMap<Uuid, NodeMeta>,
    /// Members whose metadata names another cluster, with the counter of that metadata.
    pub(super) foreign: BTreeMap<Uuid, u64>,
    /// The members as last reported to the host, by case-folded name.
    reported: BTreeMap<(Arc<str>, Uuid), Member>,
    live_count: usize,
}

impl Table {
    pub(super) fn get(&self, id: Uuid) -> Option<&Entry> {
        self.entries.get(&id)
    }

    /// Number of live members, without this agent.
    pub(super) const fn live_count(&self) -> usize {
        self.live_count
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.reported.values()
    }

    pub(super) fn live(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values().filter(|entry| entry.is_live())
    }

    /// Applies an update. Returns `None` if it is outdated.
    pub(super) fn apply_update(&mut self, now: Instant, update: &MemberUpdate) -> Option<Transition> {
        let is_live = update.state() != State::Down;
        let id = update.id().id;
        let was_live = match self.entries.get_mut(&id) {
            None => {
                self.entries.insert(id, Entry::new(update, now));
                false
            }
            Some(entry) if rank(update) <= rank(&entry.to_update()) => return None,
            Some(entry) => {
                let was_live = entry.is_live();
                entry.identity = *update.id();
                entry.incarnation = update.incarnation();
                entry.state = update.state();
                entry.unconfirmed = false;
                if was_live && !is_live {
                    entry.since = now;
                }
                was_live
            }
        };
        Some(match (was_live, is_live) {
            (false, true) => {
                self.live_count += 1;
                Transition::CameUp
            }
            (true, false) => {
                self.live_count -= 1;
                Transition::WentDown
            }
            _ => Transition::Changed,
        })
    }

    /// This member as last reported to the host.
    pub(super) fn reported(&self, id: Uuid) -> Option<&Member> {
        let name = self.entries.get(&id)?.reported.as_ref()?;
        self.reported.get(&(Arc::clone(name), id))
    }

    /// The members reported under this name, ignoring case as the catalog does.
    pub(super) fn named(&self, name: &str) -> impl Iterator<Item = &Entry> + use<'_> {
        let name: Arc<str> = Arc::from(&*folded(name));
        let from = (Arc::clone(&name), Uuid::nil());
        let reported = self.reported.range(from..).take_while(move |((of, _), _)| *of == name);
        reported.filter_map(|((_, id), _)| self.entries.get(id))
    }

    /// Stores the metadata if it is newer and there is room. Returns whether it was stored.
    pub(super) fn insert_meta(&mut self, meta: &NodeMeta, metas_max: usize) -> bool {
        match self.metas.get(&meta.id) {
            Some(known) if known.revision() >= meta.revision() => false,
            None if self.metas.len() >= metas_max => false,
            _ => {
                self.metas.insert(meta.id, meta.clone());
                true
            }
        }
    }

    /// Brings the reported member up to date. Returns `None` if nothing changed. The inner event is absent if only a
    /// suspicion changed, or if a new member is already dead.
    pub(super) fn refresh(&mut self, id: Uuid) -> Option<Option<MemberEvent>> {
        let entry = self.entries.get_mut(&id)?;
        let next = self.metas.get(&id).filter(|_| !entry.pruned).map(|meta| Member {
            id,
            name: meta.name.clone(),
            address: entry.identity.address,
            status: entry.status(),
            tags: Arc::clone(&meta.tags),
        });
        let before = entry.reported.take().map(|name| (name, id));
        let last = before.as_ref().and_then(|at| self.reported.remove(at));
        if let Some(next) = &next {
            let name = next.name.folded();
            entry.reported = Some(Arc::clone(&name));
            self.reported.insert((name, id), next.clone());
        }
        (last != next).then(|| event(last, next))
    }

    /// Removes a member, and returns it as last reported to the host.
    pub(super) fn remove(&mut self, id: Uuid) -> Option<Member> {
        self.metas.remove(&id);
        self.foreign.remove(&id);
        let entry = self.entries.remove(&id)?;
        self.live_count -= usize::from(entry.is_live());
        self.reported.remove(&(entry.reported?, id))
    }

    /// The members that have been down longest. Servers come last: a forgotten one loses its vote.
    pub(super) fn longest_down(&self, count: usize) -> Vec<Uuid> {
        let mut down: Vec<_> = self.entries.values().filter(|entry| !entry.is_live()).collect();
        down.sort_by_cached_key(|entry| {
            (self.metas.get(&entry.identity.id).is_some_and(NodeMeta::has_log), entry.since)
        });
        down.iter().take(count).map(|entry| entry.identity.id).collect()
    }

    /// The members that have been down for long enough to be reaped, and those of which only metadata is known.
    pub(super) fn expired(&self, now: Instant, dead: Duration, left: Duration) -> Vec<Uuid> {
        let is_expired =
            |entry: &&Entry| !entry.is_live() && now.since(entry.since) >= if entry.has_left() { left } else { dead };
        let orphans = self.metas.keys().copied().filter(|id| !self.entries.contains_key(id));
        self.entries.values().filter(is_expired).map(|entry| entry.identity.id).chain(orphans).collect()
    }
}

fn event(last: Option<Member>, next: Option<Member>) -> Option<MemberEvent> {
    let live = |member: &Member| matches!(member.status, MemberStatus::Alive | MemberStatus::Suspect);
    match (last, next) {
        (None, None) => None,
        // It was pruned.
        (Some(last), None) => Some(MemberEvent::Reaped(Member { status: MemberStatus::Left, ..last })),
        (None, Some(next)) => live(&next).then_some(MemberEvent::Joined(next)),
        (Some(last), Some(next)) if live(&next) => {
            let same = (&last.name, last.address, &last.tags) == (&next.name, next.address, &next.tags);
            match (live(&last), same) {
                (false, _) => Some(MemberEvent::Joined(next)),
                (true, false) => Some(MemberEvent::Updated(next)),
                (true, true) => None,
            }
        }
        (Some(last), Some(next)) if last.status == next.status => Some(MemberEvent::Updated(next)),
        (Some(_), Some(next)) if next.status == MemberStatus::Left => Some(MemberEvent::Left(next)),
        (Some(_), Some(next)) => Some(MemberEvent::Failed(next)),
    }
}
