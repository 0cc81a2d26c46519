//! Limits on what clients may take of an agent: connections, rates, memory, and the bandwidth of a shared connection.

pub(crate) mod budget;
pub mod connections;
pub(crate) mod pacing;
pub(crate) mod quota;
pub mod rates;

/// Maximum number of headers in an HTTP/1 message. hyper's default of 100 is too low behind proxies and tracing libraries.
pub const HEADERS_MAX: usize = 1024;
