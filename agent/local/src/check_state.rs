//! The statuses of checks on disk, so that a restart changes none. The initial status of a definition applies only to a
//! check without such a record.

use super::effect::Effect;
use super::record::{Record, RecordKind, State};
use super::records;
use super::state::{Key, Local};
use crate::checks::Kind;
use lictor_base::time::Instant;
use lictor_catalog::model::folded;
use lictor_catalog::{Check, Status};
use std::sync::Arc;
use std::time::Duration;

impl Local {
    pub(super) fn persist_status(&self, key: &Key, effects: &mut Vec<Effect>) {
        let Some(check) = self.checks.get(key).filter(|check| self.options.persist && check.spec.is_some()) else {
            return;
        };
        let state = State {
            id: check.row.id.to_string(),
            status: check.row.status,
            output: check.row.output.clone(),
            expires_ms: self.scheduler.ttl_deadline(key).map(|at| self.unix_ms(at)),
            boot: self.options.boot.clone(),
        };
        let writes = vec![records::put(RecordKind::CheckState, key, &Record::State(state))];
        effects.push(Effect::Persist { ticket: None, writes });
    }

    /// A TTL check's deadline, in units of 1 % of its TTL. A repeated registration is persisted only if it changes.
    pub(super) fn coarse_deadline(&self, key: &Key, kind: &Kind) -> Option<u128> {
        let Kind::Ttl(ttl) = kind else { return None };
        let expires_ms = self.unix_ms(self.scheduler.ttl_deadline(key)?);
        Some(u128::from(expires_ms) * 100 / ttl.as_millis().max(1))
    }

    /// Persists a new check's first status, unless both it and the definition's initial status are critical.
    pub(super) fn persist_first_status(&self, key: &Key, effects: &mut Vec<Effect>) {
        let Some(check) = self.checks.get(key) else { return };
        let initial = check.spec.as_ref().and_then(|spec| spec.status).unwrap_or_default();
        if self.is_restored && (check.row.status != Status::Critical || initial != Status::Critical) {
            self.persist_status(key, effects);
        }
    }

    /// Restores a persisted status; `false` if the check is gone. A TTL that has expired meanwhile is due at once.
    pub(super) fn restore_status(&mut self, now: Instant, state: &State) -> bool {
        let key = Key::from(&*folded(&state.id));
        let now_ms = self.unix_ms(now);
        let is_same_boot = self.options.boot == state.boot;
        let Some(check) = self.checks.get_mut(&key) else { return false };
        let Some(spec) = check.spec.clone() else { return false };

        if let (&Kind::Ttl(ttl), Some(expires_ms)) = (&spec.kind, state.expires_ms) {
            let remaining = Duration::from_millis(expires_ms.saturating_sub(now_ms));
            // If the clock went back across a reboot, the downtime is unknown, so treat the TTL as expired.
            let remaining = if remaining > ttl && !is_same_boot { Duration::ZERO } else { remaining.min(ttl) };
            self.scheduler.begin(spec.service_id.folded(), now, &key, spec, Some(remaining));
        } else if !is_same_boot && state.status < check.row.status {
            // Do not restore a better status from before a reboot: it says nothing about the program that runs now.
            return true;
        }

        check.critical_since = (state.status == Status::Critical).then_some(now);
        check.row = Arc::new(Check { status: state.status, output: state.output.clone(), ..(*check.row).clone() });
        let row = Arc::clone(&check.row);
        self.touch_check(&row);
        self.scheduler.start_from(&key, state.status);
        true
    }
}
