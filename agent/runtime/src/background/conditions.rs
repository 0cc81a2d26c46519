//! Runs the examination of this agent (`tasks/conditions.rs`), with its certificates and its disk.

use crate::driver::dispatch::Dispatcher;
use crate::tls::Tls;
use lictor_api::tasks;
use lictor_catalog::model::{Condition, ConditionKind};
use std::path::Path;
use std::sync::Arc;

/// A disk is almost full with less than this share free, and less than this many bytes.
const LOW_DIVISOR: u64 = 20;
const LOW_BYTES: u64 = 1 << 30;
/// With fewer free bytes, the next transaction may fail.
const FULL_BYTES: u64 = 64 << 10;

pub(crate) async fn run(dispatcher: Arc<Dispatcher>, tls: Arc<Tls>) {
    let data_dir = &dispatcher.handle.facts.config.data_dir;
    let machine = || async {
        let mut found = tls.conditions();
        if let Some(dir) = data_dir.clone() {
            // A stalled disk blocks the call.
            found.extend(tokio::task::spawn_blocking(move || of_disk(&dir)).await.ok().flatten());
        }
        found
    };
    tasks::conditions::run(&*dispatcher, &dispatcher.handle.meter.conditions, machine).await;
}

/// The condition of the file system that holds the data directory.
#[must_use]
pub fn of_disk(data_dir: &Path) -> Option<Condition> {
    let stats = nix::sys::statvfs::statvfs(data_dir).ok()?;
    let bytes = |blocks| u128::from(blocks) * u128::from(stats.fragment_size());
    // Root may also use the reserved blocks.
    let free = if nix::unistd::geteuid().is_root() { stats.blocks_free() } else { stats.blocks_available() };
    let (free, size) = (u64::try_from(bytes(free)).ok()?, u64::try_from(bytes(stats.blocks())).ok()?);
    let has_inodes = stats.files() == 0 || stats.files_available() > 0;
    let (kind, state) = judge(free, size, has_inodes)?;
    Some(Condition::new(kind, format!("the file system of {} {state}", data_dir.display())))
}

/// The text has no numbers, which would change with every write.
fn judge(free: u64, size: u64, has_inodes: bool) -> Option<(ConditionKind, &'static str)> {
    match () {
        // Some file systems report no size.
        () if size == 0 => None,
        () if free < FULL_BYTES => Some((ConditionKind::DiskFull, "has no space left")),
        () if !has_inodes => Some((ConditionKind::DiskFull, "has no inodes left")),
        () if free < LOW_BYTES.min(size / LOW_DIVISOR) => Some((ConditionKind::DiskLow, "is more than 95 % full")),
        () => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_low_by_its_share_and_by_its_bytes() {
        let kind = |free, size, has_inodes| judge(free, size, has_inodes).map(|(kind, _)| kind);
        assert_eq!(kind(2 << 20, 16 << 20, true), None, "a small disk");
        assert_eq!(kind(2 << 30, 1 << 40, true), None, "a large disk");
        assert_eq!(kind(0, 0, true), None);
        assert_eq!(kind(100 << 20, 10 << 30, true), Some(ConditionKind::DiskLow));
        assert_eq!(kind(4096, 16 << 20, true), Some(ConditionKind::DiskFull));
        assert_eq!(kind(5 << 30, 10 << 30, false), Some(ConditionKind::DiskFull));
    }
}
