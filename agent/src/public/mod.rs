//! The released Rust API, item by item: removing one fails to compile, and the other crates' new items stay internal.
//! A method of these types that only the workspace needs is `#[doc(hidden)]`.

pub(crate) mod api;
pub mod runtime;
#[cfg(feature = "sim")]
pub mod sim;
pub(crate) mod state;
