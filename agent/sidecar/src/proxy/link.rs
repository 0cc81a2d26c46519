//! Ends the connections whose peer has vanished, and those whose instance has left the list.
//!
//! `TCP_USER_TIMEOUT` would also end a connection whose peer merely does not read. So the kernel is asked about each connection that
//! has fallen silent.

use super::connections::Connections;
use super::endpoint::Endpoint;
use crate::os::tcp;
use futures_util::task::AtomicWaker;
use lictor_base::sync::lock;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::sync::{Arc, Mutex, Weak};
use std::task::Context;
use tokio::net::TcpStream;

/// Sweeps (one per second) without a sign of the peer, after which the kernel is asked for the socket's state.
const SILENT_SWEEPS: u8 = 5;
/// A peer is gone after this many silent sweeps and `RETRANSMISSIONS_MIN` retransmissions. Neither suffices: kernel
/// settings can make those take 1 s instead of 25 s, and time alone ignores a retransmission that is not yet due.
const SILENT_SWEEPS_MAX: u8 = 32;
const RETRANSMISSIONS_MIN: u8 = 7;

/// The open connections to other machines.
#[derive(Default)]
pub(super) struct Links(Mutex<Vec<Weak<Link>>>);

/// The liveness state of one connection, shared by its `Stream` and the periodic sweep.
pub(super) struct Link {
    pub(super) connections: Arc<Connections>,
    /// The sweeps since the peer was last heard, counted from 1. 0 if all writes are known to be acknowledged.
    silent_sweeps: AtomicU8,
    /// The instance whose removal ends this connection. Empty without `-removal-timeout`.
    instance: Weak<Endpoint>,
    is_removed: AtomicBool,
    waker: AtomicWaker,
}

impl Links {
    /// Wakes the connections that may have to end.
    pub(super) fn sweep(&self, mut is_overdue: impl FnMut(&Arc<Endpoint>) -> bool) {
        let mut open = Vec::new();
        lock(&self.0).retain(|link| link.upgrade().map(|link| open.push(link)).is_some());
        let mut removed = BTreeSet::new();
        for link in open {
            let age = |sweeps: u8| (sweeps > 0).then(|| sweeps.saturating_add(1));
            let is_silent =
                link.silent_sweeps.try_update(Relaxed, Relaxed, age).is_ok_and(|sweeps| sweeps >= SILENT_SWEEPS);
            let overdue = link.instance.upgrade().filter(&mut is_overdue);
            if let Some(instance) = &overdue
                && !link.is_removed.swap(true, Relaxed)
            {
                removed.insert(instance.address.to_string());
            }
            if is_silent || overdue.is_some() {
                link.waker.wake();
            }
        }
        for instance in removed {
            tracing::info!(%instance, "closing the connections to an instance that has left the list");
        }
    }
}

impl Link {
    pub(super) fn new(connections: &Arc<Connections>, instance: Weak<Endpoint>) -> Arc<Self> {
        let link = Arc::new(Self {
            connections: Arc::clone(connections),
            silent_sweeps: AtomicU8::new(0),
            instance,
            is_removed: AtomicBool::new(false),
            waker: AtomicWaker::new(),
        });
        lock(&connections.links.0).push(Arc::downgrade(&link));
        link
    }

    /// Records a read. It shows that the peer is alive, but not that it has acknowledged the last write.
    pub(super) fn note_read(&self) {
        self.silent_sweeps.store(1, Relaxed);
    }

    pub(super) fn note_write(&self) {
        if self.silent_sweeps.load(Relaxed) == 0 {
            self.silent_sweeps.store(1, Relaxed);
        }
    }

    /// Fails if the peer is gone or the instance was removed. Call it whenever a read or a write has to wait.
    pub(super) fn check(&self, socket: &TcpStream, context: &Context<'_>) -> io::Result<()> {
        self.waker.register(context.waker());
        if self.is_removed.load(Relaxed) {
            return Err(io::Error::new(
                ErrorKind::ConnectionAborted,
                "the instance has left the list, and -removal-timeout has passed",
            ));
        }
        if self.silent_sweeps.load(Relaxed) <= SILENT_SWEEPS {
            return Ok(());
        }
        // Where the socket's state is unavailable, only the kernel's own retransmission timeout applies.
        self.judge(tcp::send_state(socket).unwrap_or_default())
    }

    fn judge(&self, state: tcp::SendState) -> io::Result<()> {
        if state.retransmissions == 0 || state.unacknowledged == 0 {
            self.silent_sweeps.store(u8::from(state.unacknowledged > 0), Relaxed);
        }
        let is_gone =
            self.silent_sweeps.load(Relaxed) >= SILENT_SWEEPS_MAX && state.retransmissions >= RETRANSMISSIONS_MIN;
        if is_gone { Err(ErrorKind::TimedOut.into()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_a_time_however_often_the_kernel_retransmits() {
        for (retransmissions, expected) in [(0, None), (6, None), (7, Some(31)), (12, Some(31))] {
            let connections = Arc::<Connections>::default();
            let link = Link::new(&connections, Weak::new());
            link.note_write();
            let end = (1..100).find(|_| {
                connections.links.sweep(|_| false);
                link.judge(tcp::SendState { unacknowledged: 1, retransmissions }).is_err()
            });
            assert_eq!(end, expected, "{retransmissions}");
        }
    }
}
