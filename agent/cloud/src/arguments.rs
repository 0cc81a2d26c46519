//! The `key=value` syntax of a `retry_join` entry, as go-discover defines it.

use std::collections::BTreeMap;

/// The arguments of an entry. Some are credentials, so this is not `Debug`.
pub(crate) struct Arguments(BTreeMap<String, String>);

/// A malformed entry. It gives the argument's position instead of quoting it, as any word may be part of a secret.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("argument {position} {problem}")]
pub struct SyntaxError {
    position: usize,
    problem: &'static str,
}

impl Arguments {
    /// Parses `key=value key="a \"quoted\" value"`.
    pub(crate) fn parse(entry: &str) -> Result<Self, SyntaxError> {
        let mut arguments = BTreeMap::new();
        let mut rest = entry.trim();
        while !rest.is_empty() {
            let position = arguments.len() + 1;
            let error = |problem| SyntaxError { position, problem };
            let (key, after_key) = word(rest).map_err(error)?;
            let assigned = after_key.strip_prefix('=').ok_or_else(|| error("has no value: write key=value"))?;
            let (value, after_value) = word(assigned.trim_start()).map_err(error)?;
            if after_value.starts_with('=') {
                return Err(error("has a '=' in its value: put the value in double quotes"));
            }
            if arguments.insert(key, value).is_some() {
                return Err(error("repeats a key"));
            }
            rest = after_value;
        }
        Ok(Self(arguments))
    }

    /// The value of a key, unless it is empty.
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }
}

/// The bare or quoted word at the start of a text, and what follows after any blanks.
fn word(text: &str) -> Result<(String, &str), &'static str> {
    if text.starts_with('"') {
        // A JSON string has all of Go's escape sequences that occur in such values.
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
        let word = strings.next().and_then(Result::ok).ok_or("has an unclosed quote or an invalid escape")?;
        return Ok((word, text[strings.byte_offset()..].trim_start()));
    }
    match text.split_at(text.find(|c: char| c == '=' || c.is_whitespace()).unwrap_or(text.len())) {
        ("", _) => Err("is incomplete: write key=value"),
        (word, rest) => Ok((word.to_owned(), rest.trim_start())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_bare_or_quoted() {
        let entry = r#" a=1  "b c" = "x=\"y\" \\ é" empty="" d=é/+ "#;
        let arguments = Arguments::parse(entry).expect("valid");
        let values = ["a", "b c", "empty", "d", "absent"].map(|key| arguments.get(key));
        assert_eq!(values, [Some("1"), Some(r#"x="y" \ é"#), None, Some("é/+"), None]);
    }

    #[test]
    fn errors_count_the_argument_and_quote_nothing() {
        for (entry, expected) in [
            ("a=1 swordfish", "argument 2 has no value"),
            ("a=swordfish==", "argument 1 has a '=' in its value"),
            ("a= b=swordfish", "argument 1 has a '=' in its value"),
            ("a=1 b=\"swordfish", "argument 2 has an unclosed quote"),
            ("swordfish=1 swordfish=2", "argument 2 repeats a key"),
            ("a=", "argument 1 is incomplete"),
            ("=swordfish", "argument 1 is incomplete"),
        ] {
            let error = Arguments::parse(entry).map(drop).expect_err(entry).to_string();
            assert!(error.starts_with(expected) && !error.contains("swordfish"), "{entry}: {error}");
        }
    }
}
