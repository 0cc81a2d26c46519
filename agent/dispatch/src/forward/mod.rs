//! Forwards requests to where they can be served, and decides when to retry them and when to give up.
//!
//! A request is forwarded at most twice inside a datacenter: by a client agent to one of the [servers](crate::servers),
//! and from there to the leader.
//!
//! While there is no leader, the origin retries for the hold time (7 s), then answers `No cluster leader`. The first
//! server holds each attempt for a while, so that it is served as soon as there is one. A write is retried only if it
//! surely was not proposed; if its answer was lost, the client gets the error that the outcome is unknown. Reads and
//! `Repeatable` writes may always be retried.
//!
//! Retries have an exponential backoff with jitter, or wait for about the retry-after of an overloaded server if that
//! is longer. For the background work of client agents, both grow with the size of the cluster.

mod consistency;
mod handover;
mod request;
mod retry;
mod servers;
pub(crate) mod status;

pub use consistency::*;
pub use handover::*;
pub use request::*;
pub use retry::*;
pub use servers::*;
