//! The constructors of the table's entries.

use crate::call::Method;
use crate::http::route::ServedBy::{self, Agent, Catalog};
use crate::http::route::{Body, Entry, Permission};
use crate::http::{Handler, keyring};
use lictor_catalog::acl::Resource;

pub(super) const fn get(pattern: &'static str, permission: Permission, served_by: ServedBy, handler: Handler) -> Entry {
    Entry { method: Method::Get, pattern, permission, body: Body::None, served_by, handler }
}

/// A PUT route that the called agent serves itself.
pub(super) const fn agent_put(pattern: &'static str, permission: Permission, body: Body, handler: Handler) -> Entry {
    Entry { method: Method::Put, pattern, permission, body, served_by: Agent, handler }
}

/// A DELETE route that the called agent serves itself.
pub(super) const fn agent_delete(pattern: &'static str, permission: Permission, handler: Handler) -> Entry {
    Entry { method: Method::Delete, pattern, permission, body: Body::None, served_by: Agent, handler }
}

/// A route other than GET whose requests are forwarded to the servers.
pub(super) const fn catalog_write(
    method: Method,
    pattern: &'static str,
    permission: Permission,
    body: Body,
    handler: Handler,
) -> Entry {
    Entry { method, pattern, permission, body, served_by: Catalog, handler }
}

/// A route that changes the gossip keys. The called agent distributes the change to all members.
pub(super) const fn keyring_write(method: Method) -> Entry {
    let pattern = "/v1/operator/keyring";
    let permission = Permission::Write(Resource::Keyring);
    Entry { method, pattern, permission, body: Body::Json, served_by: Agent, handler: keyring::change }
}
