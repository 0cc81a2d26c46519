//! Runs `sync/reboot.rs` with the file that names the boot in which the agent has last run.

use crate::driver::dispatch::Dispatcher;
use crate::os::machine;
use crate::storage::deferred;
use lictor_dispatch::sync::reboot;
use std::path::Path;
use std::sync::Arc;

const FILE: &str = "boot-id";

/// Reads the file at once. Without it, or without an ID of this boot, a reboot is not known and ends nothing.
pub(crate) fn start(dispatcher: Arc<Dispatcher>) -> impl Future<Output = ()> {
    let path = dispatcher.handle.facts.config.data_dir.as_ref().map(|dir| dir.join(FILE));
    let last = path.as_ref().and_then(|path| std::fs::read_to_string(path).ok()).filter(|id| !id.is_empty());
    let current = machine::exact_boot_id().filter(|id| Some(id) != last.as_ref());
    reboot::prepare(&*dispatcher, last.is_some() && current.is_some());
    let record = async {
        if let Some((path, id)) = path.zip(current) {
            let _has_panicked = tokio::task::spawn_blocking(move || save(&path, &id)).await;
        }
    };
    async move { reboot::run(&*dispatcher, record).await }
}

fn save(path: &Path, id: &str) {
    if let Err(error) = deferred::replace(path, id.as_bytes()) {
        tracing::warn!("{} is not written, so the next reboot may end no sessions: {error}", path.display());
        // With the former ID, a mere restart of the agent would end them.
        let _ = std::fs::remove_file(path);
    }
}
