//! Ends the connections whose peer has vanished, and those whose instance has left the list.
//!
//! `TCP_USER_TIMEOUT` would also end a connection whose peer merely does not read. So the kernel is asked about each connection that
//! has fallen silent.

use super::endpoint::Endpoint;
use crate::os::tcp::{self, SendState};
use futures_util::task::AtomicWaker;
use lictor_base::sync::lock;
use socket2::SockRef;
use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::sync::{Arc, Mutex, Weak};
use std::task::Context;
use std::time::Duration;
use tokio::net::TcpStream;

/// After so many sweeps of silence, the kernel is asked.
const SILENT_SWEEPS: u8 = 5;
/// With their backoff, these take 25 s in a local network.
const RETRANSMISSIONS_MAX: u8 = 7;
/// The limit where the kernel cannot be asked. It is long, since it also applies to a peer that does not read.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(300);

/// The open connections to other machines.
#[derive(Default)]
pub(super) struct Links(Mutex<Vec<Weak<Link>>>);

/// What a stream shares with the sweep.
#[derive(Default)]
pub(super) struct Link {
    /// Counts from 1 since the peer was last heard. 0 if all writes are known to be acknowledged.
    silent_sweeps: AtomicU8,
    /// Set if the connection ends after its instance has left the list.
    instance: Weak<Endpoint>,
    is_removed: AtomicBool,
    waker: AtomicWaker,
}

impl Links {
    pub(super) fn add(&self, instance: Weak<Endpoint>) -> Arc<Link> {
        let link = Arc::new(Link { instance, ..Link::default() });
        lock(&self.0).push(Arc::downgrade(&link));
        link
    }

    /// Wakes the connections that may have to end.
    pub(super) fn sweep(&self, mut is_overdue: impl FnMut(&Arc<Endpoint>) -> bool) {
        let mut open = Vec::new();
        lock(&self.0).retain(|link| link.upgrade().map(|link| open.push(link)).is_some());
        for link in open {
            let age = |sweeps: u8| (sweeps > 0).then(|| sweeps.saturating_add(1));
            let is_silent =
                link.silent_sweeps.fetch_update(Relaxed, Relaxed, age).is_ok_and(|sweeps| sweeps >= SILENT_SWEEPS);
            let is_removed = link.instance.upgrade().is_some_and(|instance| is_overdue(&instance));
            link.is_removed.fetch_or(is_removed, Relaxed);
            if is_silent || is_removed {
                link.waker.wake();
            }
        }
    }
}

impl Link {
    /// The peer is alive, but may not have acknowledged the last write.
    pub(super) fn note_read(&self) {
        self.silent_sweeps.store(1, Relaxed);
    }

    pub(super) fn note_write(&self) {
        if self.silent_sweeps.load(Relaxed) == 0 {
            self.silent_sweeps.store(1, Relaxed);
        }
    }

    /// Call it when a read or a write has to wait, which fails instead if the connection must end.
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
        let state = tcp::send_state(socket);
        self.silent_sweeps.store(u8::from(matches!(state, Ok(SendState { unacknowledged: 1.., .. }))), Relaxed);
        match state {
            Ok(state) if state.retransmissions >= RETRANSMISSIONS_MAX => Err(ErrorKind::TimedOut.into()),
            Ok(_) => Ok(()),
            Err(_) => tcp::set_acknowledgement_timeout(&SockRef::from(socket), FALLBACK_TIMEOUT),
        }
    }
}
