//! The client of the server port: HTTP/2 to the servers of this and other datacenters. The messages are defined in
//! `lictor_api::rpc`, and `serve::rpc` is the other end.
//!
//! The module owns the connections. It does not choose the server for a request: `lictor_dispatch::servers` does.
//!
//! `client` opens a connection and sends the greeting, `pool` shares it between callers, and `exchange` sends one
//! request on it. `batch` combines small requests that are ready at the same time. `revocable` ends many connections at
//! once, with the requests that wait on them. `client` also sends the requests of enrolment, on connections outside the
//! pool.
//!
//! The long-lived streams are in `consensus`, for messages between servers, and in `subscription`, for updates of the
//! client cache. `backup` downloads a backup, and `claims` probes a
//! member that claims to be a server.

pub(crate) mod backup;
pub(crate) mod batch;
pub(crate) mod claims;
pub mod client;
mod consensus;
mod exchange;
mod pool;
mod revocable;
pub(crate) mod subscription;
