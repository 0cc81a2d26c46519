//! What the checks that examine a response have in common, and `expect`.

use regex_lite::{Regex, RegexBuilder};

/// How much of a response is examined, in bytes.
pub const RESPONSE_MAX: usize = 64 << 10;
/// Maximum size of a compiled pattern, in bytes. The time of a match grows with it.
const PATTERN_MAX: usize = 16 << 10;
/// Matching is cheap up to `SMALL_PATTERN_MAX` bytes of compiled pattern and `SMALL_RESPONSE_MAX` bytes of response.
const SMALL_PATTERN_MAX: usize = 2 << 10;
const SMALL_RESPONSE_MAX: usize = 4 << 10;
/// The number of values that [`Pattern::cost_class`] can return.
pub const COST_CLASSES: usize = 3;
/// Maximum length of a pattern, in bytes. Parsing takes about a hundred times as much memory.
const PATTERN_TEXT_MAX: usize = 64 << 10;
/// How much of a response is quoted in a check's output, in bytes.
const QUOTE_MAX: usize = 200;

/// Why a check's `Expect`, or the URL of a database in its `TCP`, is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidProtocol {
    #[error("Expect needs an HTTP check, or a TCP check without a protocol")]
    Unexpected,
    #[error("Expect is not a usable regular expression: {0}")]
    Pattern(String),
    #[error("TCP must be SCHEME://[user@]host[:port][/database], with special characters percent-encoded")]
    Url,
    #[error("TCP must be host:port, or a URL that begins with postgres://, redis://, rediss://, mysql:// or unix://")]
    Scheme,
    #[error("TCP may have only the parameter role=primary or role=replica, and only for PostgreSQL and Redis")]
    Parameter,
    #[error("TCP must not have a password: only checks of Redis use one")]
    Password,
    #[error("TCP must not have a password, since the catalog publishes it; give it to the monitors in monitor.logins")]
    PublishedPassword,
    #[error("TCPUseTLS does not apply to mysql://: the check sends no secret, and passes on servers that require TLS")]
    Tls,
}

/// The regular expression of `expect`.
#[derive(Debug)]
pub struct Pattern {
    regex: Regex,
    is_small: bool,
}

impl Pattern {
    pub(super) fn validate_length(pattern: &str) -> Result<(), InvalidProtocol> {
        if pattern.len() > PATTERN_TEXT_MAX {
            return Err(InvalidProtocol::Pattern(format!("it is longer than {PATTERN_TEXT_MAX} bytes")));
        }
        Ok(())
    }

    pub fn new(pattern: &str) -> Result<Self, InvalidProtocol> {
        Self::validate_length(pattern)?;
        let build = |size_max| RegexBuilder::new(pattern).size_limit(size_max).build();
        if let Ok(regex) = build(SMALL_PATTERN_MAX) {
            return Ok(Self { regex, is_small: true });
        }
        let regex = build(PATTERN_MAX).map_err(|error| InvalidProtocol::Pattern(error.to_string()))?;
        Ok(Self { regex, is_small: false })
    }

    /// The cost of matching this response: from 0, for at most milliseconds, to 2, for up to a second.
    pub fn cost_class(&self, response: &[u8]) -> usize {
        usize::from(!self.is_small) + usize::from(response.len() > SMALL_RESPONSE_MAX)
    }

    /// Whether the pattern matches the response. `$` also matches before a final line break.
    pub fn matches(&self, response: &[u8]) -> bool {
        let text = String::from_utf8_lossy(&response[..response.len().min(RESPONSE_MAX)]);
        self.regex.is_match(&text)
            || (self.as_str().contains('$') && self.regex.is_match(text.trim_end_matches(['\r', '\n'])))
    }

    pub fn as_str(&self) -> &str {
        self.regex.as_str()
    }
}

/// The start of a response, quoted for a check's output.
pub fn quote(response: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(response[..response.len().min(QUOTE_MAX)].trim_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_bounded() {
        assert!(Pattern::new("^ok$").unwrap().matches(b"ok\r\n"));
        assert!(!Pattern::new("^ok$").unwrap().matches(b"not ok"));
        assert!(Pattern::new("(a{100}){100}").is_err());
        let class = |pattern, size| Pattern::new(pattern).unwrap().cost_class(&vec![0; size]);
        assert_eq!([class(r#""status":\s*"UP""#, 100), class("ok", RESPONSE_MAX), class("a{480}", 9000)], [0, 1, 2]);
        // A class is small once it is compiled, however long its text.
        let class = |length: usize| Pattern::new(&format!("[{}]", "a".repeat(length - 2)));
        assert!(class(PATTERN_TEXT_MAX).is_ok());
        assert!(class(PATTERN_TEXT_MAX + 1).unwrap_err().to_string().contains("longer than 65536 bytes"));
    }
}
