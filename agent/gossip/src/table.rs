//! The member table: each member's SWIM state and metadata, and how it was last reported to the host. Operations on one
//! member take logarithmic time.

use super::digest::MemberState;
use super::identity::Identity;
use super::lineage::CLUSTER_TAG;
use super::member::{Member, MemberStatus, is_server};
use super::output::MemberEvent;
use super::wire::{self, Digest, NodeMeta, Row};
use foca::State;
use imbl::OrdMap;
use lictor_base::time::Instant;
use lictor_catalog::model::folded;
use std::collections::{BTreeMap, BTreeSet};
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
    /// When the member went down.
    pub(super) since: Instant,
    /// The highest start counter with which the member is known to have left.
    pub(super) left: Option<u64>,
    /// Removed from the list, but remembered so that an outdated update does not bring it back.
    pub(super) pruned: bool,
    /// Declared dead by this agent without another member's confirmation.
    pub(super) unconfirmed: bool,
    /// The case-folded name under which it was last reported to the host.
    reported: Option<Arc<str>>,
    pub(super) conflicts_with: Option<Uuid>,
    /// The member's share of the table's digest.
    digest: Digest,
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
            digest: Digest::default(),
        }
    }

    /// The member's row in a push/pull, without the metadata.
    pub(super) fn to_row(&self, now: Instant) -> Row {
        let down_for = if self.is_live() { Duration::ZERO } else { now.since(self.since) };
        Row {
            identity: self.identity,
            incarnation: self.incarnation,
            state: self.state.into(),
            left: self.has_left(),
            pruned: self.pruned,
            down_ms: u64::try_from(down_for.as_millis()).unwrap_or(u64::MAX),
            meta: None,
        }
    }

    fn digest_state(&self) -> MemberState {
        match self.is_live() {
            true => MemberState::Live(self.state.into(), self.incarnation),
            false => MemberState::Down { left: self.has_left(), pruned: self.pruned },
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
    /// The member is alive, and was dead or unknown before.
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

/// A snapshot of the members, for a push/pull. Taking it copies nothing, since the maps share their structure.
pub(super) struct MemberList {
    entries: OrdMap<Uuid, Entry>,
    encoded_metas: OrdMap<Uuid, Arc<[u8]>>,
    now: Instant,
}

impl MemberList {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Appends the rows as postcard encodes them.
    pub(super) fn append_rows(&self, mut payload: Vec<u8>) -> Vec<u8> {
        for (id, entry) in &self.entries {
            payload = wire::write_after(payload, &entry.to_row(self.now));
            if let Some(meta) = self.encoded_metas.get(id) {
                // The row's last byte encodes `meta: None`. Replace it with `Some` and the metadata.
                payload.pop();
                payload.push(1);
                payload.extend_from_slice(meta);
            }
        }
        payload
    }
}

/// A member's case-folded name, and its ID.
type NameKey = (Arc<str>, Uuid);

#[derive(Debug, Default)]
pub(super) struct Table {
    pub(super) entries: OrdMap<Uuid, Entry>,
    pub(super) metas: BTreeMap<Uuid, NodeMeta>,
    /// The same metadata, encoded once for all lists.
    encoded_metas: OrdMap<Uuid, Arc<[u8]>>,
    /// Members whose metadata names another cluster, with the counter of that metadata.
    pub(super) foreign: BTreeMap<Uuid, u64>,
    /// The members as last reported to the host.
    reported: BTreeMap<NameKey, Member>,
    /// The servers among them.
    servers: BTreeSet<NameKey>,
    live_count: usize,
    /// The sum of the entries' digests.
    digest: Digest,
}

impl Table {
    pub(super) fn get(&self, id: Uuid) -> Option<&Entry> {
        self.entries.get(&id)
    }

    pub(super) fn meta(&self, id: Uuid) -> Option<&NodeMeta> {
        self.metas.get(&id)
    }

    /// Whether a member is live, and its metadata is missing or from an earlier start.
    pub(super) fn lacks_meta(&self, id: Uuid) -> bool {
        let is_missing = |entry: &Entry| self.meta(id).is_none_or(|meta| meta.counter < entry.identity.counter);
        self.get(id).is_some_and(|entry| entry.is_live() && is_missing(entry))
    }

    /// Whether the member belongs to another cluster.
    pub(super) fn is_excluded(&self, identity: &Identity) -> bool {
        self.foreign.get(&identity.id).is_some_and(|counter| *counter >= identity.counter)
    }

    /// The members of this cluster.
    pub(super) fn list(&self, now: Instant) -> MemberList {
        let mut entries = self.entries.clone();
        for id in self.foreign.keys() {
            if self.get(*id).is_some_and(|entry| self.is_excluded(&entry.identity)) {
                entries.remove(id);
            }
        }
        MemberList { entries, encoded_metas: self.encoded_metas.clone(), now }
    }

    /// The digest of this cluster's members, as of their last [`Self::refresh`].
    pub(super) const fn digest(&self) -> Digest {
        self.digest
    }

    pub(super) fn servers(&self) -> impl Iterator<Item = &Member> {
        self.servers.iter().filter_map(|key| self.reported.get(key))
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
        // Check before `get_mut`, which copies nodes that a `MemberList` still shares: most updates are outdated.
        if self.get(id).is_some_and(|entry| rank(update) <= rank(&entry.to_update())) {
            return None;
        }

        let was_live = match self.entries.get_mut(&id) {
            None => {
                self.entries.insert(id, Entry::new(update, now));
                false
            }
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
                self.encoded_metas.insert(meta.id, wire::write(meta).into());
                true
            }
        }
    }

    /// Brings the reported member up to date. Returns `None` if nothing changed. The inner event is absent if only a
    /// suspicion changed, or if a new member is already dead.
    pub(super) fn refresh(&mut self, id: Uuid) -> Option<Option<MemberEvent>> {
        let is_excluded = self.is_excluded(&self.get(id)?.identity);
        let entry = self.entries.get_mut(&id)?;
        let meta = self.metas.get(&id);

        let digest =
            if is_excluded { Digest::default() } else { Digest::of(entry.identity, meta, entry.digest_state()) };
        self.digest = self.digest.minus(entry.digest).plus(digest);
        entry.digest = digest;

        let listed = if entry.pruned { None } else { meta };
        let next = listed.map(|meta| Member {
            id,
            name: meta.name.clone(),
            address: entry.identity.address,
            status: entry.status(),
            tags: Arc::clone(&meta.tags),
        });
        let last = entry.reported.take().and_then(|name| {
            let key = (name, id);
            self.servers.remove(&key);
            self.reported.remove(&key)
        });

        if let Some(next) = &next {
            let name = next.name.folded();
            entry.reported = Some(Arc::clone(&name));
            if is_server(&next.tags) || next.tags.contains_key(CLUSTER_TAG) {
                self.servers.insert((Arc::clone(&name), id));
            }
            self.reported.insert((name, id), next.clone());
        }

        (last != next).then(|| event(last, next))
    }

    /// Removes a member, and returns it as last reported to the host.
    pub(super) fn remove(&mut self, id: Uuid) -> Option<Member> {
        self.metas.remove(&id);
        self.encoded_metas.remove(&id);
        self.foreign.remove(&id);
        let entry = self.entries.remove(&id)?;
        self.live_count -= usize::from(entry.is_live());
        self.digest = self.digest.minus(entry.digest);
        let key = (entry.reported?, id);
        self.servers.remove(&key);
        self.reported.remove(&key)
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
