//! The limit on the names and IDs that clients register. The journal and troubles repeat them, and URLs must hold them.
//!
//! It does not apply to stored rows, to configuration files, or to what agents sync.

use crate::call::Reply;
use lictor_catalog::Service;

/// Maximum length, in bytes.
const ID_MAX: usize = 2048;
/// The same for a key. A request's head has room for it, also if all its bytes are escaped.
const KEY_MAX: usize = 16 << 10;

/// A name or an ID exceeds its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {subject} has {length} bytes, but the limit is {max}; use a shorter one")]
pub struct LongId {
    subject: &'static str,
    length: usize,
    max: usize,
}

impl From<LongId> for Reply {
    fn from(error: LongId) -> Self {
        Self::text(400, error.to_string())
    }
}

const fn limit(subject: &'static str, length: usize, max: usize) -> Result<(), LongId> {
    if length > max { Err(LongId { subject, length, max }) } else { Ok(()) }
}

pub(super) const fn node(name: &str) -> Result<(), LongId> {
    limit("node name", name.len(), ID_MAX)
}

pub(super) fn service(service: &Service) -> Result<(), LongId> {
    limit("service name", service.name.len(), ID_MAX)?;
    limit("service ID", service.id.len(), ID_MAX)
}

/// The ID of a check may contain that of its instance.
pub(super) const fn check(id: &str, service_id: &str) -> Result<(), LongId> {
    limit("check ID", id.len(), ID_MAX + service_id.len())
}

pub(super) const fn entry(name: &str) -> Result<(), LongId> {
    limit("name", name.len(), ID_MAX)
}

pub const fn key(key: &str) -> Result<(), LongId> {
    limit("key", key.len(), KEY_MAX)
}
