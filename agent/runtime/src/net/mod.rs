//! Sockets for gossip and DNS, and the discovery of other agents.

pub(crate) mod address;
pub(crate) mod claims;
pub(crate) mod consul;
pub mod dial;
pub mod dns;
pub mod gossip;
pub(crate) mod issuers;
pub mod join;
pub mod listener;
pub(crate) mod lookup;
pub mod mdns;
pub mod sockets;
pub(crate) mod vault;
pub(crate) mod wan;
