//! Detects a reboot of the machine by the boot ID saved in the data directory, and runs `sync/reboot.rs`.

use crate::driver::dispatch::Dispatcher;
use crate::os::machine;
use crate::storage::deferred;
use lictor_dispatch::sync::reboot;
use std::path::Path;
use std::sync::Arc;

const FILE: &str = "boot-id";

/// Compares the saved boot ID with the current one, and returns the task that ends this node's sessions after a reboot.
/// If either ID is unknown, no reboot is assumed.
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
        // With the old boot ID in the file, a mere restart of the agent would look like a reboot and end the sessions.
        let _ = std::fs::remove_file(path);
    }
}
