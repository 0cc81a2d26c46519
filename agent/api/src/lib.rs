//! The request path: Consul's HTTP API, authorization, forwarding between agents, and background tasks.
//!
//! A request is a [`call::Call`], and its response a [`call::Reply`]. [`dispatch::serve`] turns one into the other:
//!
//! 1. [`http::routes`] finds the route, and [`acl`] identifies the caller;
//! 2. the route's handler returns a [`call::Plan`], without waiting for anything;
//! 3. [`dispatch`] executes the plan here or from the [`cache`], or has [`forward`] send the request to a server, where
//!    [`port`] admits it;
//! 4. a server that has too much to do makes it wait in [`admission`];
//! 5. a blocking query waits in the [`hub`].
//!
//! The async functions have no runtime. Sockets, timers and the log come from a [`host::Host`], which the runtime
//! and the simulator implement; what is remembered between requests is in [`state::State`].
//! Prefer a small trait for a new capability, as in [`tasks`], to a method of `Host`.
//!
//! # Features built on this path
//!
//! - A stream ([`http::watch`]) repeats one blocking query for each watch, and sends the differences.
//! - The OpenAPI document ([`http::openapi`]) is generated from the route table and the serialized types. The same
//!   types detect unknown fields in a body.
//! - A backup is streamed from any server that may serve the read. A restore is validated whole, staged through the log,
//!   and replaces the tables in its last step.
//! - A service's private key stays at the agent that was called; the leader signs with the root in the catalog ([`ca`]).
//! - [`http::mesh`] serves config entries, intentions and discovery chains.

pub mod acl;
pub mod admission;
pub mod authorize;
pub mod ca;
pub mod cache;
pub mod call;
pub mod compat;
pub mod conditions;
pub mod dispatch;
pub mod forward;
pub mod host;
pub mod http;
pub mod hub;
pub mod port;
pub mod rpc;
pub mod state;
pub mod tasks;
pub mod wan;
