//! The `lictor` program, and its stable Rust API.
//!
//! [`cli::main`] parses the command line. `lictor agent` goes on to [`runtime::run`]; most other commands are clients of
//! the HTTP API. All other modules here are re-exported from the crates under `agent/`, whose own paths may change with
//! any release. `ARCHITECTURE.md` has the map.

mod backup;
pub mod cli;
mod definition;
mod http_error;
#[cfg(feature = "malformed")]
pub mod malformed;
mod public;
mod sync;

pub use public::api::*;
pub use public::runtime;
#[cfg(feature = "sim")]
pub use public::sim;
pub use public::state::*;
