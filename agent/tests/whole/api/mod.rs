//! The HTTP API and the Rust API as a whole.

mod bad_input;
mod inputs;
mod openapi;
mod released_host;
mod ui;
mod watch;
