//! Joins that reach another cluster: when they are refused, and when an agent changes its cluster.
//!
//! A restore records the cluster of its backup. The client agents of that cluster move to the restored one once they
//! have lost their own servers.

use super::PendingJoin;
use crate::core::Gossip;
use crate::lineage::Lineage;
use crate::output::JoinError;
use crate::wire::{JoinKind, JoinRefused, NodeMeta, PushPull, RequestOrigin, Response};
use lictor_base::time::Instant;
use lictor_catalog::model::{NodeName, folded};
use std::net::SocketAddr;

const SERVERS_MAX: usize = 16;

impl Gossip {
    /// The response to a joiner whose cluster is not this agent's. `None` if the join continues.
    pub(super) fn handle_foreign_join(
        &mut self,
        now: Instant,
        name: &NodeName,
        state: &PushPull,
        origin: RequestOrigin,
    ) -> Option<Response> {
        let theirs = self.lineage_of(state)?;
        let Some(ours) = self.cluster.lineage else {
            let is_unasked = origin.kind == JoinKind::Remembered;
            return self
                .adoption_refusal(state, origin)
                .or_else(|| is_unasked.then_some(JoinRefused::NoCluster))
                .map(Response::Refused);
        };
        if ours == theirs {
            return None;
        }

        if origin.kind == JoinKind::Explicit {
            if origin.has_servers && !self.has_servers() {
                self.change_cluster(now, theirs);
                return None;
            }
            if state.sender().is_some_and(NodeMeta::has_log) {
                self.link(now, theirs, state);
                return Some(Response::State(self.full_state()));
            }
        }

        // Name no servers if the joiner's name is taken here, so that it does not leave its cluster in vain.
        let is_name_taken = folded(name) == folded(&self.meta.name)
            || self.table.named(name).any(|holder| holder.is_live() && holder.identity.address != state.from.address);
        let servers = self.servers().take(if is_name_taken { 0 } else { SERVERS_MAX }).collect();
        Some(Response::Refused(JoinRefused::Cluster { theirs: ours, servers }))
    }

    /// Records `from` as a successor if its cluster was restored from a backup of this agent's.
    pub(crate) fn note_predecessors(&mut self, ticket: u64, from: SocketAddr, predecessors: &[Lineage]) {
        let is_own = |cluster: &Lineage| {
            self.cluster.lineage == Some(*cluster) || self.cluster.history.is_own_predecessor(*cluster)
        };
        if predecessors.iter().any(is_own) {
            self.joins.entry(ticket).and_modify(|join| join.successors.push(from));
        }
    }

    /// The cluster that a finished join leads to instead of this agent's own, and an address in it.
    pub(super) fn next_cluster(&self, ticket: &PendingJoin) -> Option<(SocketAddr, Lineage)> {
        if self.meta.has_log() || ticket.found_servers {
            return None;
        }
        ticket.failures.iter().find_map(|(to, error)| {
            let JoinError::Refused(JoinRefused::Cluster { theirs, servers }) = error else { return None };
            let is_next =
                self.leads_to_successor(ticket, *to, servers) || self.is_intended_cluster(ticket, *to, servers);
            (is_next && !servers.is_empty() && self.is_foreign(Some(*theirs))).then_some((*to, *theirs))
        })
    }

    /// Whether this agent has lost its servers, and finds their restored cluster where it expects them.
    fn leads_to_successor(&self, ticket: &PendingJoin, to: SocketAddr, servers: &[SocketAddr]) -> bool {
        let history = &self.cluster.history;
        let is_last_server = history.server_addresses().any(|server| server == to);
        // Require most of its servers among the addresses tried: a staging copy may reuse one server's address.
        let has_majority = 2 * ticket.count_failed(servers) > servers.len();
        let is_expected = match ticket.kind {
            JoinKind::Remembered => {
                is_last_server && has_majority && history.server_addresses().all(|server| ticket.has_failed_at(server))
            }
            // Do not move in the first attempt, which ends before the remembered members have been tried.
            _ if !self.cluster.has_tried_join => false,
            _ if history.had_server_at(to) => is_last_server && has_majority,
            _ => has_majority || history.is_retry_join_new(),
        };
        is_expected && ticket.successors.contains(&to) && !self.has_servers()
    }

    /// Whether the operator's addresses show that this agent belongs in the cluster of these servers.
    fn is_intended_cluster(&self, ticket: &PendingJoin, to: SocketAddr, servers: &[SocketAddr]) -> bool {
        let was_own = |address: &SocketAddr| {
            self.cluster.remembered.contains(address)
                || self.table.members().any(|member| member.address == *address && member.is_server())
        };

        // A former server that lost its disk may have bootstrapped another cluster, while this one still has servers.
        let may_be_former = was_own(&to) || self.cluster.history.had_server_at(to);
        let may_have_servers = self.has_servers() || !self.cluster.has_tried_join;
        match ticket.kind {
            JoinKind::Remembered => return false,
            JoinKind::Configured if may_be_former && may_have_servers => return false,
            JoinKind::Configured | JoinKind::Explicit => {}
        }

        // If own servers may only be down, do not move just because one of the addresses was reused.
        let is_foreign = |error: &JoinError| matches!(error, JoinError::Refused(JoinRefused::Cluster { .. }));
        let may_return = ticket.failures.iter().filter(|(to, error)| !is_foreign(error) && was_own(to)).count();
        let listed = ticket.count_failed(servers);
        may_return == 0 || (listed > may_return && 2 * listed > servers.len())
    }
}

impl PendingJoin {
    fn has_failed_at(&self, address: SocketAddr) -> bool {
        self.failures.iter().any(|(to, _)| *to == address)
    }

    fn count_failed(&self, addresses: &[SocketAddr]) -> usize {
        addresses.iter().filter(|address| self.has_failed_at(**address)).count()
    }
}
