//! [`Answered`] on the wire, without copying a large body. The bytes are those of [`super::encode`].

use super::{Answered, Malformed, encode};
use crate::call::Reply;
use crate::http::meta::{KNOWN_LEADER, LAST_CONTACT};
use bytes::Bytes;
use lictor_core::unserved::Unserved;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Size from which a body is shared instead of copied, in bytes.
const SHARED_MIN: usize = 16 << 10;

/// [`Answered`] up to its body, which comes last.
#[derive(Serialize, Deserialize)]
enum Head<T> {
    Reply { status: u16, headers: Vec<(T, T)>, length: usize },
    Unserved(Unserved),
}

/// An encoded message in two pieces, of which the second may be empty.
#[derive(Clone, Debug, Default)]
pub struct Message(pub [Bytes; 2]);

impl From<Bytes> for Message {
    fn from(whole: Bytes) -> Self {
        Self([whole, Bytes::new()])
    }
}

impl From<Answered> for Message {
    fn from(answered: Answered) -> Self {
        match answered {
            Answered::Reply(Reply { status, headers, body, .. }) if body.len() >= SHARED_MIN => {
                Self([encode(&Head::Reply { status, headers, length: body.len() }), body])
            }
            small => encode(&small).into(),
        }
    }
}

/// Decodes [`Answered`], whose body then shares the memory of `bytes`.
pub fn decode_answered(bytes: &Bytes) -> Result<Answered, Malformed> {
    match postcard::take_from_bytes(bytes).or(Err(Malformed))? {
        (Head::Reply { status, headers, length }, body) if body.len() == length => {
            let headers = headers.into_iter().map(|(name, value)| (interned(name), interned(value))).collect();
            Ok(Answered::Reply(Reply { status, headers, body: bytes.slice_ref(body), stream: None }))
        }
        (Head::Unserved(reason), []) => Ok(Answered::Unserved(reason)),
        _ => Err(Malformed),
    }
}

/// Returns a static string for common header names and values, which saves an allocation.
fn interned(text: &str) -> Cow<'static, str> {
    const COMMON: [&str; 11] = [
        "0",
        "true",
        "content-type",
        "application/json",
        "x-consul-index",
        KNOWN_LEADER,
        LAST_CONTACT,
        "x-consul-query-backend",
        "blocking-query",
        "x-consul-effective-consistency",
        "leader",
    ];
    COMMON.into_iter().find(|common| *common == text).map_or_else(|| text.to_owned().into(), Cow::Borrowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_are_those_of_the_plain_encoding() {
        let replies = [0, 1, SHARED_MIN - 1, SHARED_MIN, 1 << 21].map(|length| Reply::json(vec![b'x'; length]));
        for answered in replies.map(Answered::Reply).into_iter().chain([Answered::Unserved(Unserved::Busy)]) {
            let plain = encode(&answered);
            assert_eq!(Message::from(answered.clone()).0.concat(), plain);
            assert_eq!(decode_answered(&plain), Ok(answered));
            assert_eq!(decode_answered(&plain.slice(..plain.len() - 1)), Err(Malformed));
            assert_eq!(decode_answered(&[&plain[..], b"x"].concat().into()), Err(Malformed));
        }
    }
}
