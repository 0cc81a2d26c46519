//! The schedule by which a server saves its replica in its data directory.

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use crate::storage::server_backups::{Retention, SaveError, ServerBackups};
use lictor_api::conditions::Source;
use lictor_base::sync::lock;
use lictor_catalog::Index;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_core::archive;
use lictor_dispatch::host::{Clock as _, Host as _, Machine as _, StateMachine as _};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::sleep;

/// The mean interval between two checks of whether a backup is due.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// What is known of the newest scheduled backup.
struct NewestBackup {
    backups: ServerBackups,
    /// When the backup last matched the catalog, in Unix ms. `None` if there is no backup.
    current_ms: Option<u64>,
    /// The Raft index of the backup. `None` if it was saved before this process started.
    index: Option<Index>,
    /// The ID of the last snapshot restore before the backup.
    restore: Option<u64>,
}

pub(crate) async fn run(dispatcher: Arc<Dispatcher>) {
    let Some(interval) = dispatcher.handle.facts.config.backups.interval else { return };
    let newest = Arc::new(Mutex::new(None));
    loop {
        // The delay is random, so that a majority of the servers rarely saves a backup at the same time.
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

fn save_if_due(host: &Dispatcher, interval: Duration, newest: &mut Option<NewestBackup>) -> Result<(), SaveError> {
    let view = host.view();
    let Some(backups) = host.own_backups() else { return Ok(()) };
    if !view.caught_up {
        return Ok(());
    }

    let restore = view.store.last_restore();
    let newest = match newest {
        Some(newest) if newest.backups == backups => newest,
        // Resume the schedule from the newest file, so that a restart does not rotate old backups out.
        _ => newest.insert(NewestBackup {
            backups: backups.clone(),
            current_ms: backups.newest_ms()?,
            index: None,
            restore,
        }),
    };

    let now_ms = clock::unix_ms();
    // `abs_diff`, since the wall clock may have been set back.
    let is_recent = |current_ms| Duration::from_millis(now_ms.abs_diff(current_ms)) < interval;
    // Save at once after a restore: otherwise a rebuilt cluster's newest backup would be of its empty state.
    if newest.current_ms.is_some_and(is_recent) && newest.restore == restore {
        return Ok(());
    }
    let is_saved = newest.index == Some(view.applied) && backups.newest_ms()?.is_some();
    if is_saved && view.is_outdated(host.now()) {
        return Ok(());
    }

    let config = host.facts().config.backups;
    let retention = Retention { scheduled: config.retain, daily: config.retain_daily };
    if !is_saved {
        backups.save_scheduled(retention, now_ms, |file| archive::write(&view, host.backup_source(), file))?;
        newest.index = Some(view.applied);
        newest.restore = restore;
    }
    backups.retain(retention, now_ms)?;
    newest.current_ms = Some(now_ms);
    Ok(())
}
