//! Questions to real stores, over the whole way from bytes to bytes.

mod aliases;
mod answers;
mod choice;
mod edns;
#[cfg_attr(not(feature = "server"), expect(dead_code, reason = "only server tests use its name server"))]
pub(crate) mod fixture;
#[cfg(feature = "server")]
mod handler;
mod hostile;
mod prepared;
mod sizes;
#[cfg(feature = "server")]
mod sockets;
