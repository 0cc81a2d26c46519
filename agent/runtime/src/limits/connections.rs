//! Limits the open connections of each client address.

use lictor_base::sync::lock;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// Number of open connections of each address (`limits.http_max_conns_per_client`).
#[derive(Debug)]
pub struct Connections {
    /// 0 for no limit.
    max: AtomicUsize,
    open: Mutex<HashMap<IpAddr, usize>>,
}

impl Connections {
    pub fn new(max: usize) -> Self {
        Self { max: AtomicUsize::new(max), open: Mutex::default() }
    }

    /// Changes the limit. Open connections stay.
    pub fn limit(&self, max: usize) {
        self.max.store(max, Ordering::Relaxed);
    }

    pub(crate) fn enter(self: &Arc<Self>, from: IpAddr) -> Option<Seat> {
        let mut open = lock(&self.open);
        let count = open.entry(from).or_default();
        let max = self.max.load(Ordering::Relaxed);
        if max > 0 && *count >= max {
            return None;
        }
        *count += 1;
        Some(Seat { connections: Arc::clone(self), from })
    }
}

/// One open connection, counted until it is dropped.
pub(crate) struct Seat {
    connections: Arc<Connections>,
    from: IpAddr,
}

impl Drop for Seat {
    fn drop(&mut self) {
        let mut open = lock(&self.connections.open);
        if let Some(count) = open.get_mut(&self.from) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.from);
            }
        }
    }
}
