//! What a server does besides being an agent: it holds a replica of the catalog and, as the leader, makes the catalog
//! match gossip and the replicated configuration match the living servers.
//!
//! [`reconcile`], [`reports`] and [`voters`] only compute what should be written, given the members and the store; [`role`]
//! writes it.

mod brake;
mod claims;
mod deferred;
mod disk;
pub mod health;
mod lateness;
pub mod lineage;
mod log_time;
mod notices;
mod reads;
pub mod reconcile;
mod replay;
pub mod replica;
pub mod reports;
pub mod role;
mod roster;
mod sampler;
mod silence;
#[doc(hidden)]
pub mod standing;
pub mod tags;
pub(crate) mod trust;
mod verifier;
pub mod voters;

#[cfg(test)]
mod replica_tests;
#[cfg(test)]
mod tests;

use lictor_gossip::{Member, MemberStatus};
use std::net::SocketAddr;
use tags::ServerTags;

/// The living servers of a datacenter.
fn living(members: &[Member], datacenter: &str) -> impl Iterator<Item = ServerTags> {
    let alive = members.iter().filter(|member| matches!(member.status, MemberStatus::Alive | MemberStatus::Suspect));
    alive.filter_map(ServerTags::of).filter(move |tags| tags.datacenter == datacenter)
}

/// The RPC addresses of the living servers of a datacenter.
#[must_use]
pub fn rpc_addresses(members: &[Member], datacenter: &str) -> Vec<SocketAddr> {
    living(members, datacenter).map(|tags| tags.rpc).collect()
}
