//! The HTTP listeners, their streamed responses, and the web UI.

pub mod authorized;
pub mod lenient;
pub mod local;
pub mod metrics;
pub mod page;
mod refusal;
pub mod server;
pub mod watch;
