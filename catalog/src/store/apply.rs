//! One command against the store: total, deterministic, and exact about what it touched.

use super::key::Key;
use super::kv::Tombstone;
use super::locks::{Lock, LockError};
use super::{Applied, Outcome, PoolKey, Refusal, Store, Touched, Watch};
use crate::command::{Command, Deregister, Entry, KvCommand};
use crate::model::{Authority, Autopilot, Check, Index, KvEntry, KvRow, Session, Signing, Turn, folded};
use crate::shared_node::SharedNodeRefusal;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use uuid::Uuid;

/// Sequential keys have ten digits, so that their order is the order of their numbers.
const NUMBERS: u64 = 10_000_000_000;

/// A command being applied: its index, and what it has touched so far.
#[derive(Default)]
pub(super) struct Change {
    pub(super) index: Index,
    watches: Vec<Watch>,
    all: bool,
    /// What is examined at the end of the entry: instances by node and ID, their pools, and sessions that began or ended.
    pub(super) instances: Vec<Key<2>>,
    pub(super) pools: BTreeSet<PoolKey>,
    pub(super) sessions: Vec<Arc<Session>>,
    /// See [`Applied::work`]. Each touched watch adds to it.
    pub(super) work: usize,
}

impl Change {
    pub(super) fn touch(&mut self, watch: Watch) {
        self.watches.push(watch);
        self.work += 1;
    }

    /// The whole store was replaced.
    pub(super) fn touch_all(&mut self) {
        self.all = true;
    }

    /// The changes so far are undone.
    pub(super) fn forget(&mut self) {
        *self = Self { index: self.index, work: self.work, ..Self::default() };
    }

    fn touched(mut self) -> Touched {
        self.watches.sort_unstable();
        self.watches.dedup();
        Touched { all: self.all, watches: self.watches }
    }
}

impl Store {
    /// What a command would do as the next entry. This store does not change.
    #[must_use]
    #[doc(hidden)]
    pub fn dry_run(&self, command: Command) -> Applied {
        self.clone().apply(Index(self.index.0 + 1), &Entry { time_ms: self.time_ms, id: 0, command })
    }

    /// Applies the entry of the log at `index`. A refused command, and one whose effect is already there, changes only
    /// [`Store::index`] and [`Store::time_ms`].
    ///
    /// # Panics
    /// When `index` does not rise: the log would have been applied out of order, and going on would diverge.
    pub fn apply(&mut self, index: Index, entry: &Entry) -> Applied {
        assert!(index > self.index, "entry {index} came after {} was applied", self.index);
        self.index = index;
        self.time_ms = self.time_ms.max(entry.time_ms);
        let mut change = Change { index: Index(index.0 + self.lift), ..Change::default() };
        let outcome = match &entry.command {
            command if self.replication().is_some() && command.is_shared(self) => Outcome::Refused(Refusal::Secondary),
            command if command.belongs_to_consul(self) => Outcome::Refused(Refusal::Bridged),
            Command::Bridge(cas, command) => self.apply_bridge(*cas, command, &mut change),
            Command::Register(register) => self.register(register, &mut change).into(),
            Command::Deregister(deregister) => self.deregister(deregister, &mut change).into(),
            Command::SharedNode(command) => self.apply_to_shared_node(command, &mut change).into(),
            Command::Coordinate(placed) => {
                self.set_coordinate(placed, &mut change);
                Outcome::Done
            }
            Command::Kv(command) => self.apply_kv(command, &mut change),
            Command::Fenced(sequencer, command) => match self.check_fence(sequencer) {
                Ok(()) => self.apply_kv(command, &mut change),
                Err(refusal) => Outcome::Refused(refusal),
            },
            Command::Txn(txn) => self.apply_txn(txn, &mut change),
            Command::Session(command) => self.apply_session(command, &mut change),
            Command::Prepared(command) => self.apply_prepared(command, &mut change),
            Command::Restore(command) => self.restore(command, &mut change).into(),
            Command::Autopilot { settings, cas } => self.set_autopilot(settings, *cas, &change),
            Command::Authority(authority) => self.found_authority(authority, &mut change),
            Command::Signing(signing) => self.sign_by(signing, &mut change).into(),
            Command::FeatureLevel(level) => {
                self.feature_level = self.feature_level.max(*level);
                self.load_health_settings(&mut change);
                Outcome::Done
            }
            Command::Acl(command) => self.apply_acl(command, &mut change),
            Command::Enrolment(command) => self.apply_enrolment(command, &mut change),
            Command::Clock(zero_ms) => {
                self.set_clock(*zero_ms);
                self.clock_changed(&mut change);
                Outcome::Done
            }
            Command::Server { node, state } => {
                self.report_server(node, *state, &mut change);
                Outcome::Done
            }
            Command::Depend { node, on } => self.record_dependencies(node, on, &mut change).into(),
            Command::Conditions { node, conditions } => self.set_conditions(node, conditions, &mut change).into(),
            Command::Mesh(command) => self.apply_mesh(command, &mut change),
            Command::Replication(command) => self.apply_replication(command, &mut change),
            Command::Health(command) => {
                self.apply_health(command, &mut change);
                Outcome::Done
            }
            Command::Announce { block, put, delete } => {
                self.announce(block, put, delete);
                Outcome::Done
            }
            Command::Drain { node, service_id, reason, min_available } => {
                self.drain(node, Check::maintenance(service_id, reason), *min_available, &mut change).into()
            }
        };
        self.update_session_checks(&mut change);
        self.update_retention(&mut change);
        self.kv.reap(self.time_ms);
        self.delays.reap(self.time_ms);
        self.reap_staging();
        Applied { outcome, work: change.work, touched: change.touched() }
    }

    /// A write that would leave the settings equal is skipped. No read waits for them.
    fn set_autopilot(&mut self, settings: &Autopilot, cas: Option<Index>, change: &Change) -> Outcome {
        let Autopilot { create_index, modify_index, .. } = self.autopilot;
        if cas.is_some_and(|index| index != modify_index) {
            return Outcome::Matched(false);
        }
        let create_index = if create_index == Index(0) { change.index } else { create_index };
        let settings = Autopilot { create_index, modify_index, ..settings.clone() };
        if settings != self.autopilot {
            self.autopilot = Autopilot { modify_index: change.index, ..settings };
        }
        cas.map_or(Outcome::Done, |_| Outcome::Matched(true))
    }

    /// The first one stays: successive leaders may each have created one.
    fn found_authority(&mut self, authority: &Authority, change: &mut Change) -> Outcome {
        if self.authority.is_none() {
            let (create_index, modify_index) = (change.index, change.index);
            self.authority = Some(Arc::new(Authority { create_index, modify_index, ..authority.clone() }));
            change.touch(Watch::Authority);
        }
        Outcome::Done
    }

    fn sign_by(&mut self, signing: &Signing, change: &mut Change) -> Result<(), Refusal> {
        let authority = self.authority.as_mut().ok_or(Refusal::NoAuthority)?;
        if authority.signing != *signing {
            let authority = Arc::make_mut(authority);
            (authority.signing, authority.modify_index) = (signing.clone(), change.index);
            change.touch(Watch::Authority);
        }
        Ok(())
    }

    /// Unknown things count as deregistered.
    pub(super) fn deregister(&mut self, deregister: &Deregister, change: &mut Change) -> Result<(), Refusal> {
        match deregister {
            Deregister::Node(node) if self.is_shared_node_in_use(node) => {
                return Err(Refusal::SharedNode(SharedNodeRefusal::Reserved));
            }
            Deregister::Node(node) => self.remove_node(&folded(node), change),
            Deregister::Service(node, id) => self.remove_service(&folded(node), &folded(id), change),
            Deregister::Check(node, id) => self.remove_check(&folded(node), &folded(id), change),
        }
        Ok(())
    }

    pub(super) fn apply_kv(&mut self, command: &KvCommand, change: &mut Change) -> Outcome {
        match command {
            KvCommand::Set { key, value, flags } => {
                self.set_key(key, value, *flags, change);
                Outcome::Done
            }
            KvCommand::Cas { key, value, flags, index } => {
                let matched = self.kv.get(key).map_or(Index(0), |row| row.entry().modify_index) == *index;
                if matched {
                    self.set_key(key, value, *flags, change);
                }
                Outcome::Matched(matched)
            }
            KvCommand::Delete { key } => {
                self.remove_key(key, change);
                Outcome::Done
            }
            KvCommand::DeleteCas { key, index } => {
                let matched = self.kv.get(key).is_none_or(|row| row.entry().modify_index == *index);
                if matched {
                    self.remove_key(key, change);
                }
                Outcome::Matched(matched)
            }
            KvCommand::DeleteTree { prefix } => {
                let keys: Vec<_> = self.kv.under(prefix).map(|row| row.key().to_owned()).collect();
                for key in &keys {
                    self.remove_key(key, change);
                }
                Outcome::Done
            }
            KvCommand::Acquire { key, value, flags, session } => {
                match self.lock_key(key, value, *flags, *session, change) {
                    Ok(()) => Outcome::Matched(true),
                    Err(LockError::Held | LockError::Delayed) => Outcome::Matched(false),
                    Err(LockError::NoSession) => Outcome::Refused(Refusal::MissingSession { id: *session }),
                }
            }
            KvCommand::Sequence { prefix, value, flags, session } => {
                match self.append_key(prefix, value, *flags, *session, change) {
                    Ok(key) => Outcome::Key(key),
                    Err(refusal) => Outcome::Refused(refusal),
                }
            }
            KvCommand::Release { key, value, flags, session } => {
                Outcome::Matched(self.unlock_key(key, value, *flags, *session, change).is_ok())
            }
        }
    }

    /// Locks are advisory: a plain write keeps the holder.
    fn set_key(&mut self, key: &str, value: &Bytes, flags: u64, change: &mut Change) {
        let lock = self.lock_of(key);
        self.put_key(key, value, flags, lock, change);
    }

    /// A write that would leave the entry equal is skipped.
    pub(super) fn put_key(&mut self, key: &str, value: &[u8], flags: u64, lock: Lock, change: &mut Change) {
        let old = self.kv.get(key).map(KvRow::entry);
        let mut entry = KvEntry {
            key,
            value,
            flags,
            session: lock.session,
            lock_index: lock.index,
            create_index: old.map_or(change.index, |old| old.create_index),
            modify_index: old.map_or(change.index, |old| old.modify_index),
        };
        if old == Some(entry) {
            return;
        }
        entry.modify_index = change.index;
        let (row, turn) = (entry.into(), if old.is_none() { Turn::Came } else { Turn::Changed });
        self.key_changed(Arc::from(key), turn, change);
        self.kv.index = change.index;
        self.kv.insert(row);
    }

    /// Creates a key with the next number. Numbers whose key exists already, or must not be locked yet, are skipped.
    fn append_key(
        &mut self,
        prefix: &str,
        value: &Bytes,
        flags: u64,
        session: Option<Uuid>,
        change: &mut Change,
    ) -> Result<String, Refusal> {
        let key = |number: u64| format!("{prefix}{number:010}");
        let free = |key: &str| self.kv.get(key).is_none() && !self.delays.is_delayed(key, self.time_ms);
        let number = (self.kv.next_number..NUMBERS).find(|number| free(&key(*number))).ok_or(Refusal::NumbersSpent)?;
        let key = key(number);
        match session {
            None => self.set_key(&key, value, flags, change),
            // The key is free: only the session can be missing.
            Some(id) => {
                self.lock_key(&key, value, flags, id, change).map_err(|_not_locked| Refusal::MissingSession { id })?
            }
        }
        self.kv.next_number = number + 1;
        Ok(key)
    }

    pub(super) fn remove_key(&mut self, key: &str, change: &mut Change) {
        let tombstone = Tombstone { index: change.index, time_ms: self.time_ms };
        if let Some(key) = self.kv.remove(key, tombstone) {
            self.key_changed(key, Turn::Went, change);
        }
    }

    fn key_changed(&mut self, key: Arc<str>, turn: Turn, change: &mut Change) {
        self.journal_key(&key, turn, change);
        change.touch(Watch::Key(key));
    }
}

impl From<Result<(), Refusal>> for Outcome {
    fn from(result: Result<(), Refusal>) -> Self {
        match result {
            Ok(()) => Self::Done,
            Err(refusal) => Self::Refused(refusal),
        }
    }
}
