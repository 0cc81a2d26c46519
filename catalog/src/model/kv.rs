//! A key and its value.

use super::Index;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::sync::Arc;
use uuid::Uuid;

/// The flags of the key of a lock, as Consul's clients set them.
pub const LOCK_FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;
/// The flags of the keys of a semaphore, as Consul's clients set them.
pub const SEMAPHORE_FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;

/// One key, its value, and the holder of its lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvEntry<'a> {
    /// Any text, the empty one included. Not folded: `A` and `a` are two keys.
    pub key: &'a str,
    /// Any bytes.
    #[serde(serialize_with = "bytes")]
    pub value: &'a [u8],
    /// Opaque to us; clients mark their lock keys with it.
    pub flags: u64,
    /// The session that holds the lock on this key.
    pub session: Option<Uuid>,
    /// How often the lock on this key was freshly acquired.
    pub lock_index: u64,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed it last.
    pub modify_index: Index,
}

impl KvEntry<'_> {
    /// Whether it is a held lock, or lists the holders of a semaphore. Its value is then its holders' state, and no data.
    pub const fn is_live(&self) -> bool {
        self.session.is_some() || self.flags == SEMAPHORE_FLAGS
    }
}

/// Whether a key is in the folder with this name, or is the key of that name. A final slash names only the folder.
pub fn is_in_folder(key: &str, name: &str) -> bool {
    key.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || name.ends_with('/'))
}

/// An entry as it is stored and shared: packed into one allocation, since there may be millions of keys.
#[derive(Clone, PartialEq, Eq)]
pub struct KvRow(Arc<[u8]>);

impl KvRow {
    /// The entry, read out of the row.
    #[must_use]
    pub fn entry(&self) -> KvEntry<'_> {
        postcard::from_bytes(&self.0).expect(PACKED)
    }

    /// Its key alone, which comes first.
    #[must_use]
    pub fn key(&self) -> &str {
        postcard::take_from_bytes(&self.0).expect(PACKED).0
    }

    /// The key's bytes, whose order is the order of keys.
    pub(crate) fn key_bytes(&self) -> &[u8] {
        postcard::take_from_bytes(&self.0).expect(PACKED).0
    }

    /// The bytes that the entry has in a snapshot.
    pub(crate) fn packed(&self) -> &[u8] {
        &self.0
    }
}

const PACKED: &str = "a row is only ever made of an entry";

impl From<KvEntry<'_>> for KvRow {
    fn from(entry: KvEntry<'_>) -> Self {
        // Room for the fields beside key and value.
        let buffer = Vec::with_capacity(entry.key.len() + entry.value.len() + 64);
        let packed = postcard::serialize_with_flavor(&entry, buffer)
            .expect("an entry is a plain value and memory is the only sink");
        Self(packed.into())
    }
}

impl Serialize for KvRow {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.entry().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for KvRow {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        KvEntry::deserialize(deserializer).map(Self::from)
    }
}

impl fmt::Debug for KvRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entry().fmt(f)
    }
}

/// Writes all bytes at once, where serde would write a slice byte by byte. The encoding is the same.
fn bytes<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(value)
}
