//! Keys that cannot be locked yet, because the session that held them ended without releasing them: its owner may still
//! believe that it has the lock, and have writes under way (lock-delay; Burrows, "The Chubby lock service", OSDI 2006,
//! §2.4).

use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

/// Maximum number of expired lock-delays that one command removes.
const REAPED_AT_ONCE: usize = 256;

/// The keys under a lock-delay, each with the log time in ms until which it cannot be locked.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Delays {
    rows: OrdMap<Arc<str>, u64>,
    /// The same rows, ordered by their end.
    by_end: OrdSet<(u64, Arc<str>)>,
}

impl Delays {
    pub(crate) fn rows(&self) -> &OrdMap<Arc<str>, u64> {
        &self.rows
    }

    /// Whether the key cannot be locked now.
    pub(crate) fn is_delayed(&self, key: &str, now_ms: u64) -> bool {
        self.rows.get(key).is_some_and(|until_ms| now_ms < *until_ms)
    }

    pub(crate) fn insert(&mut self, key: Arc<str>, until_ms: u64) {
        if let Some(former) = self.rows.insert(Arc::clone(&key), until_ms) {
            self.by_end.remove(&(former, Arc::clone(&key)));
        }
        self.by_end.insert((until_ms, key));
    }

    /// Converts the end of every lock-delay with `time`, from one log's clock to another's.
    pub(crate) fn carry_over(&mut self, time: impl Fn(u64) -> u64) {
        for (key, until_ms) in &self.rows.clone() {
            self.insert(Arc::clone(key), time(*until_ms));
        }
    }

    /// Removes expired delays. Log time decides, so every server removes the same ones at the same command.
    pub(crate) fn reap(&mut self, now_ms: u64) {
        for _ in 0..REAPED_AT_ONCE {
            let Some(first) = self.by_end.get_min().filter(|(until_ms, _)| *until_ms <= now_ms).cloned() else {
                return;
            };
            self.by_end.remove(&first);
            self.rows.remove(&*first.1);
        }
    }
}
