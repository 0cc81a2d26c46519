//! Drives the state machine and the request path: their threads, their effects, and the I/O behind the `Host` of
//! `lictor_dispatch`.
//!
//! The state machine (`lictor_core`) and the request path (`lictor_dispatch`) do no I/O. This module gives them
//! threads, clocks and connections. It does not bind or accept on any port: the listeners in `serve` call it.
//!
//! `core` is the state machine's thread, which takes a batch of events and steps the agent. `effects` carries out the
//! resulting effects in order. Slow work, such as that in `gossip` and `anti_entropy`, runs in tasks, and its results
//! return as events.
//!
//! A request enters at the `Dispatcher` in `dispatch`, which implements `Host`. A blocking query waits in `hub`, which
//! has its own thread. `streams` tracks the streams of `/v1/watch`, and `audit` names the caller for the audit log.

pub(crate) mod anti_entropy;
mod audit;
pub mod core;
pub mod dispatch;
pub(crate) mod effects;
pub mod gossip;
pub mod hub;
pub mod streams;
