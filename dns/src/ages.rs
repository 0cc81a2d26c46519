//! Since when services are as they are, for answers that may be cached for no longer than that: after a change, the next one is
//! often near.

use crate::lock;
use lictor_catalog::Index;
use std::collections::HashMap;
use std::sync::Mutex;

/// Maximum number of services whose age is known. When there are more, all are new again.
const KEPT_MAX: usize = 4096;

/// The services that were asked for: each with the index of its last change, and the second in which that was first seen.
#[derive(Debug, Default)]
pub struct Ages(Mutex<HashMap<String, (Index, u32)>>);

impl Ages {
    /// For how many seconds a service has been seen as it is. `changed`: the index of its last change.
    pub(crate) fn of(&self, service: &str, changed: Index, now_unix: u32) -> u32 {
        let mut known = lock(&self.0);
        match known.get_mut(service) {
            Some((seen, since)) if *seen == changed => return now_unix.saturating_sub(*since),
            Some(known) => *known = (changed, now_unix),
            None => {
                if known.len() >= KEPT_MAX {
                    known.clear();
                }
                known.insert(service.to_owned(), (changed, now_unix));
            }
        }
        0
    }
}
