//! The bodies of requests as types, and those of responses that are not serialised from a type. The types list the
//! fields for the API document and for [`fields`](super::fields), which refuses unknown ones where a type has
//! `deny_unknown_fields`, as Consul does. An optional field may also be `null`.
//!
//! A new body also derives `Deserialize` and is parsed by `Object::decode`, as [`SessionRequest`] is. Types without it
//! are never instantiated: their handlers read field by field.
#![expect(dead_code, reason = "types that only describe")]

mod catalog;
mod check;
mod common;
mod connect;
mod kv;
mod operator;
mod query;
mod service;
mod session;
mod txn;

pub use catalog::{CoordinateUpdate, Deregistration, Registration};
pub use check::{CheckDefinition, CheckUpdate};
pub(super) use common::{Returned, Span};
pub use connect::{CertificateSettings, Connection, SigningRequest};
pub(in crate::http) use kv::Keys;
pub use kv::Written;
pub use operator::{AutopilotSettings, GossipKey, Success};
pub use query::QueryDefinition;
pub use service::ServiceDefinition;
pub(crate) use session::ServiceCheckGiven;
pub use session::SessionRequest;
pub(crate) use txn::KeyOperation;
pub use txn::Operation;
