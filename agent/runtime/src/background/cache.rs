//! Runs the subscription of the client cache (`tasks/subscription.rs`), and reads and writes its file.

pub use lictor_api::state::cache::ClientCache;

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use crate::storage::datadir;
use lictor_api::tasks::subscription;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Keeps the cache and its file up to date, for ever.
pub async fn run(dispatcher: Arc<Dispatcher>) {
    let save = || {
        let dispatcher = Arc::clone(&dispatcher);
        tokio::task::spawn_blocking(move || save(&dispatcher))
    };
    let host = &*dispatcher;
    let cache = &dispatcher.followed;
    tokio::join!(subscription::run(host, cache), subscription::persist(host, cache, save));
}

fn path(dir: &Path) -> PathBuf {
    dir.join("parts")
}

/// Loads the cache of an earlier run. A damaged file is ignored.
pub fn restore(dispatcher: &Dispatcher) {
    let Some(dir) = &dispatcher.handle.facts.config.data_dir else { return };
    let Ok(bytes) = std::fs::read(path(dir)) else { return };
    let mut entries = dispatcher.followed.lock();
    entries.heed(&dispatcher.speakers.secret_for_dns());
    if entries.restore(&bytes, clock::now(), clock::unix_ms()).is_err() {
        tracing::warn!("{} is damaged and ignored: the client cache starts empty", path(dir).display());
    }
}

/// Writes what has changed, for the next run.
pub fn save(dispatcher: &Dispatcher) {
    let Some(dir) = &dispatcher.handle.facts.config.data_dir else { return };
    let changed = dispatcher.followed.lock().to_save(clock::now(), clock::unix_ms());
    if let Some(changed) = changed
        && let Err(error) = datadir::replace(&path(dir), &changed.encode())
    {
        tracing::warn!("{} is not written: {error}", path(dir).display());
    }
}
