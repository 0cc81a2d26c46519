//! Access control: what rules say ([`Rule`]), what a token may do by all of its rules together ([`Rights`]), and what
//! each command and each query needs of them.
//!
//! This module only decides. It never changes the store, looks up a token's secret or parses the text of a policy;
//! `lictor-api` does the last two. Commands are authorized before they are proposed, so log entries carry no token.
//!
//! `rule.rs` defines resources, levels of access and rules, and `identity.rs` generates the rules of the built-in
//! templates. `rights.rs` merges a token's rules into `Rights`, which implements this file's `Authorizer`. In
//! `needs.rs`, `Command::permit` and `Query::permit` check a whole request against an `Authorizer`. A query also
//! consults it for each row, and leaves out the rows that the token may not read.

mod identity;
mod needs;
mod rights;
mod rule;

pub use identity::{PolicyTemplate, is_identity_name};
pub use needs::Denied;
pub use rights::Rights;
pub use rule::{Access, Level, Resource, Right, Rule};

use std::cell::Cell;

/// Decides what a caller may do. Queries consult it for each row, and commands for everything that they change.
pub trait Authorizer {
    /// Whether `access` to the named resource is allowed. `name` is empty for resources without names, such as `acl`.
    fn allows(&self, access: Access, resource: Resource, name: &str) -> bool;

    /// As [`Self::allows`], but reports the missing permission.
    ///
    /// # Errors
    /// The missing permission.
    fn ask(&self, access: Access, resource: Resource, name: &str) -> Result<(), Right> {
        if self.allows(access, resource, name) { Ok(()) } else { Err(Right::new(access, resource, name)) }
    }

    /// Whether a response may include a row that belongs to the named resource.
    fn shows(&self, resource: Resource, name: &str) -> bool {
        self.allows(Access::Read, resource, name)
    }

    /// Whether [`Self::shows`] is known to hold for every name, so that a read need not ask about each row.
    fn shows_all(&self, _resource: Resource) -> bool {
        false
    }

    /// Whether the node may be seen.
    fn node_read(&self, node: &str) -> bool {
        self.shows(Resource::Node, node)
    }
    /// Whether the service may be seen.
    fn service_read(&self, service: &str) -> bool {
        self.shows(Resource::Service, service)
    }
    /// Whether the key may be read.
    fn key_read(&self, key: &str) -> bool {
        self.shows(Resource::Key, key)
    }
    /// Whether the sessions of the node may be seen.
    fn session_read(&self, node: &str) -> bool {
        self.shows(Resource::Session, node)
    }
    /// Whether the prepared query may be seen.
    fn query_read(&self, name: &str) -> bool {
        self.shows(Resource::Query, name)
    }
    /// Whether the caller has `acl:write`, which also allows it to see the secrets of tokens.
    fn acl_write(&self) -> bool {
        self.allows(Access::Write, Resource::Acl, "")
    }
}

/// Allows everything: the authorizer of a datacenter without ACLs.
#[derive(Clone, Copy, Debug, Default)]
pub struct AllowAll;

impl Authorizer for AllowAll {
    fn allows(&self, _: Access, _: Resource, _: &str) -> bool {
        true
    }

    fn shows_all(&self, _: Resource) -> bool {
        true
    }
}

/// Decides as another authorizer does, and remembers whether a row was left out.
pub struct RecordingAuthorizer<'a> {
    may: &'a dyn Authorizer,
    left_out: Cell<bool>,
}

impl<'a> RecordingAuthorizer<'a> {
    /// Wraps the authorizer `may`.
    #[must_use]
    pub fn new(may: &'a dyn Authorizer) -> Self {
        Self { may, left_out: Cell::new(false) }
    }

    /// Whether a row was left out.
    #[must_use]
    pub fn left_out(&self) -> bool {
        self.left_out.get()
    }
}

impl Authorizer for RecordingAuthorizer<'_> {
    fn allows(&self, access: Access, resource: Resource, name: &str) -> bool {
        self.may.allows(access, resource, name)
    }

    fn shows(&self, resource: Resource, name: &str) -> bool {
        let shown = self.may.shows(resource, name);
        self.left_out.set(self.left_out.get() || !shown);
        shown
    }

    fn shows_all(&self, resource: Resource) -> bool {
        self.may.shows_all(resource)
    }
}
