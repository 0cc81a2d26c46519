//! A request to an agent, and the escaping of its path.

use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use std::borrow::Cow;

/// The characters to percent-encode in one path segment (`SEGMENT`) and in a whole path (`PATH`).
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PATH: &AsciiSet = &SEGMENT.remove(b'/');

/// A request to the HTTP API. The transport adds the agent's address and the token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub method: Method,
    /// The URL path, already percent-encoded.
    pub path: String,
    pub query: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
}

impl Request {
    pub fn new(method: Method, path: &str) -> Self {
        Self { method, path: path.to_owned(), query: Vec::new(), body: Vec::new() }
    }

    pub fn get(path: &str) -> Self {
        Self::new(Method::GET, path)
    }

    pub fn put(path: &str) -> Self {
        Self::new(Method::PUT, path)
    }

    pub fn post(path: &str) -> Self {
        Self::new(Method::POST, path)
    }

    pub fn delete(path: &str) -> Self {
        Self::new(Method::DELETE, path)
    }

    /// Appends a name to the path, as one segment.
    pub fn name(self, name: &str) -> Self {
        Self { path: self.path + &escape_segment(name), ..self }
    }

    /// Appends a key to the path, escaping all but its slashes.
    pub fn key(self, key: &str) -> Self {
        Self { path: self.path + &escape(key), ..self }
    }

    /// Adds a query parameter. If `value` is empty, only the key is sent.
    pub fn query(self, key: &'static str, value: impl ToString) -> Self {
        self.queries([(key, value.to_string())])
    }

    pub fn queries(mut self, parameters: impl IntoIterator<Item = (&'static str, String)>) -> Self {
        self.query.extend(parameters);
        self
    }

    pub fn body(self, body: Vec<u8>) -> Self {
        Self { body, ..self }
    }

    pub fn json(self, body: &impl Serialize) -> Self {
        self.body(serde_json::to_vec(body).expect("the maps of a request have text as keys"))
    }
}

/// Percent-encodes a name for use as one segment of a URL path or a SPIFFE ID.
pub fn escape_segment(name: &str) -> Cow<'_, str> {
    utf8_percent_encode(name, SEGMENT).into()
}

/// Percent-encodes a path. Slashes stay, except where an agent or a URL parser would otherwise normalize the path: at
/// repeated slashes, and in a path with a `.` or `..` segment.
pub fn escape(path: &str) -> String {
    // URL parsers resolve `.` and `..` even when escaped, so the slashes around them are escaped instead.
    let has_dots = path.split('/').any(|segment| matches!(segment, "." | ".."));
    let escaped = path.split_inclusive('/').map(|segment| match Cow::from(utf8_percent_encode(segment, PATH)) {
        segment if has_dots || segment == "/" => segment.replace('/', "%2F").into(),
        segment => segment,
    });
    escaped.collect::<Vec<Cow<'_, str>>>().concat()
}
