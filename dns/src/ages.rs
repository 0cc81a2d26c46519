//! Tracks how long each service has been unchanged. An adaptive TTL is at most that long, because one change is often
//! followed by another.

use crate::lock;
use lictor_catalog::Index;
use std::collections::HashMap;
use std::sync::Mutex;

/// Maximum number of tracked services. Beyond it, all ages start again at 0.
const SERVICES_MAX: usize = 4096;

/// For each queried service, the index of its last change and the Unix time at which that index was first seen.
#[derive(Debug, Default)]
pub struct Ages(Mutex<HashMap<String, (Index, u32)>>);

impl Ages {
    /// The number of seconds for which a service has been seen unchanged. `changed` is the index of its last change.
    pub(crate) fn of(&self, service: &str, changed: Index, now_unix: u32) -> u32 {
        let mut known = lock(&self.0);
        match known.get_mut(service) {
            Some((seen, since)) if *seen == changed => return now_unix.saturating_sub(*since),
            Some(known) => *known = (changed, now_unix),
            None => {
                if known.len() >= SERVICES_MAX {
                    known.clear();
                }
                known.insert(service.to_owned(), (changed, now_unix));
            }
        }
        0
    }
}
