//! Limits the open connections of each client address.

use lictor_base::sync::lock;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

/// Number of open connections of each address (`limits.http_max_conns_per_client`).
#[derive(Debug)]
pub struct ConnectionLimiter {
    /// 0 for no limit.
    max: AtomicUsize,
    open: Mutex<HashMap<IpAddr, usize>>,
}

impl ConnectionLimiter {
    pub fn new(max: usize) -> Self {
        Self { max: AtomicUsize::new(max), open: Mutex::default() }
    }

    /// Changes the limit. Open connections stay.
    pub fn limit(&self, max: usize) {
        self.max.store(max, Ordering::Relaxed);
    }

    pub(crate) fn acquire(self: &Arc<Self>, from: IpAddr) -> Option<ConnectionPermit> {
        let mut open = lock(&self.open);
        let count = open.entry(from).or_default();
        let max = self.max.load(Ordering::Relaxed);
        if max > 0 && *count >= max {
            return None;
        }
        *count += 1;
        Some(ConnectionPermit { connections: Arc::clone(self), from })
    }
}

/// One open connection, counted until it is dropped.
pub(crate) struct ConnectionPermit {
    connections: Arc<ConnectionLimiter>,
    from: IpAddr,
}

impl Drop for ConnectionPermit {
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
