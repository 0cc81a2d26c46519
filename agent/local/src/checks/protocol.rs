//! What the checks that examine a response have in common, and `expect`.

use super::database::Database;
use regex_lite::{Regex, RegexBuilder};

/// How much of a response is examined, in bytes.
pub const RESPONSE_MAX: usize = 64 << 10;
/// Maximum size of a compiled pattern, in bytes. The time of a match grows with it.
const PATTERN_MAX: usize = 16 << 10;
/// Sizes of a compiled pattern and of a response, in bytes, up to which they are cheap to match.
const SMALL_PATTERN_MAX: usize = 2 << 10;
const SMALL_RESPONSE_MAX: usize = 4 << 10;
/// See [`Pattern::cost_class`].
pub const COST_CLASSES: usize = 3;
/// Maximum length of a pattern, in bytes. Parsing takes about a hundred times as much memory.
const PATTERN_TEXT_MAX: usize = 4 << 10;
/// How much of a response is quoted in a check's output, in bytes.
const QUOTE_MAX: usize = 200;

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
    pub fn new(pattern: &str) -> Result<Self, InvalidProtocol> {
        if pattern.len() > PATTERN_TEXT_MAX {
            return Err(InvalidProtocol::Pattern(format!("it is longer than {PATTERN_TEXT_MAX} bytes")));
        }
        let build = |size_max| RegexBuilder::new(pattern).size_limit(size_max).build();
        if let Ok(regex) = build(SMALL_PATTERN_MAX) {
            return Ok(Self { regex, is_small: true });
        }
        let regex = build(PATTERN_MAX).map_err(|error| InvalidProtocol::Pattern(error.to_string()))?;
        Ok(Self { regex, is_small: false })
    }

    /// From 0, for a match of at most milliseconds, to 2, for one that may take a second.
    pub fn cost_class(&self, response: &[u8]) -> usize {
        usize::from(!self.is_small) + usize::from(response.len() > SMALL_RESPONSE_MAX)
    }

    /// `$` also matches before a final line break.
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

/// Refuses the URL of a protocol that no TCP check speaks.
pub(super) fn ensure_known_scheme(address: &str) -> Result<(), InvalidProtocol> {
    let is_url = address.contains("://") && !address.starts_with(super::kind::UNIX);
    if is_url && Database::parse(address)?.is_none() { Err(InvalidProtocol::Scheme) } else { Ok(()) }
}

/// The address that a check looks up and names in its output, which is published. Users try the connection strings of other
/// programs, so everything that could be a credential becomes `***`. A usable address still leads to the same target.
pub(super) fn without_credentials(address: &str) -> String {
    let parsed = Database::parse(address);
    // Where the part to hide ends; `None` if there is none.
    let end = match &parsed {
        // The check needs the user, and `parse` has refused a password.
        Ok(Some(database)) if !database.has_secret_user() => None,
        Ok(None) if address.starts_with(super::kind::UNIX) => None,
        // Parameters may hold a password anywhere.
        Ok(None) | Err(_) if address.contains(['?', ';', '=']) => Some(address.len()),
        _ => address.rfind('@'),
    };
    let Some(end) = end else { return address.to_owned() };
    let is_scheme = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    let start =
        address.split_once("://").filter(|(scheme, _)| is_scheme(scheme)).map_or(0, |(scheme, _)| scheme.len() + 3);
    // Without its password, an address that is refused for it must not become a usable one.
    let mask = if parsed == Err(InvalidProtocol::Password) { "***:***" } else { "***" };
    format!("{}{mask}{}", &address[..start], &address[end..])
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
        assert!(class(PATTERN_TEXT_MAX + 1).unwrap_err().to_string().contains("longer than 4096 bytes"));
    }

    #[test]
    fn connection_strings_lose_their_credentials() {
        for (address, shown) in [
            ("amqp://app:secret@queue/shop", "amqp://***@queue/shop"),
            ("redis://app:secret@cache?role=primary", "redis://***@cache?role=primary"),
            ("postgresql+asyncpg://app:se/c@ret@db", "postgresql+asyncpg://***@db"),
            ("postgres://app:secret@db", "postgres://***:***@db"),
            ("nats://secret@queue:4222", "nats://***@queue:4222"),
            ("redis://secret=@cache", "redis://***@cache"),
            ("app:secret@tcp(db:3306)/shop", "***@tcp(db:3306)/shop"),
            ("app:se://cret@db:1", "***@db:1"),
            ("mysql://db:3306/shop?password=se@cret", "mysql://***"),
            ("jdbc:postgresql://db/shop?password=secret", "***"),
            ("Server=db;Password=secret", "***"),
        ] {
            assert_eq!(without_credentials(address), shown);
        }
        for address in
            ["db:5432", "[::1]:80", "db", "unix:///run/app@1.sock", "postgres://app@db/shop", "redis://cache"]
        {
            assert_eq!(without_credentials(address), address);
        }
        assert_eq!(Database::parse("redis://***@cache").unwrap().unwrap().address(), "cache:6379");
    }
}
