//! JSON as Consul writes it: types that borrow from the model and are serialised directly into bytes. Each is made by
//! destructuring its whole model type, so that a new field cannot be forgotten here.
//!
//! [`encode`] turns rows into bytes, for plain and blocking reads alike.

/// Gives a type that is serialised by hand the schema of another type.
macro_rules! shown_as {
    ($shape:ty, $other:ty) => {
        impl schemars::JsonSchema for $shape {
            fn inline_schema() -> bool {
                true
            }

            fn schema_name() -> std::borrow::Cow<'static, str> {
                <$other as schemars::JsonSchema>::schema_name()
            }

            fn json_schema(schemas: &mut schemars::SchemaGenerator) -> schemars::Schema {
                schemas.subschema_for::<$other>()
            }
        }
    };
}

mod acl;
mod agent;
pub mod buckets;
mod check;
mod connect;
mod coordinate;
pub mod enrolment;
mod event;
mod fragment;
mod go;
mod gzip;
mod hash;
mod kv;
mod mesh;
mod metrics;
mod node;
mod prepared;
mod publication;
mod query_meta;
pub mod restore;
mod rows;
mod selection;
mod service;
mod service_health;
mod session;
mod state;
pub mod traffic;
mod trouble;
mod txn;
mod ui;
pub mod votes;

pub use acl::acl_row;
pub(super) use acl::{
    UNKNOWN_TOKEN, WireBinding, WireExpanded, WireMethod, WirePolicy, WirePolicyListed, WireRole, WireTemplate,
    WireToken,
};
pub use agent::{AgentService, WireMember, own_service};
pub(super) use check::WireTransition;
pub use check::{CheckEndpoint, WireCheck};
pub use connect::Leaf;
pub(super) use connect::{WireConfiguration, WireRoots};
pub use coordinate::{WireCoordinate, WirePlace};
pub(super) use event::WireEvent;
pub use event::{events, fired};
pub(crate) use fragment::Fragment;
pub use gzip::gzip;
pub use hash::content_hash;
pub(super) use kv::{WireKv, WireSequencer};
pub use lictor_base::date::{read_rfc3339, rfc3339};
pub(super) use mesh::Allowed;
pub use metrics::{Metrics, dump, prometheus};
pub(super) use node::WireNode;
pub use prepared::failed_over;
pub(super) use prepared::{WireExecuted, WireExplained, WireQuery};
pub use publication::Publication;
pub(super) use publication::ServicePublications;
pub(super) use query_meta::{QueryMeta, WithQueryMeta};
pub use rows::{ALL_CRITICAL, encode};
pub(super) use rows::{HealthEntry, NodeList, NodeMap};
pub(crate) use selection::Selection;
pub(super) use service::CatalogService;
pub use service::WireService;
pub use service_health::ServiceHealth;
pub use session::{WireId, WireSession};
pub(super) use state::server_state;
pub(super) use state::{WireChange, WireInstanceHealth};
pub use trouble::{WireTrouble, argument};
pub(super) use txn::WireTxn;
pub use txn::{transaction, transaction_failed};
pub(super) use ui::{Listed, Overview, Topology, WireNodeDump};

use super::Context;
use crate::call::{Call, Reply};
use bytes::Bytes;
use lictor_catalog::Store;
use serde::{Serialize, Serializer};
use std::sync::Arc;

/// The body of a read, ready to be sent any number of times, with its status and headers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Encoded {
    pub status: u16,
    /// Absent when there is no body.
    pub content_type: Option<&'static str>,
    pub body: Bytes,
    /// The body is compressed.
    pub gzip: bool,
    pub headers: &'static [(&'static str, &'static str)],
}

impl Encoded {
    fn json(body: Vec<u8>) -> Self {
        Self { status: 200, content_type: Some("application/json"), body: body.into(), gzip: false, headers: &[] }
    }

    /// Rows for another agent, not for clients of the HTTP API.
    pub(crate) fn bytes(body: Vec<u8>) -> Self {
        Self { status: 200, content_type: None, body: body.into(), gzip: false, headers: &[] }
    }

    const fn not_found() -> Self {
        Self { status: 404, content_type: None, body: Bytes::new(), gzip: false, headers: &[] }
    }

    /// As [`Self::not_found`], with a text.
    fn no(what: impl Into<Bytes>) -> Self {
        let content_type = Some("text/plain; charset=utf-8");
        Self { status: 404, content_type, body: what.into(), gzip: false, headers: &[] }
    }
}

/// The rows of a subscribed view, after the nodes whose rows they replace. Without those, they are only added.
pub(crate) fn view(replaced: Option<&[Arc<str>]>, rows: &Store) -> Encoded {
    let mut body = postcard::to_vec(&replaced).expect("names are plain values and memory is the only sink");
    rows.chunks().for_each(|chunk| body.extend_from_slice(&chunk));
    Encoded::bytes(body)
}

/// Any value as JSON, indented or not.
#[must_use]
pub fn shown<T: Serialize + ?Sized>(value: &T, pretty: bool) -> Vec<u8> {
    go::to_vec(value, pretty, 512)
}

/// Any value as JSON, indented if the call or the agent asks for it.
#[must_use]
pub fn json<T: Serialize + ?Sized>(context: &Context<'_>, call: &Call, value: &T) -> Vec<u8> {
    shown(value, crate::http::pretty(context.facts, call))
}

/// A reply with any value as JSON.
#[must_use]
pub fn reply<T: Serialize + ?Sized>(context: &Context<'_>, call: &Call, value: &T) -> Reply {
    Reply::json(json(context, call, value))
}

/// A JSON list of the items of an iterator.
struct Each<I>(I);

impl<I: Iterator<Item: Serialize> + Clone> Serialize for Each<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.0.clone())
    }
}

/// For fields that are omitted when zero.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
const fn is_zero(number: &u64) -> bool {
    *number == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
const fn is_false(flag: &bool) -> bool {
    !*flag
}
