//! `/calls`: small calls that are ready at the same time share one HTTP/2 request, which costs more than most calls do.
//!
//! Each call is still authorized, served and answered on its own, as soon as it is done. One that a server does not serve
//! in a batch, such as a large read, had no effect and is sent again by itself. A call is not withdrawn when its caller
//! goes away: none of them blocks, and the server limits their number.

mod client;
mod server;

pub(super) use client::Batches;
pub(super) use server::serve;

/// Maximum number of calls in a batch.
const CALLS_MAX: usize = 32;
