//! Shared connections to servers, opened when needed. One caller opens a connection while the others wait for it. A
//! broken connection is forgotten, and the next call opens another.

use super::client::Sender;
use crate::limits::pacing::Pacer;
use lictor_api::rpc::{Failed, Paths};
use lictor_base::sync::lock;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::sync::OnceCell;

/// Maximum number of concurrent calls on one connection; further calls get another. Servers allow twice as many, so
/// that no call waits for a free stream.
pub(super) const CALLS_MAX: usize = 8192;

/// Kind of calls on a connection: short calls must not queue behind waiting ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Class {
    Short,
    Waiting,
    /// Not shared. Its frames are small, so that a large update shows progress on a slow link.
    Subscription,
    /// To another datacenter. Probes and calls share it, so that a probe shows whether calls get through.
    Remote,
    /// Further probes, while an upload may delay those.
    RemoteProbe,
}

impl Class {
    pub(super) const fn is_remote(self) -> bool {
        matches!(self, Self::Remote | Self::RemoteProbe)
    }
}

/// An open connection, and what the server at its end serves.
#[derive(Clone, Debug)]
pub(super) struct Link {
    pub(super) sender: Sender,
    pub(super) paths: Arc<Paths>,
    /// Only to another datacenter.
    pub(super) pacer: Option<Pacer>,
}

/// A connection, or the attempt to open one. Each call holds a reference until it is answered, so the references count
/// the calls.
pub(super) type Line = Arc<OnceCell<Result<Link, Failed>>>;

/// All shared connections.
#[derive(Debug, Default)]
pub(super) struct Lines(Mutex<HashMap<(SocketAddr, Class), Vec<Line>>>);

/// Whether it is open, or being opened by a caller that still waits for it.
fn is_of_use(line: &Line) -> bool {
    match line.get() {
        Some(Ok(link)) => !link.sender.is_closed(),
        Some(Err(_)) => false,
        None => Arc::strong_count(line) > 1,
    }
}

impl Lines {
    /// A connection to this server with room for one more call.
    pub(super) fn line(&self, to: SocketAddr, class: Class) -> Line {
        let mut lines = lock(&self.0);
        let with_room = |line: &&Line| is_of_use(line) && Arc::strong_count(line) <= CALLS_MAX;
        if let Some(own) = lines.get_mut(&(to, class)) {
            // Additional connections are closed when they have no calls left.
            while own.len() > 1 && own.last().is_some_and(|last| Arc::strong_count(last) == 1) {
                own.pop();
            }
            if let Some(line) = own.iter().find(with_room) {
                return Arc::clone(line);
            }
        }
        // Also forget the connections to servers that have moved or gone.
        lines.retain(|_, lines| {
            lines.retain(is_of_use);
            !lines.is_empty()
        });
        let line = Line::default();
        lines.entry((to, class)).or_default().push(Arc::clone(&line));
        line
    }

    pub(super) fn clear(&self) {
        lock(&self.0).clear();
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        lock(&self.0).values().map(Vec::len).sum()
    }
}
