//! The table of instances whose service has health settings. It decides which failing instances are *retained*, that
//! is, stay in discovery while their service is below its minimum.

use super::key::{Key, at};
use crate::health::{Contact, Settings};
use crate::model::{Index, Service, Status, folded};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How long a failing instance may stay in discovery unless monitors reach it, in ms of log time. A node that has
/// failed for this long counts as lost.
const RETENTION_MS: u64 = 10 * 60 * 1000;
/// How long a service's minimum can keep a failing instance from being deregistered, in ms of log time.
const PROTECTION_MS: u64 = 24 * 3600 * 1000;

/// The instances that one minimum applies to: those of a service, or their proxies.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PoolKey {
    pub(crate) service: Arc<str>,
    pub(crate) of_proxies: bool,
}

/// An instance's health for retention. An instance has the highest state among its checks, so the order matters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum State {
    #[default]
    Passing,
    Warning,
    Critical,
    /// The instance refuses the connection of a check.
    Closed,
    Maintenance,
    /// The instance's node was removed at this log time. The agent may only be restarting.
    Departed(u64),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Row {
    pub(super) pool: PoolKey,
    pub(super) state: State,
    /// Whether the instance has ever passed, or was [promoted](Retention::promote) to replace one that had.
    pub(super) has_passed: bool,
    /// The log time at which it last began to fail.
    pub(super) failed_ms: Option<u64>,
    pub(super) is_flapping: bool,
    /// The monitors' verdict on its address.
    pub(super) reachability: Option<Status>,
    pub(super) is_expired: bool,
    /// The index since which the instance is retained; `None` if it is not.
    pub(super) retained: Option<Index>,
    /// The evidence that the instance can serve. It is derived from the checks, so it is not stored.
    #[serde(skip)]
    pub(super) liveness: Liveness,
    /// Whether the node is live, failed or lost. It is derived from the history of `serfHealth`, so it is not stored.
    #[serde(skip)]
    pub(super) node_state: NodeState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum NodeState {
    #[default]
    Live,
    /// The node has failed, and will count as lost at this log time.
    Failed(u64),
    Lost,
}

impl NodeState {
    /// The state at `now_ms` of a node that failed at `failed_ms`. Both are log times.
    pub(super) const fn after_failure(failed_ms: u64, now_ms: u64) -> Self {
        let lost_ms = failed_ms.saturating_add(RETENTION_MS);
        if now_ms < lost_ms { Self::Failed(lost_ms) } else { Self::Lost }
    }
}

/// The evidence that a failing instance can serve. A greater value is stronger evidence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Liveness {
    /// Whether the node's agent is alive. This ranks above `contact`, which a failed agent no longer updates.
    pub(super) has_live_node: bool,
    pub(super) contact: Contact,
}

/// An instance's priority for retention, highest first: by liveness, then only warning, flapping, and latest failure.
type Rank = (Liveness, bool, bool, Option<u64>);

impl Row {
    /// Whether it fails, but has passed before and may still be able to serve.
    pub(super) const fn may_serve(&self) -> bool {
        self.has_passed && matches!(self.state, State::Warning | State::Critical)
    }

    /// The instance's priority for retention; `None` if it cannot be retained.
    fn rank(&self) -> Option<Rank> {
        let is_eligible =
            self.may_serve() && self.reachability.map_or(!self.is_expired, |status| status == Status::Passing);
        is_eligible.then_some((self.liveness, self.state == State::Warning, self.is_flapping, self.failed_ms))
    }

    /// Whether it may be able to serve, but has not passed yet.
    fn is_newcomer(&self) -> bool {
        let is_reachable = self.reachability.is_none_or(|status| status == Status::Passing);
        let is_failing = matches!(self.state, State::Warning | State::Critical);
        !self.has_passed && is_failing && is_reachable && self.liveness.has_live_node
    }

    /// Whether the instance may still recover: it failed recently, and is neither closed nor unreachable.
    pub(super) fn may_return(&self, now_ms: u64) -> bool {
        let is_recent = self.failed_ms.is_none_or(|ms| now_ms.saturating_sub(ms) < PROTECTION_MS);
        self.state != State::Closed && self.reachability != Some(Status::Critical) && is_recent
    }

    pub(super) const fn has_departed(&self) -> bool {
        matches!(self.state, State::Departed(_))
    }

    /// Whether the instance's machine is probably gone for good, so that a percentage minimum does not count it.
    pub(super) fn is_lost(&self) -> bool {
        self.node_state == NodeState::Lost
            && self.state < State::Maintenance
            && self.reachability != Some(Status::Passing)
    }

    /// The log time at which the row expires, or else at which its node counts as lost, which is never earlier.
    fn expiry_ms(&self) -> Option<u64> {
        let start_ms = match self.state {
            State::Departed(ms) => Some(ms),
            _ if self.may_serve() && !self.is_expired => self.failed_ms,
            _ => None,
        };
        match (start_ms, self.node_state) {
            (Some(ms), _) => Some(ms.saturating_add(RETENTION_MS)),
            (None, NodeState::Failed(lost_ms)) => Some(lost_ms),
            (None, NodeState::Live | NodeState::Lost) => None,
        }
    }
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Pool {
    rows: usize,
    /// The number of instances that are not in maintenance.
    active: usize,
    /// The number of active instances whose machine is probably gone for good.
    lost: usize,
    passing: usize,
    /// The instances that could be retained, but are not.
    spare: OrdSet<(Rank, Key<2>)>,
    retained: OrdSet<(Rank, Key<2>)>,
    newcomers: OrdSet<(Liveness, Key<2>)>,
}

impl Pool {
    /// The folded node name and ID of each retained instance.
    pub(crate) fn retained(&self) -> impl ExactSizeIterator<Item = &[Arc<str>; 2]> {
        self.retained.iter().map(|(_, key)| &key.0)
    }
}

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Retention {
    /// The health settings, by folded service name.
    pub(crate) settings: OrdMap<Arc<str>, Settings>,
    /// The instances, by folded node name and ID. `pools` and `expiries` are derived from them.
    pub(super) rows: OrdMap<Key<2>, Row>,
    pub(crate) pools: OrdMap<PoolKey, Pool>,
    expiries: OrdSet<(u64, Key<2>)>,
    /// The last change of a setting, or of which instances are retained.
    pub(crate) index: Index,
    pub(crate) first_verdict: Index,
}

impl Retention {
    pub(super) fn row(&self, instance: &Service) -> Option<&Row> {
        if self.rows.is_empty() { None } else { at(&self.rows, &[&folded(&instance.node), &folded(&instance.id)]) }
    }

    /// Replaces or removes a row. A row that is no longer eligible stops being retained.
    pub(super) fn set(&mut self, key: &Key<2>, new: Option<Row>) {
        let new = new.map(|row| Row { retained: row.rank().and(row.retained), ..row });
        let old = match &new {
            Some(row) => self.rows.insert(key.clone(), row.clone()),
            None => self.rows.remove(key),
        };
        if let Some(row) = &old {
            self.index_row(key, row, false);
        }
        if let Some(row) = &new {
            self.index_row(key, row, true);
        }
    }

    /// Adds a row to `pools` and `expiries`, or removes it from them.
    fn index_row(&mut self, key: &Key<2>, row: &Row, is_added: bool) {
        fn update<T: Ord + Clone>(set: &mut OrdSet<T>, item: Option<T>, is_added: bool) {
            let Some(item) = item else { return };
            if is_added {
                set.insert(item);
            } else {
                set.remove(&item);
            }
        }

        let pool = self.pools.entry(row.pool.clone()).or_default();
        for (count, applies) in [
            (&mut pool.rows, true),
            (&mut pool.active, row.state < State::Maintenance),
            (&mut pool.lost, row.is_lost()),
            (&mut pool.passing, row.state == State::Passing),
        ] {
            *count = if is_added { *count + usize::from(applies) } else { *count - usize::from(applies) };
        }

        let ranked = if row.retained.is_some() { &mut pool.retained } else { &mut pool.spare };
        update(ranked, row.rank().map(|rank| (rank, key.clone())), is_added);
        update(&mut pool.newcomers, row.is_newcomer().then(|| (row.liveness, key.clone())), is_added);
        update(&mut self.expiries, row.expiry_ms().map(|ms| (ms, key.clone())), is_added);

        if pool.rows == 0 {
            self.pools.remove(&row.pool);
        }
    }

    pub(crate) fn settings_of(&self, pool: &PoolKey) -> Settings {
        self.settings.get(&pool.service).copied().unwrap_or_default()
    }

    /// How many passing instances a pool lacks.
    pub(crate) fn shortfall(&self, key: &PoolKey) -> usize {
        let Some(pool) = self.pools.get(key) else { return 0 };
        let settings = self.settings_of(key);
        let ignored = if settings.is_percent() { pool.lost } else { 0 };
        settings.minimum(pool.active - ignored).saturating_sub(pool.passing)
    }

    /// Whether the minimum of its service is a percentage that does not count this instance.
    pub(crate) fn ignores(&self, instance: &Service) -> bool {
        self.row(instance).is_some_and(|row| row.is_lost() && self.settings_of(&row.pool).is_percent())
    }

    /// Retains or releases one instance, and returns it; `None` once exactly the best ones are retained.
    pub(super) fn rebalance(&mut self, pool: &PoolKey, index: Index) -> Option<Key<2>> {
        let needed = self.shortfall(pool);
        let Pool { spare, retained, .. } = self.pools.get(pool)?;
        let ((_, key), retained) = match (spare.get_max(), retained.get_min()) {
            (Some(best), _) if retained.len() < needed => (best.clone(), Some(index)),
            (best, Some(worst)) if retained.len() > needed || best.is_some_and(|best| best.0 > worst.0) => {
                (worst.clone(), None)
            }
            _ => return None,
        };
        self.set(&key, Some(Row { retained, ..self.rows.get(&key)?.clone() }));
        Some(key)
    }

    /// The log time at which a pool's outage began, going by its best retained instance; `None` if retention is over.
    pub(super) fn outage_start(&self, pool: &PoolKey, now_ms: u64) -> Option<u64> {
        let row = self.rows.get(&self.pools.get(pool)?.retained.get_max()?.1)?;
        if row.reachability.is_some() {
            return Some(now_ms);
        }
        row.failed_ms.filter(|ms| now_ms.saturating_sub(*ms) < RETENTION_MS)
    }

    /// Makes an instance that has never passed eligible for retention, if none in the pool passes and the retained ones
    /// are too few or worse. An instance deployed during an outage cannot pass. It inherits the outage's start, so
    /// deploys do not prolong retention. Call this after `rebalance`.
    pub(super) fn promote(&mut self, pool: &PoolKey, outage_start_ms: u64) -> Option<()> {
        let needed = self.shortfall(pool);
        let Pool { retained, newcomers, .. } = self.pools.get(pool).filter(|pool| pool.passing == 0)?;
        let (liveness, key) = newcomers.get_max()?.clone();
        if retained.len() >= needed && retained.get_min().is_none_or(|((worst, ..), _)| *worst >= liveness) {
            return None;
        }
        let row = self.rows.get(&key)?.clone();
        self.set(&key, Some(Row { has_passed: true, failed_ms: Some(outage_start_ms), is_expired: false, ..row }));
        Some(())
    }

    /// Among the `instances` that belong to `pool`: how many pass, and how many the minimum applies to.
    pub(crate) fn count<'a>(
        &self,
        pool: &PoolKey,
        instances: impl Iterator<Item = &'a Arc<Service>>,
    ) -> (usize, usize) {
        let counted = instances.filter(|instance| !self.ignores(instance));
        let rows = counted.filter_map(|instance| self.row(instance)).filter(|row| row.pool == *pool);
        rows.fold((0, 0), |(passing, active), row| {
            (passing + usize::from(row.state == State::Passing), active + usize::from(row.state < State::Maintenance))
        })
    }

    /// An instance that has failed, or been gone, for too long at this log time.
    pub(super) fn next_expired(&self, now_ms: u64) -> Option<&Key<2>> {
        self.expiries.get_min().filter(|(due_ms, _)| *due_ms <= now_ms).map(|(_, key)| key)
    }

    /// `None` if monitors do not test this pool; otherwise whether they always do, or only during a shortfall.
    fn is_probed(&self, pool: &PoolKey) -> Option<bool> {
        let is_probed = self.settings_of(pool).is_probed;
        (is_probed || self.shortfall(pool) > 0).then_some(is_probed)
    }

    pub(crate) fn tested_pools(&self) -> Vec<(PoolKey, bool)> {
        self.pools.keys().filter_map(|pool| Some((pool.clone(), self.is_probed(pool)?))).collect()
    }

    /// If monitors test this instance: their last verdict, and whether a verdict has any effect.
    pub(crate) fn reachability(&self, instance: &Service) -> Option<(Option<Status>, bool)> {
        let row = self.row(instance).filter(|row| row.state != State::Maintenance)?;
        let takes_verdicts = self.is_probed(&row.pool)? || row.may_serve();
        (takes_verdicts || row.state == State::Passing).then_some((row.reachability, takes_verdicts))
    }

    /// Converts the rows' times with `shift`, from one log's clock to another's.
    pub(super) fn carry_over(&mut self, shift: impl Fn(u64) -> u64) {
        for (key, row) in self.rows.clone() {
            let state = if let State::Departed(ms) = row.state { State::Departed(shift(ms)) } else { row.state };
            self.set(&key, Some(Row { state, failed_ms: row.failed_ms.map(&shift), ..row }));
        }
    }
}
