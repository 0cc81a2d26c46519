//! JSON lists that are encoded and compressed in fragments, so that a later response can reuse those that did not change.

use super::Encoded;
use super::gzip::{self, Deflated, Framing};
use super::rows::plain;
use crate::call::Encoding;
use bytes::Bytes;
use flate2::Crc;
use lictor_catalog::{Query, Rows};
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

/// Consecutive items of a list, without brackets.
#[derive(Debug)]
pub(crate) struct Fragment {
    content: Content,
    /// The checksum of the uncompressed text, if the content is compressed.
    checksum: Crc,
    pub(crate) hash: u64,
}

/// The encoded items of a fragment; empty if there are none.
#[derive(Debug)]
enum Content {
    New(Bytes),
    /// The content is this range of the body that `Fragment::join` last returned.
    Joined(Range<usize>),
}

fn closing(pretty: bool) -> &'static [u8] {
    if pretty { b"\n]\n" } else { b"]" }
}

impl Fragment {
    /// Encodes the rows of a query whose results are ordered by node.
    pub(crate) fn new(query: &Query, rows: &Rows, encoding: &Encoding, datacenter: &str, hasher: &RandomState) -> Self {
        let list = plain(query, rows, encoding, datacenter).body;
        let items = list.strip_prefix(b"[").and_then(|rest| rest.strip_suffix(closing(encoding.pretty)));
        Self::of(items.unwrap_or_default(), encoding.gzip, hasher)
    }

    fn of(items: &[u8], gzip: bool, hasher: &RandomState) -> Self {
        let Deflated { bytes, checksum } = if gzip && !items.is_empty() {
            gzip::deflate(items)
        } else {
            Deflated { bytes: Bytes::copy_from_slice(items), checksum: Crc::new() }
        };
        Self { hash: hasher.hash_one(&bytes), content: Content::New(bytes), checksum }
    }

    fn len(&self) -> usize {
        match &self.content {
            Content::New(bytes) => bytes.len(),
            Content::Joined(place) => place.len(),
        }
    }

    /// Joins fragments into the whole list. `previous`, the result of the last join, is edited in place unless a
    /// response still uses it: a new buffer for each change would cost page faults, and leave freed memory with every
    /// thread.
    pub(crate) fn join<'a>(
        fragments: impl Iterator<Item = &'a mut Self>,
        previous: Bytes,
        encoding: &Encoding,
    ) -> Encoded {
        let mut framing = Framing::new(encoding.gzip);
        let opening = framing.opening(b"[");
        let mut end = opening.len();
        let mut layout = Vec::new();
        for fragment in fragments.filter(|fragment| fragment.len() > 0) {
            let separator = framing.text(if layout.is_empty() { b"" } else { b"," });
            framing.add_checksum(&fragment.checksum);
            let start = end + separator.len();
            end = start + fragment.len();
            layout.push((separator, start..end, fragment));
        }
        // An empty list has no line break inside.
        let closing = closing(encoding.pretty);
        let closing = framing.closing(if layout.is_empty() { closing.trim_ascii_start() } else { closing });

        let mut body = Vec::from(previous);
        let length = end + closing.len();
        // The limits on memory count only the length, so keep little spare capacity.
        let spare = length / 64;
        if length > body.capacity() {
            body.reserve_exact(length + spare - body.len());
        }
        body.resize(body.len().max(length), 0);
        let moves = layout.iter().filter_map(|(_, place, fragment)| match &fragment.content {
            Content::Joined(old) => Some((old.clone(), place.start)),
            Content::New(_) => None,
        });
        shift(&mut body, moves);
        body[..opening.len()].copy_from_slice(&opening);
        for (separator, place, fragment) in layout {
            body[place.start - separator.len()..place.start].copy_from_slice(&separator);
            if let Content::New(bytes) = std::mem::replace(&mut fragment.content, Content::Joined(place.clone())) {
                body[place].copy_from_slice(&bytes);
            }
        }
        body.truncate(end);
        body.extend(closing);
        if body.capacity() > length + 2 * spare {
            body.shrink_to(length + spare);
        }
        Encoded { gzip: encoding.gzip, ..Encoded::json(body) }
    }
}

/// Moves ranges of `body` to new offsets. They keep their order, so none overwrites one that has yet to move.
fn shift(body: &mut [u8], moves: impl DoubleEndedIterator<Item = (Range<usize>, usize)> + Clone) {
    let leftwards = moves.clone().filter(|(old, start)| *start < old.start);
    let rightwards = moves.rev().filter(|(old, start)| *start > old.start);
    for (old, start) in leftwards.chain(rightwards) {
        body.copy_within(old, start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzDecoder;
    use lictor_base::rng::Rng;
    use proptest::prelude::*;
    use std::io::Read as _;

    fn fragment(text: &str, gzip: bool) -> Fragment {
        Fragment::of(text.as_bytes(), gzip, &RandomState::new())
    }

    fn join(fragments: &mut [Fragment], previous: Bytes, gzip: bool) -> Bytes {
        Fragment::join(fragments.iter_mut(), previous, &Encoding { gzip, ..Encoding::default() }).body
    }

    fn text(body: &[u8], gzip: bool) -> String {
        let mut text = String::new();
        if gzip { GzDecoder::new(body).read_to_string(&mut text) } else { { body }.read_to_string(&mut text) }.unwrap();
        text
    }

    #[test]
    fn a_body_that_no_response_uses_is_edited_in_place() {
        let mut fragments = ["passing", &"x".repeat(1000)].map(|text| fragment(text, false));
        let first = join(&mut fragments, Bytes::new(), false);
        let buffer = first.as_ptr();
        fragments[0] = fragment("critical", false);
        let second = join(&mut fragments, first, false);
        assert_eq!((second.as_ptr(), &second[..12]), (buffer, &b"[critical,xx"[..]));
    }

    #[test]
    fn fragments_that_hardly_compress_are_complete_at_any_length() {
        let mut rng = Rng::new(1);
        let all: String = (0..130_000).map(|_| char::from(b' ' + rng.number().to_le_bytes()[0] % 95)).collect();
        for length in (30_000..all.len()).step_by(1000) {
            let body = join(&mut [fragment(&all[..length], true)], Bytes::new(), true);
            assert!(text(&body, true) == format!("[{}]", &all[..length]), "{length} bytes");
        }
    }

    proptest! {
        #[test]
        fn each_version_is_its_fragments_joined_and_earlier_responses_stay(
            gzip: bool,
            versions in prop::collection::vec((prop::collection::vec((0..6_usize, "|[a-z]{0,40}"), 0..5), any::<bool>()), 1..12),
        ) {
            let mut texts = vec![String::new(); 6];
            let mut fragments: Vec<_> = texts.iter().map(|text| fragment(text, gzip)).collect();
            let mut body = Bytes::new();
            let mut responses = Vec::new();
            for (changes, is_in_use) in versions {
                for (at, new) in changes {
                    fragments[at] = fragment(&new, gzip);
                    texts[at] = new;
                }
                body = join(&mut fragments, body, gzip);
                let items: Vec<&str> = texts.iter().map(String::as_str).filter(|text| !text.is_empty()).collect();
                let expected = format!("[{}]", items.join(","));
                prop_assert_eq!(&text(&body, gzip), &expected);
                responses.extend(is_in_use.then(|| (body.clone(), expected)));
            }
            for (response, expected) in responses {
                prop_assert_eq!(text(&response, gzip), expected);
            }
        }
    }
}
