//! Restores a snapshot through the log. Its rows are staged here step by step, on every server, and replace the tables
//! atomically once all have arrived.
//!
//! Staged rows are part of the store: they are in snapshots, and survive restarts and changes of leader. No query sees
//! them. They are dropped when the restore is committed, aborted, found damaged, replaced by another, or idle for a
//! minute of log time.

use super::announcements::BlockAnnouncements;
use super::apply::Change;
use super::configured_tokens::ConfiguredTokens;
use super::patch::Patch;
use super::restore::Builder;
use super::shared_definitions::SharedDefinitions;
use super::snapshot::INDEX_MAX;
use super::table::SameCluster;
use super::tables::TABLES;
use super::{Damaged, Refusal, Store};
use crate::acme::ACME_LEVEL;
use crate::command::{
    CONDITIONS_LEVEL, ENROLMENT_LEVEL, FLEET_LEVEL, HEALTH_LEVEL, HOLDER_LEVEL, JOURNAL_LEVEL, MESH_LEVEL,
    PROVIDER_LEVEL, REPLICATION_LEVEL, RESTORE_INDEX_LEVEL, RestoreCommand, SEGMENTS_LEVEL,
};
use crate::model::Index;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use uuid::Uuid;

/// Log time after which a restore without progress counts as abandoned.
const ABANDONED_MS: u64 = 60 * 1000;

/// The number of indexes that are skipped after restoring a backup that is ahead of this log. The backup's cluster kept
/// writing after the backup, and its clients may send those higher indexes in blocking queries.
const FOREIGN_INDEX_GAP: u64 = 10_000_000;

/// Maximum number of predecessor clusters. All of them must fit into one gossip tag.
const PREDECESSORS_MAX: usize = 8;

#[derive(Clone, PartialEq)]
pub(super) struct Staging {
    progress: Progress,
    pub(super) builder: Builder,
}

/// How far a restore has come.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Progress {
    id: u64,
    /// The number of steps that have been applied.
    count: u64,
    /// The log time of the last step.
    time_ms: u64,
}

impl Staging {
    /// A restore at this progress, without any rows yet.
    pub(super) fn resumed(progress: &Progress) -> Self {
        Self { progress: *progress, builder: Builder::default() }
    }

    pub(super) const fn progress(&self) -> Progress {
        self.progress
    }

    /// The staged rows, encoded as the payloads of a snapshot.
    pub(super) fn tables(&self) -> impl Iterator<Item = Vec<u8>> + Send + use<> {
        self.builder.begun().then(|| self.builder.store.tables()).into_iter().flatten()
    }
}

/// The feature level that is needed to restore a backup, read from the header in its first payload.
pub(crate) fn level_of(tables: &[Bytes]) -> u32 {
    let mut builder = Builder::default();
    // A damaged header is refused later, when it is staged.
    let _ = tables.first().map(|header| builder.stage(header));
    needed_level(&builder.store)
}

/// The lowest feature level that a backup's content needs. It does not need the level of a table that it never used,
/// nor that of log segments, which do not affect the catalog.
///
/// This decides what a committed entry does, so its results for released levels never change.
const fn needed_level(store: &Store) -> u32 {
    match store.feature_level {
        FLEET_LEVEL if store.enrolments().readmissions_index.0 > 0 => FLEET_LEVEL,
        ENROLMENT_LEVEL..=FLEET_LEVEL if store.enrolments().index.0 > 0 => ENROLMENT_LEVEL,
        PROVIDER_LEVEL..=FLEET_LEVEL if store.mesh.provider_index.0 > 0 => PROVIDER_LEVEL,
        HEALTH_LEVEL..=FLEET_LEVEL if store.retention.index.0 > 0 || store.has_had_monitors() => HEALTH_LEVEL,
        REPLICATION_LEVEL..=FLEET_LEVEL if store.secondary.index.0 > 0 => REPLICATION_LEVEL,
        MESH_LEVEL..=FLEET_LEVEL if store.mesh.is_used() => MESH_LEVEL,
        SEGMENTS_LEVEL..=FLEET_LEVEL if store.conditions.index.0 == 0 => SEGMENTS_LEVEL - 1,
        MESH_LEVEL..=FLEET_LEVEL => CONDITIONS_LEVEL,
        level => level,
    }
}

impl Store {
    /// This store without the state of restores, of the bridge and of predecessor clusters, which a backup omits.
    pub fn without_staging(&self) -> Self {
        Self {
            staging: None,
            patch: Patch::default(),
            first_clock_ms: 0,
            bridge: None,
            restore_index: Index(0),
            predecessors: Vec::new(),
            ..self.clone()
        }
    }

    /// The IDs of the clusters that this one replaced by [`RestoreCommand::CommitAsSuccessor`], the latest first.
    pub fn predecessors(&self) -> &[Uuid] {
        &self.predecessors
    }

    /// As [`Self::without_staging`], with the lowest feature level that its content needs. Each release derives that level by
    /// its own rules, so only a backup that states it has the same effect in all of them.
    pub fn to_backup(&self) -> Self {
        let level = if self.acme.index.0 > 0 {
            ACME_LEVEL
        } else if !self.acl.holders.is_empty() {
            HOLDER_LEVEL
        } else {
            self.feature_level.min(FLEET_LEVEL)
        };
        // Omit the other tables from level 17 on: a restore does not need them, and a lower level would refuse them.
        let store = Self {
            journal: self.journal.without_check_results(),
            configured_tokens: ConfiguredTokens::new(),
            shared_definitions: SharedDefinitions::new(),
            announcements: BlockAnnouncements::new(),
            feature_level: level,
            ..self.without_staging()
        };
        Self { feature_level: needed_level(&store), ..store }
    }

    /// Whether a backup of this store can be restored.
    ///
    /// # Errors
    /// [`Damaged::Partial`].
    pub const fn is_whole(&self) -> Result<(), Damaged> {
        if self.scope.is_some() { Err(Damaged::Partial) } else { Ok(()) }
    }

    pub(super) fn restore(&mut self, command: &RestoreCommand, change: &mut Change) -> Result<(), Refusal> {
        let staged = self.staging.as_ref().map(|staging| staging.progress);
        match command {
            RestoreCommand::Begin { id } if staged.is_some_and(|staged| staged.id == *id) => Ok(()),
            RestoreCommand::Begin { id } => {
                let progress = Progress { id: *id, count: 0, time_ms: self.time_ms };
                self.staging = Some(Arc::new(Staging::resumed(&progress)));
                Ok(())
            }
            RestoreCommand::Stage { id, number, rows } => self.stage(*id, *number, rows),
            RestoreCommand::Commit { id, count } => self.commit(*id, *count, &[], change),
            RestoreCommand::CommitAsSuccessor { id, count, predecessors } => {
                self.commit(*id, *count, predecessors, change)
            }
            RestoreCommand::CommitData { id, .. } | RestoreCommand::CommitKeepingLocks { id, .. }
                if self.restored == Some(*id) =>
            {
                Ok(())
            }
            RestoreCommand::CommitData { id, count } => {
                let backup = self.take_staged(*id, *count)?;
                self.merge(&backup, *id, change);
                Ok(())
            }
            RestoreCommand::CommitKeepingLocks { id, count } => {
                let backup = self.take_staged(*id, *count)?;
                self.replace_keeping_locks(backup, *id, change);
                Ok(())
            }
            RestoreCommand::StageEdits { id, number, edits } => self.stage_edits(*id, *number, edits),
            RestoreCommand::CommitEdits { id, count, base } => self.commit_edits(*id, *count, *base, change),
            RestoreCommand::Continue => {
                self.apply_edits(change);
                Ok(())
            }
            RestoreCommand::Abort { id } => {
                self.staging.take_if(|staging| staging.progress.id == *id);
                if self.patch.id == *id {
                    self.drop_staged_edits();
                }
                Ok(())
            }
        }
    }

    fn stage(&mut self, id: u64, number: u64, rows: &[Bytes]) -> Result<(), Refusal> {
        let time_ms = self.time_ms;
        let staging = self.staging.as_mut().filter(|staging| staging.progress.id == id);
        let staging = staging.filter(|staging| number <= staging.progress.count).ok_or(Refusal::NotStaged { id })?;
        if number < staging.progress.count {
            return Ok(());
        }
        let staging = Arc::make_mut(staging);
        staging.progress = Progress { id, count: number.saturating_add(1), time_ms };
        rows.iter().try_for_each(|rows| staging.builder.stage(rows)).map_err(|damaged| {
            self.staging = None;
            Refusal::Unsound(damaged)
        })
    }

    fn commit(&mut self, id: u64, count: u64, predecessors: &[Uuid], change: &mut Change) -> Result<(), Refusal> {
        if self.restored == Some(id) {
            return Ok(());
        }
        let store = self.take_staged(id, count)?;
        self.replace(store, id, change);
        let earlier = self.predecessors.iter().filter(|earlier| !predecessors.contains(earlier));
        self.predecessors = predecessors.iter().chain(earlier).take(PREDECESSORS_MAX).copied().collect();
        Ok(())
    }

    pub(super) fn take_staged(&mut self, id: u64, count: u64) -> Result<Self, Refusal> {
        let whole = |staging: &mut Arc<Staging>| staging.progress.id == id && staging.progress.count == count;
        let staging = self.staging.take_if(|staging| whole(staging)).ok_or(Refusal::NotStaged { id })?;
        let store = Arc::unwrap_or_clone(staging).builder.store;
        store.is_whole().map_err(Refusal::Unsound)?;
        let needed = needed_level(&store);
        if needed > self.feature_level {
            return Err(Refusal::Level { needed, cluster: self.feature_level });
        }
        Ok(store)
    }

    pub(super) fn replace(&mut self, mut store: Self, id: u64, change: &mut Change) {
        store.continue_from(self);
        store.begin_history(id, self.lift, change);
        *self = store;
        self.load_health_settings(change);
    }

    /// Merges a backup of this cluster into the store, as each table's `in_same_cluster` prescribes.
    fn merge(&mut self, backup: &Self, id: u64, change: &mut Change) {
        // If the cluster was recovered from one surviving server, its index may be behind the backup's.
        let former_lift = self.lift;
        self.lift = former_lift.max(backup.highest_index().0.saturating_sub(self.index.0));
        self.begin_history(id, former_lift, change);

        self.autopilot = backup.autopilot.clone();
        for table in TABLES {
            if let SameCluster::Merge(merge) = table.in_same_cluster {
                merge(self, backup, change);
            }
        }
    }

    /// Records the restore `id`, so that every reader reads all rows again. Raises `change.index` above the indexes of
    /// all rows, for the rest of this log entry. `former_lift` is the value of `self.lift` before the restore.
    fn begin_history(&mut self, id: u64, former_lift: u64, change: &mut Change) {
        self.restored = Some(id);
        if self.feature_level >= RESTORE_INDEX_LEVEL {
            if self.lift > former_lift && self.highest_index().0 < INDEX_MAX / 2 {
                self.lift += FOREIGN_INDEX_GAP;
            }
            self.restore_index = self.highest_index();
        }
        if self.feature_level >= JOURNAL_LEVEL {
            // Any service may be gone. Restored rows keep their indexes, so only this makes incremental readers start
            // again.
            self.services.extinct = self.services.extinct.max(change.index).max(self.restore_index);
        }
        change.index = self.highest_index();
        change.touch_all();
    }

    /// Adapts a restored store to continue in the log of `former`, which it replaces. Rows keep their indexes, and all
    /// later ones are higher. The log's index and time, the feature level and the numbers of sequential keys never
    /// fall.
    fn continue_from(&mut self, former: &Self) {
        for adapt in TABLES.iter().filter_map(|table| table.on_restore) {
            adapt(self, former);
        }
        let highest = self.index.0 + self.lift;
        self.lift = former.lift.max(highest.saturating_sub(former.index.0));
        self.index = former.index;
        self.feature_level = former.feature_level;
        self.time_ms = former.time_ms;
    }

    /// Drops an abandoned restore.
    pub(super) fn reap_staging(&mut self) {
        let now = self.time_ms;
        self.staging.take_if(|staging| now.saturating_sub(staging.progress.time_ms) >= ABANDONED_MS);
        if self.patch.count > 0 && now.saturating_sub(self.patch.time_ms) >= ABANDONED_MS {
            self.drop_staged_edits();
        }
    }

    fn drop_staged_edits(&mut self) {
        if !self.patch.is_committed() {
            self.patch = Patch::default();
        }
    }
}
