//! The HTTP API as a whole.

mod bad_input;
mod inputs;
mod openapi;
mod ui;
mod watch;
