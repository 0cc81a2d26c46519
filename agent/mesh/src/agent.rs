//! Requests to an agent's HTTP API.

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::Duration;

/// On responses of `connect/intentions/match`: `allow` or `deny`, for what no intention matches.
pub const DEFAULT_POLICY_HEADER: &str = "x-lictor-default-intention-policy";

/// What is escaped in a segment of a path.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The HTTP API, with the proxy's token.
pub trait Agent {
    /// Any status is a response; the error says why there is none. A request must be given at least 60 s, and may be
    /// cancelled by dropping it.
    fn send(&self, request: Request) -> impl Future<Output = Result<Response, String>>;

    fn sleep(&self, span: Duration) -> impl Future<Output = ()>;
}

impl<A: Agent> Agent for &A {
    fn send(&self, request: Request) -> impl Future<Output = Result<Response, String>> {
        A::send(self, request)
    }

    fn sleep(&self, span: Duration) -> impl Future<Output = ()> {
        A::sleep(self, span)
    }
}

/// A read. Its path is `path`, `name` and `suffix`, of which `name` is not yet escaped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    pub path: &'static str,
    pub name: String,
    pub suffix: &'static str,
    pub query: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
}

impl Request {
    pub const fn method(&self) -> &'static str {
        if self.body.is_empty() { "GET" } else { "POST" }
    }

    pub fn escaped_path(&self) -> String {
        format!("{}{}{}", self.path, utf8_percent_encode(&self.name, SEGMENT), self.suffix)
    }
}

/// It has no `Debug`, as it may contain a private key.
pub struct Response {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
    /// The index or the content hash, for the next blocking query.
    pub(crate) version: Option<String>,
    /// Without the header, the default is to deny.
    pub(crate) allows_by_default: bool,
}

impl Response {
    /// `header` looks a header up by its lower-case name.
    pub fn new<'a>(status: u16, body: impl Into<Bytes>, header: impl Fn(&str) -> Option<&'a str>) -> Self {
        let version = header("x-consul-contenthash").or_else(|| header("x-consul-index")).map(str::to_owned);
        Self { status, body: body.into(), version, allows_by_default: header(DEFAULT_POLICY_HEADER) == Some("allow") }
    }
}

/// A name as it stands in a SPIFFE ID.
pub(crate) fn escape(name: &str) -> impl std::fmt::Display {
    utf8_percent_encode(name, SEGMENT)
}
