//! Imitates Go's JSON encoder: `<`, `>`, `&` and the two Unicode line separators are escaped, indentation is four
//! spaces and ends with a newline, and durations are text.

use lictor_base::time::format_duration;
use memchr::{memchr, memchr3, memmem};
use serde::{Serialize, Serializer};
use serde_json::ser::PrettyFormatter;
use std::time::Duration;

/// `value` as JSON. `capacity` is an estimate of the size, which avoids reallocations.
pub(super) fn to_vec<T: Serialize + ?Sized>(value: &T, pretty: bool, capacity: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(if pretty { capacity.saturating_mul(2) } else { capacity });
    let written = if pretty {
        value.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, PrettyFormatter::with_indent(b"    ")))
    } else {
        value.serialize(&mut serde_json::Serializer::new(&mut bytes))
    };
    written.expect("the shapes have string keys and memory is the only sink");
    escape(&mut bytes);
    if pretty {
        bytes.push(b'\n');
    }
    bytes
}

/// Escapes what Go escapes beyond the standard. JSON has these characters only in strings, and a search of the whole
/// document is much faster than one of each string.
fn escape(json: &mut Vec<u8>) {
    // 0xE2 is the first byte of U+2028 and U+2029.
    if memchr3(b'<', b'>', b'&', json).is_none() && memchr(0xE2, json).is_none() {
        return;
    }
    for (character, escape) in
        [("<", r"\u003c"), (">", r"\u003e"), ("&", r"\u0026"), ("\u{2028}", r"\u2028"), ("\u{2029}", r"\u2029")]
    {
        expand(json, character.as_bytes(), escape.as_bytes());
    }
}

/// Replaces each `short` by `long`. It works in place, from the end, since a response may have many megabytes.
fn expand(text: &mut Vec<u8>, short: &[u8], long: &[u8]) {
    let mut unread = text.len();
    let mut shift = memmem::find_iter(text, short).count() * (long.len() - short.len());
    text.reserve_exact(shift);
    text.resize(unread + shift, 0);
    let finder = memmem::FinderRev::new(short);
    while shift > 0
        && let Some(start) = finder.rfind(&text[..unread])
    {
        let end = start + short.len();
        text.copy_within(end..unread, end + shift);
        shift -= long.len() - short.len();
        text[start + shift..][..long.len()].copy_from_slice(long);
        unread = start;
    }
}

/// A duration as Go writes it. Whole seconds below a minute, which are the usual case, need no allocation.
pub(super) struct Span(pub(super) Duration);

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (self.0.as_secs(), self.0.subsec_nanos()) {
            (0, 0) => serializer.serialize_str("0s"),
            (seconds @ 1..60, 0) => serializer.collect_str(&format_args!("{seconds}s")),
            _ => serializer.serialize_str(&format_duration(self.0)),
        }
    }
}

shown_as!(Span, String);

impl Span {
    pub(super) const fn is_zero(&self) -> bool {
        self.0.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn strings_are_escaped_as_go_escapes_them() {
        let text = "a<b>&c\u{2028}d\u{2029}e\"\\\n\t\u{1}\u{8}\u{c}\u{7f} € é \u{2027}";
        let expected = "\"a\\u003cb\\u003e\\u0026c\\u2028d\\u2029e\\\"\\\\\\n\\t\\u0001\\b\\f\u{7f} € é \u{2027}\"";
        assert_eq!(String::from_utf8(to_vec(text, false, 0)).expect("UTF-8"), expected);
        let keys = BTreeMap::from([("<", "&")]);
        assert_eq!(to_vec(&keys, false, 0), br#"{"\u003c":"\u0026"}"#);
    }

    #[test]
    fn repeated_and_adjacent_characters_are_all_escaped() {
        let special = ['<', '>', '&', '\u{2028}', '\u{2029}'];
        let alphabet = [&special[..], &['a', '€', '\\']].concat();
        let mut rng = lictor_base::rng::Rng::new(1);
        for length in 0..300 {
            let text = String::from_iter((0..length).map(|_| alphabet[rng.below(alphabet.len() as u64) as usize]));
            let standard = serde_json::json!(text).to_string();
            let expected = special.iter().fold(standard, |json, c| json.replace(*c, &format!(r"\u{:04x}", *c as u32)));
            assert_eq!(to_vec(&text, false, 0), expected.as_bytes());
        }
    }

    #[test]
    fn indentation_is_four_spaces_and_a_newline() {
        let value = serde_json::json!({"a": [1, {}], "b": [], "c": "<"});
        let expected = "{\n    \"a\": [\n        1,\n        {}\n    ],\n    \"b\": [],\n    \"c\": \"\\u003c\"\n}\n";
        assert_eq!(String::from_utf8(to_vec(&value, true, 0)).expect("UTF-8"), expected);
    }

    #[test]
    fn spans_are_words() {
        for (span, word) in [
            (Duration::ZERO, "\"0s\""),
            (Duration::from_secs(10), "\"10s\""),
            (Duration::from_secs(90), "\"1m30s\""),
            (Duration::from_millis(1500), "\"1.5s\""),
        ] {
            assert_eq!(to_vec(&Span(span), false, 0), word.as_bytes());
        }
    }
}
