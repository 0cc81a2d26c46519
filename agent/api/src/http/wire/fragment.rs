//! JSON lists that are encoded and compressed in fragments, so that a later response can reuse those that did not change.

use super::Encoded;
use super::gzip::{self, Deflated};
use super::rows::plain;
use crate::call::Encoding;
use bytes::Bytes;
use flate2::Crc;
use lictor_catalog::{Query, Rows};

/// Consecutive items of a list, without brackets.
#[derive(Debug)]
pub(crate) struct Fragment {
    /// Empty if there are no items.
    bytes: Bytes,
    /// Of the text, if `bytes` are compressed.
    checksum: Crc,
}

fn closing(pretty: bool) -> &'static [u8] {
    if pretty { b"\n]\n" } else { b"]" }
}

impl Fragment {
    /// Encodes the rows of a query that lists by node.
    pub(crate) fn new(query: &Query, rows: &Rows, encoding: &Encoding, datacenter: &str) -> Self {
        let list = plain(query, rows, encoding, datacenter).body;
        let items = list.strip_prefix(b"[").and_then(|rest| rest.strip_suffix(closing(encoding.pretty)));
        let items = items.unwrap_or_default();
        if encoding.gzip && !items.is_empty() {
            let Deflated { bytes, checksum } = gzip::deflate(items);
            return Self { bytes, checksum };
        }
        Self { bytes: Bytes::copy_from_slice(items), checksum: Crc::new() }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The whole list. Afterwards the fragments share its memory.
    pub(crate) fn join<'a>(fragments: impl Iterator<Item = &'a mut Self>, encoding: &Encoding) -> Encoded {
        /// More than a separator, or the beginning and end of the body, take.
        const FRAMING: usize = 64;
        let fragments: Vec<_> = fragments.filter(|fragment| !fragment.bytes.is_empty()).collect();
        let capacity = fragments.iter().map(|fragment| fragment.bytes.len() + FRAMING).sum::<usize>() + FRAMING;
        let mut writer = gzip::Writer::new(encoding.gzip, capacity);
        let mut places = Vec::with_capacity(fragments.len());
        writer.push_text(b"[");
        for fragment in &fragments {
            if !places.is_empty() {
                writer.push_text(b",");
            }
            places.push(writer.push_encoded(&fragment.bytes, &fragment.checksum));
        }
        // An empty list has no line break inside.
        let closing = closing(encoding.pretty);
        writer.push_text(if places.is_empty() { closing.trim_ascii_start() } else { closing });
        let encoded = Encoded { gzip: encoding.gzip, ..Encoded::json(writer.finish()) };
        for (fragment, place) in fragments.into_iter().zip(places) {
            fragment.bytes = encoded.body.slice(place);
        }
        encoded
    }
}
