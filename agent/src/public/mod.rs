//! The released Rust API, item by item: removing one fails to compile, and the other crates' new items stay internal.

pub(crate) mod api;
pub(crate) mod runtime;
#[cfg(feature = "sim")]
pub(crate) mod sim;
pub(crate) mod state;
