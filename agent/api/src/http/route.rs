//! What a route is: an endpoint with its method, who may use it, how large a body may be, where a call is answered, and
//! its documentation.

use super::Handler;
use super::audit::{Action, Target};
use super::openapi::param::Param;
use super::openapi::{Content, Doc, Other};
use super::pattern::Pattern;
use super::properties::Property;
use crate::call::Method;
use lictor_catalog::Authorizer;
use lictor_catalog::acl::{Access, Resource, Right};
use lictor_config::facts::Facts;
use lictor_gossip::EVENT_MAX;

/// One method of one endpoint.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub method: Method,
    pub pattern: Pattern,
    pub permission: Permission,
    pub body: Body,
    pub served_by: ServedBy,
    pub properties: &'static [Property],
    /// What the audit log names as changed; `None` if the path says all, as for a reload.
    pub(super) change: Option<(Action, Target)>,
    pub handler: Handler,
    pub doc: Doc,
}

/// Where a call is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    /// By the agent that the client called; never forwarded.
    Agent,
    /// By a server; forwarded to one if necessary.
    Catalog,
}

/// What a client must be allowed before a handler is asked. What a plan reads or changes needs rights of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Nothing, and a token that is unknown does no harm.
    Open,
    /// The client must have a valid token or none, and sees what it may.
    Filtered,
    /// The client must have a valid token; without one it hears that there is no such token.
    Own,
    /// To read this: the agent's own node, or else what the path names.
    Read(Resource),
    /// As `Read`, and refused without a reason, as in Consul.
    ReadTersely(Resource),
    Write(Resource),
}

impl Permission {
    /// # Errors
    /// The right that is missing.
    #[doc(hidden)]
    pub fn permit(self, may: &dyn Authorizer, node: &str, rest: &str) -> Result<(), Right> {
        let (access, resource) = match self {
            Self::Open | Self::Filtered | Self::Own => return Ok(()),
            Self::Read(resource) | Self::ReadTersely(resource) => (Access::Read, resource),
            Self::Write(resource) => (Access::Write, resource),
        };
        let name = match resource {
            Resource::Agent | Resource::Node => node,
            resource if resource.has_names() => rest,
            _ => "",
        };
        may.ask(access, resource, name)
    }
}

/// The kind of body that a call may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Body {
    /// Ignored, but not refused: clients send `{}` where no body is expected.
    None,
    /// A JSON document.
    Json,
    /// A key's value (`limits.kv_max_value_size`).
    KvValue,
    /// The payload of an event.
    Payload,
    /// The operations of a transaction (`limits.txn_max_req_len`).
    Transaction,
    /// Read as a stream ([`ARCHIVE_MAX`](lictor_core::archive::ARCHIVE_MAX)), and never part of the call.
    Streamed,
}

/// Maximum size of a JSON document in bytes. The largest sensible one is a node with all its checks.
const JSON_MAX: usize = 2 << 20;

impl Body {
    /// Maximum size of the body in bytes; a larger one is refused with [`super::answer::too_large`].
    #[must_use]
    pub const fn max(self, facts: &Facts) -> usize {
        match self {
            Self::Streamed => 0,
            Self::None | Self::Json => JSON_MAX,
            Self::KvValue => facts.config.limits.kv_max_value_size,
            Self::Payload => EVENT_MAX,
            Self::Transaction => facts.config.limits.txn_max_req_len,
        }
    }
}

/// A route without documentation; [`Entry::says`] adds it.
pub(super) struct Entry {
    pub(super) method: Method,
    pub(super) pattern: &'static str,
    pub(super) permission: Permission,
    pub(super) body: Body,
    pub(super) served_by: ServedBy,
    pub(super) handler: Handler,
}

impl Entry {
    /// Adds a summary, the parameters, and the content of answers.
    pub(super) const fn says(
        self,
        summary: &'static str,
        params: &'static [&'static [Param]],
        answers: &'static [Content],
    ) -> Route {
        let Self { method, pattern, permission, body, served_by, handler } = self;
        let doc = Doc { summary, params, body: None, body_required: false, answers, others: &[] };
        let pattern = Pattern::new(pattern);
        Route { method, pattern, permission, body, served_by, properties: &[], change: None, handler, doc }
    }
}

impl Route {
    #[doc(hidden)]
    pub fn has(&self, property: Property) -> bool {
        self.properties.contains(&property)
    }

    /// Whether it changes nothing.
    #[doc(hidden)]
    pub fn only_reads(&self) -> bool {
        self.method == Method::Get || self.has(Property::OnlyReads)
    }

    /// Whether a refusal tells the index of the catalog, as in Consul.
    pub(super) fn tells_index(&self) -> bool {
        self.method == Method::Get && self.served_by == ServedBy::Catalog && !self.has(Property::NoIndex)
    }

    /// Sets how the request path treats it.
    pub(super) const fn with(self, properties: &'static [Property]) -> Self {
        Self { properties, ..self }
    }

    /// Sets what the audit log names as written.
    pub(super) const fn audits_write(self, target: Target) -> Self {
        Self { change: Some((Action::Write, target)), ..self }
    }

    /// Sets what the audit log names as deleted.
    pub(super) const fn audits_deletion(self, target: Target) -> Self {
        Self { change: Some((Action::Delete, target)), ..self }
    }

    /// Adds a required body.
    pub(super) const fn reads(self, body: Content) -> Self {
        Self { doc: Doc { body: Some(body), body_required: true, ..self.doc }, ..self }
    }

    /// Adds an optional body.
    pub(super) const fn may_read(self, body: Content) -> Self {
        Self { doc: Doc { body: Some(body), ..self.doc }, ..self }
    }

    /// Adds other statuses.
    pub(super) const fn or(self, others: &'static [Other]) -> Self {
        Self { doc: Doc { others, ..self.doc }, ..self }
    }
}
