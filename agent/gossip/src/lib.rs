//! Membership: SWIM by foca, extended with what memberlist and serf have and foca lacks. Owns this agent's view of the
//! cluster's members; opens no socket and reads no clock.
//!
//! Added to foca's probes, suspicion and refutation are: joins that ask before they enter, tags as versioned cards,
//! leaves that differ from failures, push/pull over TCP, a fallback probe over TCP, Lifeguard's suspicions, sealed
//! packets, user events, network coordinates, reconnecting to failed members so that partitions heal, and a check that
//! a failed member can be reached before it counts as alive again. See [`Gossip`].
//!
//! Call [`Gossip::join`], then [`Gossip::packet`], [`Gossip::request`] and [`Gossip::answered`] as bytes arrive,
//! and [`Gossip::timer`] at [`Gossip::deadline`]. After each call, carry out [`Gossip::outputs`].
//!
//! `seal` opens a packet (version, cluster, key) before `swim` passes it to foca. `table` lists all members; in a large
//! cluster foca probes a random `sample` of them, and `merge` takes long lists in slices. `rekey` changes the keyring in
//! two rounds: every live member agrees, then all apply the change. `cluster` keeps clusters apart. `budget` limits the
//! time that lists take, and `job` moves long ones to another thread. `pacing` limits the bytes that are gossiped.
//!
//! When a member is silent, `swim` suspects it, and declares it dead unless it refutes before the timeout of
//! `suspicion`. Push/pull (`exchange`) repairs what gossip has missed, and is skipped while the lists have the same
//! `digest`. A change of one member updates only that digest and one encoded row.
//!
//! Each agent holds every member and receives every change, which limits the size of a cluster. Segments would lift
//! that limit, but are not implemented: each client agent would join one of several pools of about 5,000 members, the
//! servers would join all of them, and the leader would reconcile from their union.

mod budget;
mod check;
mod cluster;
mod config;
mod core;
mod diagnosis;
mod digest;
mod exchange;
mod history;
pub mod identity;
mod job;
mod join;
mod keyring;
mod lineage;
mod link;
#[doc(hidden)]
pub mod malformed;
mod member;
mod merge;
mod message;
mod missing;
mod output;
mod pacing;
mod probing;
mod proof;
mod queue;
mod reconnect;
mod rekey;
mod sample;
pub mod seal;
#[cfg(feature = "light")]
pub mod stand_in;
mod suspicion;
mod swim;
mod table;
mod timers;
mod user_event;
mod vivaldi;
pub mod wire;

#[cfg(test)]
mod tests;

pub use self::core::{Gossip, GossipCounts};
pub use config::GossipConfig;
pub use diagnosis::{CompatibilityProbe, Diagnosis, Reachability};
pub use history::ClusterHistory;
pub use identity::{CodecError, Identity};
#[doc(hidden)]
pub use job::{FinishedJob, ListJob};
pub use keyring::{KEYS_MAX, Key, KeyLengthError, KeyringError, KeyringOperation};
pub use lineage::{Lineage, PREDECESSORS_TAG};
pub use member::{Member, MemberStatus};
pub use output::{DialError, JoinError, MemberEvent, Output, UnknownMember};
pub use proof::{KeyProof, SealedKeys};
pub use rekey::{FEDERATED_TAG, KeyResponse, KeyResponseError};
pub use seal::Plaintext;
pub use user_event::filter as event_filter;
pub use user_event::{EVENT_MAX, EventRequest, FireError, UserEvent, VERSION as EVENT_VERSION};
pub use wire::{JoinKind, JoinRefused};
