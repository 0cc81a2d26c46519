//! Drives the state machine and the request path: their threads, their effects, and the I/O behind `lictor_api`'s `Host`.

pub(crate) mod anti_entropy;
mod audit;
pub mod core;
pub mod dispatch;
pub mod effects;
pub mod gossip;
pub mod hub;
pub mod streams;
