//! Sockets, outgoing connections, and the look-up of hosts and other agents.

pub(crate) mod address;
pub mod dial;
#[doc(hidden)]
pub mod docker;
pub mod gossip;
pub mod idle;
pub mod join;
pub mod linger;
pub mod listener;
pub(crate) mod lookup;
pub mod mdns;
#[doc(hidden)]
pub mod metrics_port;
#[doc(hidden)]
pub mod request_first;
pub mod sockets;
