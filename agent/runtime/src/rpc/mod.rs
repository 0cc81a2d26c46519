//! The client of the server port: HTTP/2 to the servers of this and other datacenters. The messages are defined in
//! `lictor_api::rpc`, and `serve::rpc` is the other end.

pub(crate) mod backup;
pub(crate) mod batch;
pub(crate) mod claims;
pub mod client;
mod consensus;
mod exchange;
pub mod follow;
mod pool;
mod revocable;
pub(crate) mod subscription;
