//! The HTTP listeners, their streamed bodies and limits, and the web UI.

pub(crate) mod budget;
pub mod guarded;
pub mod linger;
pub mod local;
pub mod page;
pub mod pieces;
pub(crate) mod quota;
pub mod rates;
pub mod server;
pub mod silence;
pub(crate) mod slices;
pub mod typed;
pub mod watch;

/// Maximum number of headers in an HTTP/1 message. hyper's default of 100 is too low behind proxies and tracing libraries.
pub const HEADERS_MAX: usize = 1024;
