//! The `lictor` program.
//!
//! [`cli::main`] parses the command line. `lictor agent` goes on to [`lictor_runtime::run`]; most other commands are
//! clients of the HTTP API. `ARCHITECTURE.md` has the map.

mod backup;
pub mod cli;
mod http_error;
#[cfg(feature = "malformed")]
pub mod malformed;
mod sync;
