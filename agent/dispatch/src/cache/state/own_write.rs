//! Lets the clients of an agent read what it has written, although its subscription may not have delivered that yet.
//!
//! A write hides all views, so look-ups fetch theirs. Once a fetch has shown that the subscription's server has the write,
//! one early heartbeat confirms all unchanged views. Otherwise each name would need a fetch after each write.

use super::Entries;
use super::view::CachedView;
use lictor_api::rpc::views::Update;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a subscription may take to deliver this agent's own write.
const DELIVERY_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(super) struct OwnWrite {
    acknowledged: Instant,
    progress: Progress,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Progress {
    Acknowledged,
    /// The server at this address has the write. A fetch does not show the write's index: a large view is evaluated
    /// once for many agents, so the response may have a lower one.
    AppliedAt(SocketAddr),
    /// A look-up has since found its view hidden by the write, so an early heartbeat to this server is due.
    HeartbeatDue(SocketAddr),
    /// The early heartbeat was sent at this time.
    HeartbeatSent(u64),
    IncludedIn(Index),
}

impl OwnWrite {
    fn is_recent(&self, now: Instant) -> bool {
        now.since(self.acknowledged) <= DELIVERY_MAX
    }

    /// Whether a view may lack the write.
    pub(super) fn hides(&self, view: &CachedView, now: Instant) -> bool {
        self.is_recent(now)
            && !view.confirmed.age(self.acknowledged).is_zero()
            && !matches!(self.progress, Progress::IncludedIn(index) if view.index >= index)
    }

    pub(super) const fn note_miss(&mut self) {
        if let Progress::AppliedAt(server) = self.progress {
            self.progress = Progress::HeartbeatDue(server);
        }
    }

    pub(super) fn note_response(&mut self, update: &Update) {
        if self.progress == Progress::HeartbeatSent(update.request)
            && let Some(index) = update.stamp.index
        {
            self.progress = Progress::IncludedIn(index);
        }
    }
}

impl Entries {
    /// Notes a write by this agent, which its clients expect to read at once.
    pub(crate) const fn wrote(&mut self, now: Instant) {
        self.own_write = Some(OwnWrite { acknowledged: now, progress: Progress::Acknowledged });
    }

    /// The time of this agent's last write, while subscriptions may still lack it.
    pub(crate) fn recent_write(&self, now: Instant) -> Option<Instant> {
        self.own_write.filter(|write| write.is_recent(now)).map(|write| write.acknowledged)
    }

    /// Notes that `server` had all committed writes when it served the fetch that was sent at `requested`.
    pub(crate) fn note_current(&mut self, server: SocketAddr, requested: Instant) {
        if let Some(write) = &mut self.own_write
            && write.progress == Progress::Acknowledged
            && requested >= write.acknowledged
        {
            write.progress = Progress::AppliedAt(server);
        }
    }

    /// The timestamp for a heartbeat to `server`, if one is to be sent: when it `is_due`, or once early for each write.
    pub(crate) fn next_heartbeat(&mut self, server: SocketAddr, is_due: bool, now: Instant) -> Option<u64> {
        let write = self.own_write.filter(|write| write.progress == Progress::HeartbeatDue(server));
        let sent = (is_due || write.is_some()).then(|| self.next_request(now))?;
        if let Some(write) = write {
            self.own_write = Some(OwnWrite { progress: Progress::HeartbeatSent(sent), ..write });
        }
        Some(sent)
    }
}
