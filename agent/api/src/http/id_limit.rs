//! Size limits on the names, IDs, tags and addresses that clients register. These values are repeated in many responses
//! and must fit into URLs. The servers refuse only far longer values, and only when an agent syncs.
//!
//! The limits do not apply to stored rows, to configuration files, or to what agents sync.

use crate::call::Reply;
use lictor_catalog::{Node, Service};

/// Maximum length of a name, an ID or an address, in bytes.
const ID_MAX: usize = 2048;
/// Maximum length of a KV key, in bytes. Such a key fits into a request's head even if fully percent-encoded.
const KEY_MAX: usize = 16 << 10;
/// Maximum length of a check's name, in bytes. The default name contains the service's name, so the limit is larger.
const CHECK_NAME_MAX: usize = 2 * ID_MAX;
/// Maximum length of a tag, in bytes. It is large because some load balancers keep routing rules in tags.
const TAG_MAX: usize = 32 << 10;
/// Maximum total size of an instance's tags, in bytes.
const TAGS_MAX: usize = 256 << 10;
/// The overhead in bytes that each tag or tagged address adds to the size of its list.
const ITEM_SIZE: usize = 48;
/// Maximum total size of the tagged addresses of a node or an instance, in bytes.
const ADDRESSES_MAX: usize = 64 << 10;

/// The error for a text or a list that exceeds its size limit.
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

pub(super) fn node(node: &Node) -> Result<(), LongId> {
    limit("node name", node.name.len(), ID_MAX)?;
    limit("node address", node.address.len(), ID_MAX)?;
    tagged_addresses(node.tagged_addresses.iter())
}

pub(super) fn service(service: &Service) -> Result<(), LongId> {
    limit("service name", service.name.len(), ID_MAX)?;
    limit("service ID", service.id.len(), ID_MAX)?;

    limit("service address", service.address.len(), ID_MAX)?;
    limit("socket path", service.socket_path.len(), ID_MAX)?;
    tagged_addresses(service.tagged_addresses.iter().map(|(tag, tagged)| (tag, &tagged.address)))?;

    service.tags.iter().try_for_each(|tag| limit("tag", tag.len(), TAG_MAX))?;
    limit("list of tags", size_of_tags(service), TAGS_MAX)
}

pub(super) fn size_of_tags(service: &Service) -> usize {
    service.tags.iter().map(|tag| ITEM_SIZE + tag.len()).sum()
}

fn tagged_addresses<'a>(addresses: impl Iterator<Item = (&'a String, &'a String)>) -> Result<(), LongId> {
    let mut size = 0;
    for (tag, address) in addresses {
        limit("tagged address", address.len(), ID_MAX)?;
        size += ITEM_SIZE + tag.len() + address.len();
    }
    limit("list of tagged addresses", size, ADDRESSES_MAX)
}

/// Checks the lengths of a check's ID and name. The ID may contain `service_id`, whose length is added to its limit.
pub(super) fn check(id: &str, name: &str, service_id: &str) -> Result<(), LongId> {
    limit("check ID", id.len(), ID_MAX + service_id.len())?;
    limit("check name", name.len(), CHECK_NAME_MAX)
}

pub(super) const fn entry(name: &str) -> Result<(), LongId> {
    limit("name", name.len(), ID_MAX)
}

pub const fn key(key: &str) -> Result<(), LongId> {
    limit("key", key.len(), KEY_MAX)
}
