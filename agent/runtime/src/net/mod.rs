//! Sockets for gossip and DNS, and the discovery of other agents.

pub(crate) mod claims;
pub mod dns;
pub mod gossip;
pub(crate) mod issuers;
pub mod join;
pub mod listener;
pub mod mdns;
pub mod sockets;
pub(crate) mod wan;
