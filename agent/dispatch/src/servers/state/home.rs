//! The home server of a client agent: the one that it stays connected to, and that forwards its own writes.

use futures_util::task::AtomicWaker;
use lictor_api::rpc::views::{HomeStatus, Registration};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_gossip::Member;
use std::net::SocketAddr;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;
use uuid::Uuid;

/// An agent with more writes than this in a second sends the others to the leader itself.
const WRITES_PER_SECOND: u32 = 16;

#[derive(Debug, Default)]
pub(crate) struct Home {
    state: Mutex<State>,
    heartbeat_reader: AtomicWaker,
}

// `AtomicWaker` does not declare it, but a panic cannot leave it inconsistent.
impl RefUnwindSafe for Home {}

#[derive(Debug, Default)]
struct State {
    /// The live servers when one was last assigned, in order.
    servers: Vec<SocketAddr>,
    assigned: Option<SocketAddr>,
    /// The server to which the agent is subscribed, or has last tried to subscribe.
    current: Option<SocketAddr>,
    heartbeat: Option<Heartbeat>,
    is_heartbeat_unread: bool,
    /// The server that has last reported its state, and when a leader had confirmed that.
    confirmation: Option<(SocketAddr, Instant)>,
    /// The start of the current second, and the writes in it.
    writes: (Instant, u32),
}

/// The response to a heartbeat, from a server that is in contact with a leader.
#[derive(Clone, Debug)]
pub(crate) struct Heartbeat {
    pub(crate) server: SocketAddr,
    pub(crate) requested: Instant,
    pub(crate) registration: Registration,
    /// `None` from an earlier release.
    pub(crate) status: Option<Arc<HomeStatus>>,
    /// How far this machine's clock is ahead of the server's, if there is a status.
    pub(crate) ahead_ms: i128,
}

impl Home {
    /// The server that this agent should use, so that all have about the same number of agents. It changes only when
    /// that server fails, or when another appears and takes its share.
    pub(crate) fn assigned(&self, servers: &[SocketAddr], members: &[Member], own_id: Uuid) -> Option<SocketAddr> {
        let mut servers = servers.to_vec();
        servers.sort_unstable();
        let mut state = lock(&self.state);
        if servers != state.servers {
            // Unlike a hash, the rank divides even a few agents evenly.
            let rank = members.iter().filter(|member| member.is_live() && member.id < own_id && !member.is_server());
            let preferred = rank.count().checked_rem(servers.len()).map(|position| servers[position]);
            let is_listed = state.assigned.is_some_and(|assigned| servers.contains(&assigned));
            if !is_listed || preferred.is_some_and(|preferred| !state.servers.contains(&preferred)) {
                state.assigned = preferred;
            }
            state.servers = servers;
        }
        state.assigned
    }

    pub(crate) fn current(&self) -> Option<SocketAddr> {
        lock(&self.state).current
    }

    pub(crate) fn set_current(&self, server: SocketAddr) {
        lock(&self.state).current = Some(server);
    }

    /// `None` when the subscription has ended, or its server has no leader.
    pub(crate) fn set_heartbeat(&self, heartbeat: Option<Heartbeat>) {
        let mut state = lock(&self.state);
        if let Some(Heartbeat { server, requested, registration, .. }) = heartbeat {
            state.confirmation = Some((server, requested - registration.stamp.age));
        }
        state.is_heartbeat_unread = heartbeat.is_some();
        state.heartbeat = heartbeat;
        drop(state);
        self.heartbeat_reader.wake();
    }

    /// The last heartbeat. The subscription ends if the next one is overdue.
    pub(crate) fn heartbeat(&self) -> Option<Heartbeat> {
        lock(&self.state).heartbeat.clone()
    }

    /// Waits for the next heartbeat. Only one task may do so.
    pub(crate) async fn next_heartbeat(&self) {
        std::future::poll_fn(|context| {
            self.heartbeat_reader.register(context.waker());
            let is_unread = std::mem::take(&mut lock(&self.state).is_heartbeat_unread);
            if is_unread { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    pub(crate) fn note_confirmation(&self, server: SocketAddr, confirmed: Instant) {
        lock(&self.state).confirmation = Some((server, confirmed));
    }

    /// Whether this server is known to have been in contact with a leader since then.
    pub(crate) fn is_confirmed_since(&self, server: SocketAddr, since: Instant) -> bool {
        lock(&self.state).confirmation.is_some_and(|(last, confirmed)| last == server && confirmed >= since)
    }

    /// Counts a write of this agent. Returns whether there are so many that a connection to the leader is worth it.
    pub(crate) fn count_write(&self, now: Instant) -> bool {
        let (since, count) = &mut lock(&self.state).writes;
        if now.since(*since) >= Duration::from_secs(1) {
            *since = now;
            *count = 0;
        }
        *count += 1;
        *count > WRITES_PER_SECOND
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_gossip::MemberStatus;

    #[test]
    fn a_returning_server_takes_its_share_and_the_other_agents_stay() {
        let servers = [1, 2, 3].map(|port| SocketAddr::from(([10, 0, 0, 1], port)));
        let member = |id| Member {
            id: Uuid::from_u128(id),
            name: "agent".into(),
            address: servers[0],
            status: MemberStatus::Alive,
            tags: Arc::default(),
        };
        let members = Vec::from_iter((0..12).map(member));
        let homes = Vec::from_iter(members.iter().map(|member| (Home::default(), member.id)));
        let assign = |servers: &[SocketAddr]| {
            Vec::from_iter(homes.iter().map(|(home, id)| home.assigned(servers, &members, *id).unwrap()))
        };
        let counts =
            |assigned: &[SocketAddr]| servers.map(|server| assigned.iter().filter(|to| **to == server).count());
        let first = assign(&servers);
        assert_eq!(counts(&first), [4, 4, 4]);
        let during = assign(&servers[1..]);
        assert_eq!(counts(&during), [0, 6, 6]);
        assert!(first.iter().zip(&during).all(|(before, after)| before == after || *before == servers[0]));
        assert_eq!(assign(&servers), first);
        assert_eq!(homes[0].0.assigned(&[], &members, homes[0].1), None);
    }
}
