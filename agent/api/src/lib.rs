//! What requests mean: Consul's HTTP API, tokens, the CA, and the messages of the server port.
//!
//! A request is a [`call::Call`], and its response a [`call::Reply`]. [`http::routes`] finds the route, and [`acl`]
//! identifies the caller. The route's handler returns a [`call::Plan`] without waiting for anything, and
//! `lictor-dispatch` executes that plan. A blocking query waits in the [`hub`].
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
pub mod ca;
pub mod call;
pub mod conditions;
pub mod http;
pub mod hub;
pub mod rpc;
