//! A server saves its replica under `backups/CLUSTER-ID` in its data directory. Each cluster has a directory of its own,
//! so that a rebuilt and still empty one displaces no backup.

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use crate::os::fs::DiskSpace;
use crate::storage::backups::{Directory, DirectoryError, unverified_path};
use lictor_api::conditions::Source;
use lictor_base::cause::cause;
use lictor_base::os::{self, TemporaryFile};
use lictor_base::sync::lock;
use lictor_catalog::Index;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_core::archive;
use lictor_dispatch::host::Host as _;
use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;

const DIRECTORY: &str = "backups";
/// The mean time between two looks at the schedule.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// Backups leave this share of the disk free, but need not leave more bytes than this.
const RESERVE_DIVISOR: u64 = 5;
const RESERVE_MAX: u64 = 5 << 30;
/// Bytes between two syncs. One sync of a whole backup would delay those of the log.
const PIECE_BYTES: usize = 256 << 10;

/// The texts name no file, since each change of a condition is a write.
#[derive(Debug, thiserror::Error)]
enum BackupError {
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("cannot save a backup in {}: {}", dir.display(), cause(source))]
    Write { dir: PathBuf, source: io::Error },
}

/// What is known of the newest backup in a directory.
struct NewestBackup {
    dir: PathBuf,
    /// When it was last current, in Unix ms. `None` without one.
    current_ms: Option<u64>,
    /// `None` if an earlier process has saved it.
    index: Option<Index>,
    /// The last restore before it.
    restore: Option<u64>,
}

pub(crate) async fn run(dispatcher: Arc<Dispatcher>) {
    let Some(interval) = dispatcher.state.options().backup_interval() else { return };
    let newest = Arc::new(Mutex::new(None));
    loop {
        // Random, so that a majority of the servers is rarely busy at the same time.
        let poll = (interval / 4).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL);
        let delay = poll / 2 + dispatcher.rng().span(poll);
        sleep(delay).await;
        let host = Arc::clone(&dispatcher);
        let shared = Arc::clone(&newest);
        let step = tokio::task::spawn_blocking(move || save_if_due(&host, interval, &mut lock(&shared)));
        let Ok(result) = step.await else { return };
        *lock(&dispatcher.handle.meter.backup_ms) = lock(&newest).as_ref().and_then(|newest| newest.current_ms);
        let condition =
            result.as_ref().err().map(|error| Condition::new(ConditionKind::BackupOverdue, error.to_string()));
        dispatcher.state.conditions().set(Source::AutomaticBackups, condition, clock::now());
        if result.is_err() {
            sleep(interval.min(RETRY_DELAY)).await;
        }
    }
}

fn save_if_due(host: &Dispatcher, interval: Duration, newest: &mut Option<NewestBackup>) -> Result<(), BackupError> {
    let config = &host.facts().config;
    let view = host.view();
    let (Some(data_dir), Some(cluster)) = (&config.data_dir, host.client.cluster()) else { return Ok(()) };
    if !view.caught_up {
        return Ok(());
    }
    let dir = data_dir.join(DIRECTORY).join(cluster.to_string());
    let directory = Directory::new(&dir);
    let restore = view.store.last_restore();
    let newest = match newest {
        Some(newest) if newest.dir == dir => newest,
        // The files continue the schedule, so that restarts displace none of them.
        _ => newest.insert(NewestBackup {
            dir: dir.clone(),
            current_ms: directory.times()?.last(),
            index: None,
            restore,
        }),
    };
    let now_ms = clock::unix_ms();
    // The date may have been set back.
    let is_recent = |current_ms| Duration::from_millis(now_ms.abs_diff(current_ms)) < interval;
    // After a rebuild, the newest backup must not remain that of the empty cluster.
    if newest.current_ms.is_some_and(is_recent) && newest.restore == restore {
        return Ok(());
    }
    let is_saved = newest.index == Some(view.applied) && directory.times()?.next().is_some();
    if is_saved && view.is_outdated(host.now()) {
        return Ok(());
    }
    let retained = host.state.options().backups_retained();
    if !is_saved {
        directory.remove_partial(u64::MAX)?;
        // A lower `backups.retain` makes room.
        directory.retain(retained)?;
        let source = archive::Source { datacenter: Some(config.datacenter.clone()), cluster: Some(cluster) };
        write_file(&dir, &directory.next_path(now_ms)?, |file| archive::write(&view, source, file))
            .map_err(|source| BackupError::Write { dir: dir.clone(), source })?;
        newest.index = Some(view.applied);
        newest.restore = restore;
    }
    directory.retain(retained)?;
    newest.current_ms = Some(now_ms);
    Ok(())
}

/// The file gets its name once it is complete and on disk.
fn write_file(dir: &Path, path: &Path, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    check_space(dir, 0)?;
    let (partial, file) = TemporaryFile::create(unverified_path(path))?;
    let mut writer = BufWriter::with_capacity(PIECE_BYTES, BackupFile { file, dir });
    write(&mut writer)?;
    drop(writer.into_inner()?);
    partial.rename(path)?;
    os::sync_directory_if_readable(dir)
}

/// Checks the free space before each write, and syncs after it.
struct BackupFile<'a> {
    file: File,
    dir: &'a Path,
}

impl Write for BackupFile<'_> {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        check_space(self.dir, piece.len() as u64)?;
        self.file.write_all(piece)?;
        self.file.sync_data()?;
        Ok(piece.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn check_space(dir: &Path, bytes: u64) -> io::Result<()> {
    let is_short = |space: DiskSpace| {
        space.free_bytes.saturating_sub(bytes) < RESERVE_MAX.min(space.total_bytes / RESERVE_DIVISOR)
    };
    if DiskSpace::of(dir).is_some_and(is_short) {
        return Err(io::Error::other("less than a fifth of the disk, and less than 5 GiB, would stay free"));
    }
    Ok(())
}
