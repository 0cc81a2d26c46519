//! The HTTP listeners, their streamed bodies and limits, and the web UI.

pub mod guarded;
pub mod linger;
pub mod page;
pub mod pieces;
pub(crate) mod quota;
pub mod rates;
pub mod server;
pub mod silence;
pub mod typed;
pub mod watch;
