//! The request path: Consul's HTTP API, authorization, forwarding between agents, and background tasks.
//!
//! A request is a [`call::Call`], and its response a [`call::Reply`]. [`forward::serve`] turns one into the other:
//!
//! 1. [`http::routes`] finds the route, and [`acl`] identifies the caller;
//! 2. the route's handler returns a [`call::Plan`], without waiting for anything;
//! 3. [`forward`] executes the plan here, or sends the request to a server in an [`rpc`] message, where
//!    [`forward::port`] admits it;
//! 4. a blocking query waits in the [`hub`].
//!
//! The async functions have no runtime. Sockets, timers and the log come from a [`forward::Host`], which the runtime
//! and the simulator implement. `Host` is closed: a new capability gets a small trait of its own, as in [`tasks`].

pub mod acl;
pub mod ca;
pub mod call;
pub mod forward;
pub mod http;
pub mod hub;
pub mod rpc;
pub mod tasks;
