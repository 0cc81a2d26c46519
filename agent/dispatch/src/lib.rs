//! Executes requests: authorization, admission, forwarding between agents, the client cache, and background tasks.
//!
//! [`dispatch::serve`] turns a request into its response:
//!
//! 1. [`admission`] makes it wait if the server has too much to do;
//! 2. [`authorize`] identifies the caller, and the route's handler in `lictor-api` returns a plan;
//! 3. [`dispatch`] executes the plan here or from the [`cache`], or has [`forward`] send the request to one of the
//!    [`servers`], where [`port`] receives it.
//!
//! The async functions have no runtime. Sockets, timers and the log come from a [`host::Host`], which the runtime
//! and the simulator implement. Prefer a small trait for a new capability, as in [`tasks`], to a method of `Host`.
//!
//! Each subject has one directory for its state, its logic and its tasks. Its module `state` sends no request and reads
//! no clock. [`state::State`] holds the states of all subjects.

pub mod admission;
pub mod authorize;
pub mod bridge;
pub mod cache;
pub mod dispatch;
pub mod forward;
pub mod host;
pub mod monitors;
pub mod notify;
pub mod port;
pub mod servers;
pub mod state;
pub mod sync;
pub mod tasks;
pub mod wan;
