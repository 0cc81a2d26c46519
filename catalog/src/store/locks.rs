//! Sessions and the locks that they hold: which session may lock a key, and what the end of a session does.

use super::apply::Change;
use super::sessions::SessionRow;
use super::{Outcome, Refusal, Store, Watch};
use crate::command::{HEALTH_LEVEL, SessionCommand};
use crate::model::{Behavior, Check, KvRow, LOCK_DELAY_MAX, SERF_HEALTH, Sequencer, Session, Status, folded};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The holder of the lock on a key, and how often the lock was freshly acquired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lock {
    pub(super) session: Option<Uuid>,
    pub(super) index: u64,
}

/// Why a key was not locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LockError {
    /// There is no such session.
    NoSession,
    /// Another session holds it.
    Held,
    /// The key's lock-delay is still running.
    Delayed,
}

/// The key is not locked, or by another session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NotHeld;

impl Store {
    pub(super) fn apply_session(&mut self, command: &SessionCommand, change: &mut Change) -> Outcome {
        match command {
            SessionCommand::Create(session) => self.create_session(session, change),
            SessionCommand::Renew(id) => Outcome::Session(self.renew_session(*id)),
            SessionCommand::Destroy(id) => {
                self.end_session(*id, change);
                Outcome::Done
            }
            SessionCommand::Expire { id, renewed_ms } => {
                let expired = |row: &SessionRow| {
                    row.renewed_ms == *renewed_ms && row.due_ms().is_some_and(|due| due <= self.time_ms)
                };
                if self.sessions.get(*id).is_some_and(expired) {
                    self.end_session(*id, change);
                }
                Outcome::Done
            }
            SessionCommand::Reboot { node, index } => {
                let last = index.0.saturating_add(self.lift);
                let is_lost = |session: &Session| {
                    session.create_index.0 <= last && session.checks().any(|id| id.eq_ignore_ascii_case(SERF_HEALTH))
                };
                self.end_sessions_where(&node.folded(), is_lost, change);
                Outcome::Done
            }
        }
    }

    fn create_session(&mut self, session: &Session, change: &mut Change) -> Outcome {
        match self.validate_session(session) {
            Err(refusal) => Outcome::Refused(refusal),
            Ok(session) => {
                let session = Arc::new(Session { create_index: change.index, ..session });
                self.sessions.insert(SessionRow { session: Arc::clone(&session), renewed_ms: self.time_ms });
                self.sessions_changed(&session, change);
                Outcome::Session(Some(session))
            }
        }
    }

    /// Checks whether the session can be created. Returns it with the name of its node spelled as in the node's row.
    pub(super) fn validate_session(&self, session: &Session) -> Result<Session, Refusal> {
        if self.sessions.get(session.id).is_some() {
            return Err(Refusal::SessionTaken { id: session.id });
        }
        let key = folded(&session.node);
        let missing = || Refusal::MissingNode { node: session.node.clone() };
        let node = self.nodes.get(&key).ok_or_else(missing)?.node.name.clone();

        for id in session.checks() {
            match self.checks.get(&key, &folded(id)) {
                None => return Err(Refusal::MissingCheck { check: id.clone() }),
                Some(check) if check.status == Status::Critical && self.session_name_of(check).is_none() => {
                    return Err(Refusal::CriticalCheck { check: id.clone() });
                }
                Some(_) => {}
            }
        }
        Ok(Session { node, ..session.clone() })
    }

    /// Restarts a session's TTL. No index changes, so no blocking query wakes.
    fn renew_session(&mut self, id: Uuid) -> Option<Arc<Session>> {
        let session = Arc::clone(&self.sessions.get(id)?.session);
        self.sessions.insert(SessionRow { session: Arc::clone(&session), renewed_ms: self.time_ms });
        Some(session)
    }

    /// Ends a session. Its prepared queries are deleted. Its keys are unlocked or deleted, and cannot be locked for its
    /// lock-delay.
    pub(super) fn end_session(&mut self, id: Uuid, change: &mut Change) {
        let Some(session) = self.sessions.remove(id) else { return };
        self.sessions_changed(&session, change);
        self.end_prepared_of(id, change);

        let delay = session.lock_delay.min(LOCK_DELAY_MAX);
        let until_ms = self.time_ms.saturating_add(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX));
        let held: Vec<_> = self.kv.held_by(id).filter_map(|key| self.kv.get(key)).cloned().collect();
        for row in &held {
            let entry = row.entry();
            match session.behavior {
                Behavior::Release => {
                    let lock = Lock { session: None, index: entry.lock_index };
                    self.put_key(entry.key, entry.value, entry.flags, lock, change);
                }
                Behavior::Delete => self.remove_key(entry.key, change),
            }
            if until_ms > self.time_ms {
                self.delays.insert(Arc::from(entry.key), until_ms);
            }
        }
    }

    /// Ends every session on the node, which is being removed.
    pub(super) fn end_sessions_of(&mut self, node: &str, change: &mut Change) {
        self.end_sessions_where(node, |_| true, change);
    }

    /// Ends every session that needs this check, which turned critical or is being removed.
    pub(super) fn end_sessions_needing(&mut self, node: &str, check: &str, change: &mut Change) {
        self.end_sessions_where(node, |session| session.checks().any(|id| *folded(id) == *check), change);
    }

    fn end_sessions_where(&mut self, node: &str, wanted: impl Fn(&Session) -> bool, change: &mut Change) {
        let ended: Vec<_> =
            self.sessions.of_node(node).filter(|session| wanted(session)).map(|session| session.id).collect();
        for id in ended {
            self.end_session(id, change);
        }
    }

    /// For a check of the type `session`, the name of the session that makes it pass.
    pub(super) fn session_name_of(&self, check: &Check) -> Option<String> {
        if self.feature_level < HEALTH_LEVEL || check.kind != "session" {
            return None;
        }
        Some(check.definition.as_ref()?.extra().get("SessionName")?.as_str()?.to_owned())
    }

    /// Updates the checks of type `session` for the sessions that this entry has created or ended. This loops, because
    /// a check that turns critical may end further sessions.
    pub(super) fn update_session_checks(&mut self, change: &mut Change) {
        while let Some(node) = change.sessions.last().map(|session| session.node.clone()) {
            let by_name = |session: &Arc<Session>| (session.name.clone(), session.id);
            let changed: BTreeMap<_, _> = change
                .sessions
                .extract_if(.., |session| session.node == node)
                .map(|session| by_name(&session))
                .collect();
            let node = node.folded();
            let checks: Vec<_> = self.checks.of_sessions(&node).cloned().collect();
            if checks.is_empty() {
                continue;
            }
            let live: BTreeMap<_, _> = self.sessions.of_node(&node).map(by_name).collect();
            for check in checks {
                let Some((name, id)) = self.session_name_of(&check).and_then(|name| changed.get_key_value(&name))
                else {
                    continue;
                };
                let (status, output) = match live.get(name) {
                    Some(id) => (Status::Passing, format!("Session '{id}' in force")),
                    None => (Status::Critical, format!("Session '{id}' is invalid")),
                };
                self.set_check(&Check { status, output, ..Check::clone(&check) }, change);
            }
        }
    }

    pub(super) fn sessions_changed(&mut self, session: &Arc<Session>, change: &mut Change) {
        change.sessions.push(Arc::clone(session));
        self.sessions.index = change.index;
        change.touch(Watch::Sessions);
    }

    /// The lock on a key; a key that is not there was never locked.
    pub(super) fn lock_of(&self, key: &str) -> Lock {
        let entry = self.kv.get(key).map(KvRow::entry);
        entry.map_or_else(Lock::default, |entry| Lock { session: entry.session, index: entry.lock_index })
    }

    /// Locks a key for a session and sets its value. The current holder may repeat this, and keeps its lock index.
    pub(super) fn lock_key(
        &mut self,
        key: &str,
        value: &[u8],
        flags: u64,
        session: Uuid,
        change: &mut Change,
    ) -> Result<(), LockError> {
        if self.sessions.get(session).is_none() {
            return Err(LockError::NoSession);
        }
        let lock = self.lock_of(key);
        let lock = match lock.session {
            Some(holder) if holder == session => lock,
            Some(_) => return Err(LockError::Held),
            None if self.delays.is_delayed(key, self.time_ms) => return Err(LockError::Delayed),
            None => Lock { session: Some(session), index: lock.index.saturating_add(1) },
        };
        self.put_key(key, value, flags, lock, change);
        Ok(())
    }

    /// Releases a lock without a lock-delay, and sets the key's value.
    pub(super) fn unlock_key(
        &mut self,
        key: &str,
        value: &[u8],
        flags: u64,
        session: Uuid,
        change: &mut Change,
    ) -> Result<(), NotHeld> {
        let lock = self.lock_of(key);
        if lock.session != Some(session) {
            return Err(NotHeld);
        }
        self.put_key(key, value, flags, Lock { session: None, ..lock }, change);
        Ok(())
    }

    /// Refuses a sequencer whose lock has been released or passed to another holder.
    pub(super) fn check_fence(&self, sequencer: &Sequencer) -> Result<(), Refusal> {
        let Sequencer { key, lock_index, session } = sequencer;
        let lock = self.lock_of(key);
        if lock == (Lock { session: Some(*session), index: *lock_index }) {
            return Ok(());
        }
        let holder = |session| Box::new(Sequencer { key: key.clone(), lock_index: lock.index, session });
        Err(Refusal::StaleSequencer { key: key.clone(), holder: lock.session.map(holder) })
    }
}
