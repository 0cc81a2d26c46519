//! Limits the open connections of each client address.
//!
//! A watcher is a connection that has carried a blocking query. Unless the limit is configured, watchers have a
//! separate limit, so that a scraper cannot lock out the other programs of its machine. Connections to a shared port
//! then count only toward the total of watchers, since they come from a load balancer.

use crate::os::open_files;
use lictor_base::sync::lock;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Maximum number of watchers from one address. All addresses together may use half of the limit of open files.
const WATCHERS_MAX: usize = 4096;
/// How often a request retries to get an ordinary slot before it is refused. Slots may free up soon: a scraper's new
/// connections each hold one only until their blocking query is read.
const ATTEMPTS: u32 = 10;
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(50);

/// Number of open connections of each address (`limits.http_max_conns_per_client`).
#[derive(Debug)]
pub struct ConnectionLimiter {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Maximum number of ordinary connections from one address; 0 for no limit.
    max: usize,
    /// Maximum number of watchers from all addresses together; 0 if watchers count as ordinary connections.
    watchers_max: usize,
    watchers: usize,
    open: HashMap<IpAddr, Counts>,
}

#[derive(Debug, Default, PartialEq)]
struct Counts {
    ordinary: usize,
    watchers: usize,
}

/// The kind of HTTP port that a client has connected to.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Port {
    Ordinary,
    /// A port that applications on other machines, without an agent of their own, share.
    Shared,
}

/// The limit that a connection counts toward.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Ordinary,
    /// The connection has carried a blocking query. It keeps this slot between its queries.
    Watcher,
    /// The connection takes a watcher's slot until its first request shows whether it is a blocking query.
    Undecided,
    /// A connection to the shared port, which may come through a load balancer. It counts toward the total of watchers,
    /// and toward the limit of no address.
    Balanced,
}

#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
pub(crate) enum LimitError {
    #[error("too many open connections; close some or raise limits.http_max_conns_per_client")]
    Connections,
    #[error(
        "too many open connections for blocking queries; close some or set limits.http_max_conns_per_client higher"
    )]
    Watchers,
}

impl State {
    fn take(&mut self, from: IpAddr, place: Place) -> bool {
        if place == Place::Balanced {
            let has_room = self.watchers < self.watchers_max;
            self.watchers += usize::from(has_room);
            return has_room;
        }

        let counts = self.open.entry(from).or_default();
        if place == Place::Ordinary {
            let has_room = self.max == 0 || counts.ordinary < self.max;
            counts.ordinary += usize::from(has_room);
            return has_room;
        }

        let has_room = counts.watchers < WATCHERS_MAX && self.watchers < self.watchers_max;
        counts.watchers += usize::from(has_room);
        self.watchers += usize::from(has_room);
        has_room
    }

    fn release(&mut self, from: IpAddr, place: Place) {
        if place == Place::Balanced {
            self.watchers -= 1;
            return;
        }
        let Some(counts) = self.open.get_mut(&from) else { return };
        if place == Place::Ordinary {
            counts.ordinary -= 1;
        } else {
            counts.watchers -= 1;
            self.watchers -= 1;
        }
        if *counts == Counts::default() {
            self.open.remove(&from);
        }
    }

    /// Whether an address has many watchers and over half of its ordinary slots in use. Further watchers are refused.
    fn is_half_full(&self, from: IpAddr) -> bool {
        self.open.get(&from).is_some_and(|counts| counts.watchers >= self.max.max(1) && counts.ordinary > self.max / 2)
    }
}

impl ConnectionLimiter {
    pub(crate) fn new(max: usize) -> Self {
        Self { state: Mutex::new(State { max, ..State::default() }) }
    }

    /// Changes the limit. Open connections stay.
    pub(crate) fn limit(&self, max: usize) {
        lock(&self.state).max = max;
    }

    /// Sets whether the connections of blocking queries have a limit of their own.
    pub(crate) fn separate_watchers(&self, are_separate: bool) {
        let files = open_files::limit().map_or(WATCHERS_MAX, |files| usize::try_from(files / 2).unwrap_or(usize::MAX));
        lock(&self.state).watchers_max = if are_separate { files } else { 0 };
    }

    pub(crate) fn acquire(self: &Arc<Self>, port: Port, from: IpAddr) -> Option<ConnectionPermit> {
        let places = match port {
            Port::Ordinary => [Place::Ordinary, Place::Undecided],
            Port::Shared => [Place::Balanced, Place::Ordinary],
        };
        let mut state = lock(&self.state);
        let place = places.into_iter().find(|place| state.take(from, *place))?;
        Some(ConnectionPermit { connections: Arc::clone(self), port, from, place: Mutex::new(place) })
    }
}

/// One open connection, counted until it is dropped.
pub(crate) struct ConnectionPermit {
    connections: Arc<ConnectionLimiter>,
    port: Port,
    from: IpAddr,
    place: Mutex<Place>,
}

impl ConnectionPermit {
    pub(crate) const fn address(&self) -> IpAddr {
        self.from
    }

    pub(crate) const fn port(&self) -> Port {
        self.port
    }

    /// Moves the connection to the slot that its request needs, or refuses the request. `is_watch`: a blocking query.
    pub(crate) async fn admit(&self, is_watch: bool) -> Result<(), LimitError> {
        for _ in 0..ATTEMPTS {
            match self.try_admit(is_watch) {
                // Box the timer, so that it does not enlarge the future of every blocking query.
                Err(LimitError::Connections) => Box::pin(tokio::time::sleep(ATTEMPT_INTERVAL)).await,
                result => return result,
            }
        }
        self.try_admit(is_watch)
    }

    fn try_admit(&self, is_watch: bool) -> Result<(), LimitError> {
        let mut place = lock(&self.place);
        let wanted = match (*place, is_watch) {
            (Place::Watcher | Place::Balanced, _) | (Place::Ordinary, false) => return Ok(()),
            (Place::Undecided, true) => {
                *place = Place::Watcher;
                return Ok(());
            }
            (Place::Undecided, false) => Place::Ordinary,
            (Place::Ordinary, true) => Place::Watcher,
        };

        let mut state = lock(&self.connections.state);
        if state.take(self.from, wanted) {
            state.release(self.from, std::mem::replace(&mut *place, wanted));
            return Ok(());
        }
        match wanted {
            Place::Watcher if state.is_half_full(self.from) => Err(LimitError::Watchers),
            Place::Watcher => Ok(()),
            Place::Ordinary | Place::Undecided | Place::Balanced => Err(LimitError::Connections),
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let place = *lock(&self.place);
        lock(&self.connections.state).release(self.from, place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn limiter(watchers_max: usize) -> Arc<ConnectionLimiter> {
        Arc::new(ConnectionLimiter { state: Mutex::new(State { max: 4, watchers_max, ..State::default() }) })
    }

    /// Opens connections with one request each until one is refused.
    fn fill(limiter: &Arc<ConnectionLimiter>, is_watch: bool) -> Vec<ConnectionPermit> {
        std::iter::from_fn(|| {
            limiter.acquire(Port::Ordinary, CLIENT).filter(|permit| permit.try_admit(is_watch).is_ok())
        })
        .collect()
    }

    #[test]
    fn watchers_are_bounded_and_leave_room_for_other_requests() {
        for (watchers_max, expected) in [(10, 12), (100_000, WATCHERS_MAX + 2)] {
            let limiter = limiter(watchers_max);
            let watchers = fill(&limiter, true);
            assert_eq!((watchers.len(), fill(&limiter, false).len()), (expected, 2));
            assert_eq!(watchers[0].try_admit(false), Ok(()));
            let other = || {
                limiter.acquire(Port::Ordinary, [10, 0, 0, 1].into()).filter(|permit| permit.try_admit(true).is_ok())
            };
            assert!(Vec::from_iter(std::iter::from_fn(other)).len() >= 4, "another address keeps its own limit");
            drop(watchers);
            let state = lock(&limiter.state);
            assert_eq!((state.open.len(), state.watchers), (0, 0));
        }
    }

    #[test]
    fn a_connection_beyond_the_limit_may_only_watch_until_another_closes() {
        let limiter = limiter(10);
        let mut ordinary = fill(&limiter, false);
        assert_eq!((ordinary.len(), fill(&limiter, true).len()), (4, 10));
        let extra = limiter.acquire(Port::Ordinary, CLIENT).unwrap();
        assert_eq!(extra.try_admit(false), Err(LimitError::Connections));
        ordinary.pop();
        assert_eq!(extra.try_admit(false), Ok(()));
    }

    #[test]
    fn a_configured_limit_counts_every_connection() {
        let limiter = limiter(0);
        let watchers = fill(&limiter, true);
        assert_eq!((watchers.len(), fill(&limiter, false).len()), (4, 0));
    }
}
