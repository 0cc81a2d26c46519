//! Questions to real stores, over the whole way from bytes to bytes.

mod aliases;
mod answers;
mod choice;
mod edns;
pub(crate) mod fixture;
mod handler;
mod hostile;
mod pools;
mod prepared;
mod selection;
mod sizes;
mod sockets;
mod types;
mod visible;
