//! Removes the headers that concern only one connection (RFC 9110, section 7.6.1), and converts between HTTP's versions.

use http::header::{CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, GetAll, HOST, TE, TRANSFER_ENCODING, UPGRADE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, Version, request, response};
use hyper::upgrade::OnUpgrade;

/// Returns the client's side of the tunnel, if the request asks for another protocol. `host` is for requests without one.
pub(super) fn prepare_request(head: &mut request::Parts, host: &str) -> Option<OnUpgrade> {
    let upgrade = head.extensions.remove::<OnUpgrade>();
    let headers = &mut head.headers;
    // hyper sends the client its `100 Continue`.
    headers.remove(EXPECT);
    if head.version == Version::HTTP_2 {
        return None;
    }
    if std::mem::replace(&mut head.version, Version::HTTP_11) == Version::HTTP_10
        && let Ok(host) = HeaderValue::from_str(host)
    {
        headers.entry(HOST).or_insert(host);
    }
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    // After an upgrade to HTTP/2, all requests of the connection would go to one instance.
    let upgrade = upgrade.filter(|_| has_token(headers, CONNECTION, "upgrade") && !has_token(headers, UPGRADE, "h2c"));
    let accepts_trailers = has_token(headers, TE, "trailers");
    strip(headers, upgrade.is_some());
    if accepts_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    upgrade
}

/// Converts a prepared request. `host` is for requests without a valid one.
pub(super) fn convert_request(head: &mut request::Parts, version: Version, host: &str) {
    if std::mem::replace(&mut head.version, version) == version {
        return;
    }
    let (headers, mut uri) = (&mut head.headers, std::mem::take(&mut head.uri).into_parts());
    uri.path_and_query.get_or_insert_with(|| PathAndQuery::from_static("/"));
    if version == Version::HTTP_2 {
        let given = headers.remove(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
        uri.authority = uri.authority.or(given).or_else(|| host.parse().ok());
        uri.scheme = uri.authority.as_ref().map(|_| Scheme::HTTP);
        headers.remove(TRANSFER_ENCODING);
        strip(headers, false);
        // gRPC servers require it, and HTTP/2 always delivers them.
        headers.insert(TE, HeaderValue::from_static("trailers"));
    } else {
        let authority = uri.authority.take();
        let given = authority.as_ref().map(Authority::as_str).or_else(|| (!headers.contains_key(HOST)).then_some(host));
        if let Some(host) = given.and_then(|host| HeaderValue::from_str(host).ok()) {
            headers.insert(HOST, host);
        }
        uri.scheme = None;
        // Only HTTP/2 allows several (RFC 9113, section 8.2.3).
        let cookies: Vec<&[u8]> = headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes).collect();
        if cookies.len() > 1
            && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
        {
            headers.insert(COOKIE, joined);
        }
    }
    head.uri = Uri::from_parts(uri).unwrap_or_default();
}

pub(super) fn prepare_response(head: &mut response::Parts) {
    if head.version == Version::HTTP_2 {
        return;
    }
    // An instance that speaks HTTP/1.0 must not end the client's connection.
    head.version = Version::HTTP_11;
    strip(&mut head.headers, head.status == StatusCode::SWITCHING_PROTOCOLS);
    if head.headers.contains_key(TRANSFER_ENCODING) {
        head.headers.remove(CONTENT_LENGTH);
    }
}

/// `Transfer-Encoding` stays: hyper encodes the body according to it.
fn strip(headers: &mut HeaderMap, is_upgrade: bool) {
    let connection = headers.get_all(CONNECTION);
    let is_hop_by_hop = |name: &&HeaderName| match name.as_str() {
        "connection" | "keep-alive" | "proxy-connection" | "te" => true,
        "upgrade" => !is_upgrade,
        "host" | "content-length" | "transfer-encoding" => false,
        name => tokens(&connection).any(|token| token.eq_ignore_ascii_case(name.as_bytes())),
    };
    let names: Vec<HeaderName> = headers.keys().filter(is_hop_by_hop).cloned().collect();
    for name in names {
        headers.remove(name);
    }
    if is_upgrade {
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }
}

fn has_token(headers: &HeaderMap, name: HeaderName, token: &str) -> bool {
    tokens(&headers.get_all(name)).any(|other| other.eq_ignore_ascii_case(token.as_bytes()))
}

fn tokens<'a>(values: &GetAll<'a, HeaderValue>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    values.iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}
