//! The limit on the names and IDs that clients register. The journal and troubles repeat them, and URLs must hold them.
//!
//! It does not apply to stored rows, to configuration files, or to what agents sync.

use crate::call::Reply;
use lictor_catalog::Service;

/// Maximum length, in bytes.
const ID_MAX: usize = 2048;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {subject} has {length} bytes, but the limit is {ID_MAX}; use a shorter one")]
pub struct LongId {
    subject: &'static str,
    length: usize,
}

impl From<LongId> for Reply {
    fn from(error: LongId) -> Self {
        Self::text(400, error.to_string())
    }
}

const fn limit(subject: &'static str, length: usize, allowance: usize) -> Result<(), LongId> {
    if length > ID_MAX + allowance { Err(LongId { subject, length }) } else { Ok(()) }
}

pub(super) const fn node(name: &str) -> Result<(), LongId> {
    limit("node name", name.len(), 0)
}

pub(super) fn service(service: &Service) -> Result<(), LongId> {
    limit("service name", service.name.len(), 0)?;
    limit("service ID", service.id.len(), 0)
}

/// The ID of a check may contain that of its instance.
pub(super) const fn check(id: &str, service_id: &str) -> Result<(), LongId> {
    limit("check ID", id.len(), service_id.len())
}
