//! Compaction in small steps, between the batches that callers wait for. First the rows of the new state are written,
//! then the switch to it; then the rows that it replaced and that no peer needs are swept.
//!
//! Until the switch, the old snapshot and the log behind it are valid; from then on, the new snapshot is. A crash at
//! any point leaves one of the two, and rows that the next start sweeps. A newer compaction never interrupts the
//! current one, or a busy server would never finish any; the newest one waits for its turn.

use super::{CHUNKS, LOG, LogStore, META, Pieces, State, put, put_chunk, record, row};
use crate::Snapshot;
use redb::{AccessGuard, ReadableTable as _, StorageError, WriteTransaction};

/// Minimum number of bytes that one step writes or sweeps. It is as many as were written since the last step, if that
/// is more: otherwise the log could grow faster than the state is written.
const STEP_BYTES: usize = 128 << 10;
/// Maximum number of rows that one step sweeps, however small they are.
const STEP_ROWS: usize = 1024;

/// The compaction work that is still to be done.
pub(super) struct Compaction {
    /// Whether there may be obsolete rows to remove.
    sweep: bool,
    /// No peer needs the log records before this index.
    needed_from: u64,
    /// Bytes that were written since the last step.
    written_bytes: usize,
    in_progress: Option<PartialSnapshot>,
    next: Option<(Snapshot, State)>,
}

struct PartialSnapshot {
    snapshot: Snapshot,
    rows: Pieces,
    count: u64,
}

impl Default for Compaction {
    /// For a store that was just opened, in whatever state it was left.
    fn default() -> Self {
        Self { sweep: true, needed_from: 0, written_bytes: 0, in_progress: None, next: None }
    }
}

impl Compaction {
    pub(super) fn begin(&mut self, snapshot: Snapshot, state: State) {
        self.next = Some((snapshot, state));
    }

    pub(super) fn forget(&mut self, before: u64) {
        self.needed_from = before;
        // A sweep would also remove the rows of a state that is being written. That state is followed by a sweep
        // anyway.
        self.sweep |= self.in_progress.is_none();
    }

    /// Counts the bytes of appended records, which set the size of the next step.
    pub(super) fn record_write(&mut self, bytes: usize) {
        self.written_bytes = self.written_bytes.saturating_add(bytes);
    }

    /// Abandons the pending compactions, because a newer snapshot was installed.
    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }
}

impl LogStore {
    /// Does one step of compaction, in a transaction of its own. Returns `false` if nothing was left to do.
    pub(super) fn step(&mut self) -> Result<bool, redb::Error> {
        let bytes = STEP_BYTES.max(std::mem::take(&mut self.compaction.written_bytes));
        if self.compaction.sweep {
            self.compaction.sweep = self.sweep(bytes)?;
            return Ok(true);
        }
        if let Some(mut in_progress) = self.compaction.in_progress.take() {
            if self.write_rows(&mut in_progress, bytes)? {
                self.compaction.in_progress = Some(in_progress);
            } else {
                self.compaction.sweep = true;
            }
            return Ok(true);
        }
        let Some((snapshot, state)) = self.compaction.next.take() else { return Ok(false) };
        self.compaction.in_progress = Some(PartialSnapshot { snapshot, rows: state.rows(), count: 0 });
        Ok(true)
    }

    /// Writes about `budget` bytes of the snapshot. Returns `false` once the snapshot is complete and valid.
    fn write_rows(&self, in_progress: &mut PartialSnapshot, budget: usize) -> Result<bool, redb::Error> {
        let mut transaction = self.database().begin_write()?;
        transaction.set_durability(redb::Durability::Immediate)?;

        let mut bytes = 0;
        let mut more = true;
        {
            let mut chunks = transaction.open_table(CHUNKS)?;
            while more && bytes < budget {
                match in_progress.rows.next() {
                    Some(row) => {
                        put_chunk(&mut chunks, in_progress.snapshot.index.0, in_progress.count, &row)?;
                        in_progress.count += 1;
                        bytes += row.len();
                    }
                    None => more = false,
                }
            }
        }

        if !more {
            let mut meta = transaction.open_table(META)?;
            put(&mut meta, row::SNAPSHOT, &record::encode_snapshot(&in_progress.snapshot, in_progress.count))?;
        }

        transaction.commit()?;
        Ok(more)
    }

    /// Removes obsolete segments and some obsolete rows; `false`: no row was left.
    fn sweep(&mut self, budget: usize) -> Result<bool, redb::Error> {
        let transaction = self.database().begin_write()?;
        let index = snapshot_index(&transaction)?;
        let before = self.compaction.needed_from.min(index + 1);
        let swept = sweep(&transaction, index, before, budget)?;
        if swept {
            transaction.commit()?
        } else {
            transaction.abort()?
        }
        self.sweep_segments(before)?;
        Ok(swept)
    }
}

fn snapshot_index(transaction: &WriteTransaction) -> Result<u64, redb::Error> {
    let meta = transaction.open_table(META)?;
    let row = meta.get(row::SNAPSHOT)?;
    let stored = row.and_then(|row| record::decode_snapshot(record::verify(row::SNAPSHOT.as_bytes(), row.value())?));
    Ok(stored.map_or(0, |(snapshot, _)| snapshot.index.0))
}

/// Removes rows of other snapshots than the one at `index`, and log records below `before`.
fn sweep(transaction: &WriteTransaction, index: u64, before: u64, budget: usize) -> Result<bool, redb::Error> {
    let mut chunks = transaction.open_table(CHUNKS)?;
    let mut log = transaction.open_table(LOG)?;
    let mut swept = remove(chunks.extract_if(..(index, 0), |_, _| true)?, budget)?;
    swept |= remove(chunks.extract_if((index + 1, 0).., |_, _| true)?, budget)?;
    swept |= remove(log.extract_if(..before, |_, _| true)?, budget)?;
    Ok(swept)
}

/// Removes rows up to the budget, but at least one; `false`: there were none. Taking a row from the iterator removes
/// it.
fn remove<'r, K: redb::Key + 'static>(
    rows: impl Iterator<Item = Result<(AccessGuard<'r, K>, AccessGuard<'r, &'static [u8]>), StorageError>>,
    budget: usize,
) -> Result<bool, redb::Error> {
    let mut count = 0;
    let mut bytes = 0;
    for row in rows {
        bytes += row?.1.value().len();
        count += 1;
        if bytes >= budget || count == STEP_ROWS {
            break;
        }
    }
    Ok(count > 0)
}
