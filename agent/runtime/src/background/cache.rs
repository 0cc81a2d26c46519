//! Runs the subscription of the client cache (`tasks/subscription.rs`), and reads and writes its files.

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use crate::storage::datadir;
use lictor_dispatch::cache::subscription;
use std::path::Path;
use std::sync::Arc;

/// Keeps the cache and its file up to date, for ever.
pub(crate) async fn run(dispatcher: Arc<Dispatcher>) {
    let save = || {
        let dispatcher = Arc::clone(&dispatcher);
        tokio::task::spawn_blocking(move || save(&dispatcher))
    };
    let host = &*dispatcher;
    let cache = &dispatcher.followed;
    tokio::join!(subscription::run(host, cache), subscription::persist(host, cache, save));
}

const VIEWS: &str = "parts";
const PERMISSIONS: &str = "dns-permissions";

/// Loads the cache of an earlier run. A damaged file is ignored.
pub(crate) fn restore(dispatcher: &Dispatcher) {
    let Some(dir) = &dispatcher.handle.facts.config.data_dir else { return };
    let Ok(bytes) = std::fs::read(dir.join(VIEWS)) else { return };
    let mut entries = dispatcher.followed.lock();
    entries.switch_token(&dispatcher.speakers.secret_for_dns());
    if entries.restore(&bytes, clock::now(), clock::unix_ms()).is_err() {
        tracing::warn!("{} is damaged and ignored: the client cache starts empty", dir.join(VIEWS).display());
    } else if std::fs::read(dir.join(PERMISSIONS)).is_ok_and(|bytes| entries.restore_permissions(&bytes).is_err()) {
        tracing::warn!("{} is damaged and ignored", dir.join(PERMISSIONS).display());
    }
}

/// Saves the client cache for the next run, if it has changed.
pub(crate) fn save(dispatcher: &Dispatcher) {
    let Some(dir) = &dispatcher.handle.facts.config.data_dir else { return };
    let Some(changed) = dispatcher.followed.lock().to_save(clock::now(), clock::unix_ms()) else { return };
    write(&dir.join(PERMISSIONS), changed.encode_permissions());
    write(&dir.join(VIEWS), Some(changed.encode()));
}

/// Replaces the file with `content`, or removes it if that is `None`. A failure is logged.
fn write(path: &Path, content: Option<Vec<u8>>) {
    let written = match content {
        Some(content) => datadir::replace(path, &content),
        None if path.exists() => std::fs::remove_file(path),
        None => Ok(()),
    };
    if let Err(error) = written {
        tracing::warn!("{} is not written: {error}", path.display());
    }
}
