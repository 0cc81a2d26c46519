//! Looks for dead members, so that partitions heal. A list is sent only to an agent that has responded to a short
//! request, since the address may belong to another machine by now.

use super::core::Gossip;
use super::exchange::DialPurpose;
use super::identity::Identity;
use super::output::JoinError;
use super::table::Entry;
use super::wire::{JoinRefused, Request, Response};
use lictor_base::time::Instant;
use std::net::SocketAddr;
use uuid::Uuid;

/// How often all live members together ping one dead member in a reconnect period.
const PINGS_PER_PERIOD: u64 = 6;

impl Gossip {
    /// Pings a random dead member, with a probability that rises with the ratio of dead members to live ones.
    pub(super) fn reconnect(&mut self, now: Instant) {
        let is_dead = |entry: &&Entry| !entry.is_live() && !entry.has_left() && !entry.pruned;
        let dead: Vec<Identity> = self.table.entries.values().filter(is_dead).map(|entry| entry.identity).collect();
        let count = dead.len() as u64;
        if self.rng.below(self.table.live_count() as u64 + 1) < PINGS_PER_PERIOD * count
            && let Some(&target) = dead.get(self.rng.below(count) as usize)
        {
            let request = Request::Ping { target: target.id, suspected: None };
            self.dial(now, target.address, DialPurpose::Reconnect(target), request);
        }
    }

    pub(super) fn on_reconnect_response(
        &mut self,
        now: Instant,
        target: Identity,
        response: &Result<Response, JoinError>,
    ) {
        match response {
            // A push/pull heals a partition on both sides.
            Ok(Response::Pong { .. }) => self.push_pull_with(now, target.id, target.address, false),
            // The member may have changed its cluster or its ID, which a push/pull finds out.
            Ok(Response::Refused(JoinRefused::NotMe)) => self.exchange_own_rows(now, target.id, target.address),
            _ => {}
        }
    }

    /// Contacts the agent that now listens at this member's address. If it has the same name, it may be the same
    /// machine with an emptied data directory. It refuses if it has another cluster, or its own `retry_join`.
    pub(super) fn push_pull_by_name(&mut self, now: Instant, former: Uuid) {
        let (Some(entry), Some(meta)) = (self.table.get(former), self.table.metas.get(&former)) else { return };
        let address = entry.identity.address;
        let request = Request::PushPullByName { name: meta.name.clone(), state: self.own_row_state() };
        self.dial(now, address, DialPurpose::Namesake(address), request);
    }

    pub(super) fn on_namesake_response(
        &mut self,
        now: Instant,
        address: SocketAddr,
        response: Result<Response, JoinError>,
    ) {
        let Ok(Response::State(state)) = response else { return };
        let namesake = state.from.id;
        self.on_push_pull_response(now, address, true, state);
        if self.table.get(namesake).is_some() {
            self.push_pull_with(now, namesake, address, true);
        }
    }
}
