//! The HTTP API as plain values: routes, handlers, JSON shapes.
//!
//! A handler is a plain function from a [`Call`](crate::call::Call) and the data that can be read without waiting
//! ([`Context`]) to a [`Plan`](crate::call::Plan). It never waits, and knows neither hyper nor tokio. The caller executes
//! the plan, and turns the result into a reply with [`answer`].

pub mod acl;
pub mod agent;
pub mod answer;
pub mod audit;
pub mod autopilot;
#[doc(hidden)]
pub mod bridge;
pub mod catalog;
pub mod changes;
pub mod connect;
pub mod coordinate;
mod definition;
pub mod event;
mod expansion;
mod handler;
pub mod health;
pub mod id_limit;
pub mod keyring;
mod kv;
pub mod lock;
pub mod mesh;
pub mod meta;
pub mod openapi;
pub mod operator;
pub mod options;
pub mod outcome;
pub mod pattern;
pub mod prepared;
pub mod properties;
pub mod refusal;
pub mod registration;
#[doc(hidden)]
pub mod reports;
pub mod route;
pub mod routes;
pub mod servers;
pub mod session;
#[doc(hidden)]
pub mod shared;
pub mod snapshot;
pub mod staleness;
pub mod status;
#[cfg(test)]
mod tests;
pub mod traffic;
pub mod txn;
pub mod ui;
pub mod usage;
pub mod wan;
pub mod watch;
pub mod wire;

pub use handler::{Context, Handler, pretty};
use handler::{decode_error, parse_body, require_name};
