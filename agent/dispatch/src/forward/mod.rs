//! Forwards calls to where they can be answered: which servers to ask, how often, and when to give up.
//!
//! A call is forwarded at most twice inside a datacenter: to the leader, and by a client agent that does not know or
//! reach it, to any server first. A client agent sends its own requests to its home server.
//!
//! While there is no leader, the origin retries for the hold time (7 s), then answers `No cluster leader`. The first
//! server holds each attempt for a while, so that it is served as soon as there is one. A write is retried only if it
//! surely was not proposed; if its answer was lost, the client gets the error that the outcome is unknown. Reads may
//! always be retried.

mod consistency;
mod handover;
mod home;
mod request;
mod retry;
mod servers;
pub(crate) mod status;

pub use consistency::*;
pub use handover::*;
pub(crate) use home::*;
pub use request::*;
pub use retry::*;
pub use servers::*;
