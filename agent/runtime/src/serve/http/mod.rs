//! The HTTP listeners, their streamed responses, and the web UI.

pub mod figures;
pub mod guarded;
pub mod local;
pub mod page;
pub mod server;
pub mod typed;
pub mod watch;
