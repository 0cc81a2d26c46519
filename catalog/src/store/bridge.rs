//! Applies the steps of a migration from Consul.

use super::apply::Change;
use super::sessions::SessionRow;
use super::{Outcome, Refusal, Store};
use crate::bridge::{Bridge, BridgeCommand, MIRROR, Phase};
use crate::model::{CheckId, Index, LOCK_DELAY_MAX, PreparedQuery, SERF_HEALTH, Session};
use std::sync::Arc;
use std::time::Duration;

/// Consul's default lock-delay.
const LOCK_DELAY: Duration = Duration::from_secs(15);

impl Store {
    pub fn bridge(&self) -> Option<&Arc<Bridge>> {
        self.bridge.as_ref()
    }

    /// The bridge, if it is still connected to Consul. Only such a bridge survives a restore.
    pub(super) fn connected_bridge(&self) -> Option<Arc<Bridge>> {
        self.bridge.clone().filter(|bridge| !bridge.connection.reveal().is_empty())
    }

    /// Whether Consul is still the source of truth for keys and the other migrated data.
    pub fn defers_to_consul(&self) -> bool {
        self.bridge().is_some_and(|bridge| !matches!(bridge.phase, Phase::Finished(_) | Phase::Closed))
    }

    /// Whether the store was restored, and no key or session has been written since. Lock releases do not count.
    pub fn is_unused_since_restore(&self) -> bool {
        let keys = self.keys_under("").map(|row| row.entry());
        let keys = keys.map(|key| if key.lock_index > 0 { key.create_index } else { key.modify_index });
        let last = keys.chain(self.sessions.iter().map(|session| session.create_index)).max();
        self.restored.is_some() && last <= Some(self.restore_index)
    }

    /// The keys that an ending session may have released or deleted, each with the index of that change.
    pub fn former_locks(&self) -> impl Iterator<Item = (Index, &str)> {
        let released =
            self.keys_under("").map(|row| row.entry()).filter(|key| key.lock_index > 0 && key.session.is_none());
        let deleted = self.kv.tombstones().iter().map(|(key, tombstone)| (tombstone.index, &**key));
        released.map(|key| (key.modify_index, key.key)).chain(deleted)
    }

    pub fn prepared_queries(&self) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.prepared.rows().values()
    }

    pub(super) fn apply_bridge(&mut self, cas: Option<Index>, command: &BridgeCommand, change: &mut Change) -> Outcome {
        if cas != self.bridge().map(|bridge| bridge.index) {
            return Outcome::Matched(false);
        }
        match command {
            BridgeCommand::Set(phase, connection) => {
                self.bridge =
                    Some(Arc::new(Bridge { phase: *phase, connection: connection.clone(), index: change.index }));
            }
            BridgeCommand::Copy(changes) => changes.iter().for_each(|shared| self.copy_row(shared, change)),
            BridgeCommand::CopyQuery(id, query) => self.copy_prepared(*id, query.as_deref(), change),
            BridgeCommand::Finish { id, count, delayed } => {
                if let Err(refusal) = self.finish_migration(*id, *count, delayed, change) {
                    return Outcome::Refused(refusal);
                }
            }
        }
        Outcome::Matched(true)
    }

    fn finish_migration(
        &mut self,
        id: u64,
        count: u64,
        delayed: &[String],
        change: &mut Change,
    ) -> Result<(), Refusal> {
        let consul = self.take_staged(id, count)?;

        let mut merged = self.clone();
        let last = consul.highest_index();
        merged.index = consul.index;
        merged.lift = consul.lift;
        merged.kv = consul.kv;
        merged.sessions = consul.sessions;
        merged.prepared = consul.prepared;
        merged.acl = consul.acl;
        merged.mesh.entries = consul.mesh.entries;
        merged.kv.carry_over(|_| self.time_ms);
        self.replace(merged, id, change);

        if let Some(bridge) = self.bridge.as_mut().map(Arc::make_mut) {
            bridge.phase = Phase::Finished(last);
            bridge.index = change.index;
        }

        let sessions: Vec<_> = self.sessions.iter().cloned().collect();
        // Consul does not report the remaining lock-delay, so the longest one is assumed.
        let delay =
            sessions.iter().map(|session| session.lock_delay).fold(LOCK_DELAY, Duration::max).min(LOCK_DELAY_MAX);
        for key in delayed {
            self.delays.insert(key.as_str().into(), self.time_ms.saturating_add(delay.as_secs() * 1000));
        }

        for session in sessions {
            self.adopt_session(Arc::unwrap_or_clone(session), change);
        }
        Ok(())
    }

    /// Takes over a session from Consul, binding it to the local `serfHealth`. Ends it if its node or a check fails.
    fn adopt_session(&mut self, mut session: Session, change: &mut Change) {
        let checks = session.node_checks.iter_mut().chain(session.service_checks.iter_mut().map(|check| &mut check.id));
        for id in checks.filter(|id| id.as_str() == MIRROR) {
            *id = CheckId::from(SERF_HEALTH);
        }
        self.sessions.remove(session.id);
        let id = session.id;
        let is_valid = self.validate_session(&session).is_ok();
        self.sessions.insert(SessionRow { session: Arc::new(session), renewed_ms: self.time_ms });
        if !is_valid {
            self.end_session(id, change);
        }
    }
}
