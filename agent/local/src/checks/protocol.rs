//! Checks that examine a response: PostgreSQL, Redis, and `expect`.

use percent_encoding::percent_decode_str;
use regex_lite::{Regex, RegexBuilder};

/// How much of a response is examined, in bytes.
pub const RESPONSE_MAX: usize = 64 << 10;
/// Maximum size of a compiled pattern, in bytes. The time of a match grows with it.
const PATTERN_MAX: usize = 16 << 10;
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
    #[error("TCP must be postgres://[user@]host[:port][/database] or redis://host[:port], without parameters")]
    Url,
    #[error("TCP must not have a password: the check does not log in, and its address is published")]
    Password,
}

/// The result of a check for the bytes received so far: passing, or critical with a reason. `None` if more are needed.
pub type Progress = Option<Result<(), String>>;

/// The regular expression of `expect`.
#[derive(Debug)]
pub struct Pattern(Regex);

impl Pattern {
    pub fn new(pattern: &str) -> Result<Self, InvalidProtocol> {
        if pattern.len() > PATTERN_TEXT_MAX {
            return Err(InvalidProtocol::Pattern(format!("it is longer than {PATTERN_TEXT_MAX} bytes")));
        }
        RegexBuilder::new(pattern)
            .size_limit(PATTERN_MAX)
            .build()
            .map(Self)
            .map_err(|error| InvalidProtocol::Pattern(error.to_string()))
    }

    /// `$` also matches before a final line break.
    pub fn matches(&self, response: &[u8]) -> bool {
        let text = String::from_utf8_lossy(&response[..response.len().min(RESPONSE_MAX)]);
        self.0.is_match(&text) || (self.as_str().contains('$') && self.0.is_match(text.trim_end_matches(['\r', '\n'])))
    }

    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

/// The start of a response, quoted for a check's output.
pub fn quote(response: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(response[..response.len().min(QUOTE_MAX)].trim_ascii()))
}

/// The target of a TCP check whose address is a URL of PostgreSQL or Redis.
#[derive(Debug, PartialEq, Eq)]
pub struct Database {
    address: String,
    is_postgres: bool,
    needs_tls: bool,
    request: Vec<u8>,
}

impl Database {
    /// `None` without a known scheme.
    pub fn parse(url: &str) -> Result<Option<Self>, InvalidProtocol> {
        let scheme = url.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
        let (is_postgres, needs_tls) = match scheme.as_deref() {
            Some("postgres" | "postgresql") => (true, false),
            Some("redis") => (false, false),
            Some("rediss") => (false, true),
            _ => return Ok(None),
        };
        let uri = url
            .parse::<http::Uri>()
            .ok()
            .filter(|uri| uri.query().is_none() && !url.contains("%00"))
            .ok_or(InvalidProtocol::Url)?;
        let authority = uri.authority().filter(|authority| !authority.host().is_empty()).ok_or(InvalidProtocol::Url)?;
        let (user, host) = authority.as_str().rsplit_once('@').unwrap_or_else(|| ("postgres", authority.as_str()));
        if user.contains(':') {
            return Err(InvalidProtocol::Password);
        }
        let default_port = (host == authority.host()).then_some(if is_postgres { 5432 } else { 6379 });
        let port = authority.port_u16().or(default_port).filter(|_| !user.is_empty()).ok_or(InvalidProtocol::Url)?;
        let database = Some(uri.path().trim_start_matches('/')).filter(|name| !name.is_empty()).unwrap_or("postgres");
        let request = if is_postgres { startup_message(user, database) } else { b"*1\r\n$4\r\nPING\r\n".to_vec() };
        Ok(Some(Self { address: format!("{}:{port}", authority.host()), is_postgres, needs_tls, request }))
    }

    /// `host:port`
    pub fn address(&self) -> &str {
        &self.address
    }

    pub(super) const fn needs_tls(&self) -> bool {
        self.needs_tls
    }

    /// PostgreSQL's `SSLRequest`, which precedes the TLS handshake. The server agrees with `S`.
    pub fn tls_request(&self) -> Option<&'static [u8]> {
        self.is_postgres.then_some(&[0, 0, 0, 8, 4, 210, 22, 47])
    }

    /// What is sent once connected: a `StartupMessage`, or `PING`.
    pub fn request(&self) -> &[u8] {
        &self.request
    }

    pub fn judge(&self, response: &[u8]) -> Progress {
        if self.is_postgres { judge_postgres(response) } else { judge_redis(response) }
    }
}

/// The address that a check looks up and names in its output, which is published. Users try the connection strings of other
/// programs, so everything that could be a credential becomes `***`. A usable address still leads to the same target.
pub(super) fn without_credentials(address: &str) -> String {
    let parsed = Database::parse(address);
    // Where the part to hide ends; `None` if there is none.
    let end = match &parsed {
        // The check needs the user, and `parse` has refused a password.
        Ok(Some(database)) if database.is_postgres => None,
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

/// A `StartupMessage` of protocol 3.0.
fn startup_message(user: &str, database: &str) -> Vec<u8> {
    let fields = ["user", user, "database", database, "application_name", "lictor", ""];
    let body: Vec<u8> = fields.into_iter().flat_map(|field| percent_decode_str(field).chain([0])).collect();
    [&(body.len() as u32 + 8).to_be_bytes()[..], &[0, 3, 0, 0], &body].concat()
}

fn judge_postgres(mut response: &[u8]) -> Progress {
    loop {
        // A message has a byte for its kind, and a length that includes its own four bytes.
        let (&[kind, length @ ..], rest) = response.split_first_chunk::<5>()?;
        let Some(length) = (u32::from_be_bytes(length) as usize).checked_sub(4).filter(|length| *length < RESPONSE_MAX)
        else {
            break;
        };
        let body;
        (body, response) = rest.split_at_checked(length)?;
        match (kind, body) {
            // `AuthenticationOk`, and informational messages. A server that trusts the client may still refuse its session.
            (b'R', [0, 0, 0, 0]) | (b'S' | b'K' | b'N' | b'v', _) => {}
            // A request for credentials, or `ReadyForQuery`.
            (b'R' | b'Z', _) => return Some(Ok(())),
            // `ErrorResponse`: field `C` is the SQLSTATE, and `M` the message.
            (b'E', _) => {
                let field = |tag| {
                    body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[tag])).unwrap_or_default()
                };
                // A server that rejects only this user or database serves others. The SQLSTATEs are those of invalid
                // authorization, an unknown database, and a missing privilege.
                let is_serving = matches!(field(b'C'), [b'2', b'8', ..] | b"3D000" | b"42501");
                let error =
                    || format!("PostgreSQL refuses sessions: {} (SQLSTATE {})", quote(field(b'M')), quote(field(b'C')));
                return Some(if is_serving { Ok(()) } else { Err(error()) });
            }
            _ => break,
        }
    }
    Some(Err("the response is not PostgreSQL's".to_owned()))
}

fn judge_redis(response: &[u8]) -> Progress {
    let line = &response[..response.iter().position(|byte| *byte == b'\n')?];
    Some(match line {
        // A server that asks for a password is serving.
        _ if line.starts_with(b"+PONG") || line.starts_with(b"-NOAUTH") => Ok(()),
        [b'-', error @ ..] => Err(format!("Redis responds with {}", quote(error))),
        _ => Err("the response is not Redis's".to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: u8, body: &[u8]) -> Vec<u8> {
        [&[kind][..], &(body.len() as u32 + 4).to_be_bytes(), body].concat()
    }

    #[test]
    fn urls_have_defaults_and_no_secrets() {
        let address = |url| Database::parse(url).map(|found| found.map(|found| found.address));
        assert_eq!(address("postgres://app@[::1]/shop"), Ok(Some("[::1]:5432".into())));
        assert_eq!(address("REDIS://cache:7"), Ok(Some("cache:7".into())));
        assert_eq!(address("unix:///run/a"), Ok(None));
        assert_eq!(address("redis://:secret@cache"), Err(InvalidProtocol::Password));
        for url in [
            "postgres://",
            "postgres://db:99999",
            "postgres://db?sslmode=require",
            "postgres://a%00b@db",
            "postgres://@db",
        ] {
            assert_eq!(address(url), Err(InvalidProtocol::Url), "{url}");
        }
    }

    #[test]
    fn a_response_is_judged_once_it_is_complete() {
        let trusted = message(b'R', &[0; 4]);
        for (response, passes) in [
            (message(b'R', &[0, 0, 0, 10]), true),
            (message(b'E', b"C28000\0Mno entry\0\0"), true),
            ([trusted.clone(), message(b'S', b"a\0b\0"), message(b'Z', b"I")].concat(), true),
            ([trusted, message(b'E', b"C53300\0Mtoo many\0\0")].concat(), false),
            (message(b'E', b"C57P03\0Mstarting up\0\0"), false),
            (b"RFB 0".to_vec(), false),
            (b"R\0\0\0\0".to_vec(), false),
        ] {
            assert_eq!(judge_postgres(&response).unwrap().is_ok(), passes, "{response:?}");
            assert!((0..response.len()).all(|cut| judge_postgres(&response[..cut]).is_none()));
        }
        assert_eq!([judge_redis(b"+PO"), judge_redis(b"-NOAUTH no\r\n")], [None, Some(Ok(()))]);
        assert!(judge_redis(b"-LOADING\r\n").unwrap().unwrap_err().contains("LOADING"));
    }

    #[test]
    fn patterns_are_bounded() {
        assert!(Pattern::new("^ok$").unwrap().matches(b"ok\r\n"));
        assert!(!Pattern::new("^ok$").unwrap().matches(b"not ok"));
        assert!(Pattern::new("(a{100}){100}").is_err());
        // A class is small once it is compiled, however long its text.
        let class = |length: usize| Pattern::new(&format!("[{}]", "a".repeat(length - 2)));
        assert!(class(PATTERN_TEXT_MAX).is_ok());
        assert!(class(PATTERN_TEXT_MAX + 1).unwrap_err().to_string().contains("longer than 4096 bytes"));
    }

    #[test]
    fn connection_strings_lose_their_credentials() {
        for (address, shown) in [
            ("mysql://app:secret@db:3306/shop", "mysql://***@db:3306/shop"),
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
