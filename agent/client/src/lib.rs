//! The client side of the HTTP API, for the sidecar, the xDS server and the commands.
//!
//! The crate has no I/O and needs no particular runtime: an [`Agent`] supplies the transport and the clock.
//!
//! A caller builds a `Request`, sends it through the `Agent`, and gets a `Response` with any status, or a `ClientError`
//! that says whether a retry can succeed. `bodies` has the types of request bodies, `rows` the types into which responses
//! are decoded, and `endpoints` the requests that several clients send.
//!
//! Two mechanisms build on that. `Watch` repeats a blocking query, and `lock` contends for a lock in Consul's formats.
//! `ProblemLog` keeps a loop that retries from logging the same problem each time.

mod agent;
mod endpoints;
mod error;
pub mod lock;
mod problems;
mod request;
mod response;
pub mod rows;
mod watch;

pub use agent::{Agent, Download, TIMEOUT, race};
pub use endpoints::{authorize, check_update, knows_leader};
pub use error::{ClientError, ErrorKind};
pub use lictor_bodies as bodies;
pub use problems::ProblemLog;
pub use request::{Request, escape, escape_segment};
pub use response::Response;
pub use watch::{RECOVERY_TIME, Watch};
