//! Malformed responses to checks: see `lictor_agent::malformed`.

use super::{docker, http2};
use bytes::Bytes;
use futures_util::{FutureExt as _, stream};
use http::{HeaderMap, HeaderValue};
use http_body_util::StreamBody;
use hyper::body::Frame;
use lictor_base::malformed::Verdict;
use lictor_local::checks::Outcome;

/// Parses Docker's multiplexed output, and asserts that the result does not depend on how it is split into frames.
pub fn docker_output(bytes: &[u8]) -> Verdict {
    let [whole, pieces] = [usize::MAX, 3].map(|size| {
        let frames = bytes.chunks(size).map(|piece| Ok(Frame::data(Bytes::copy_from_slice(piece))));
        let output = docker::read(StreamBody::new(stream::iter(frames)), 64).now_or_never();
        output.expect("all frames are ready").map_err(|error| error.to_string())
    });
    assert_eq!(whole, pieces);
    whole.map(drop)
}

/// Parses a gRPC `HealthCheckResponse`, and asserts that it never passes without a `grpc-status`.
pub fn grpc_health(bytes: &[u8]) -> Verdict {
    let headers = HeaderMap::new();
    let mut trailers = HeaderMap::new();
    assert!(matches!(http2::parse_health(&headers, bytes, &trailers), Outcome::Failed(_)));
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    match http2::parse_health(&headers, bytes, &trailers) {
        Outcome::Failed(why) => Err(why),
        _ => Ok(()),
    }
}

pub fn mysql_response(bytes: &[u8]) -> Verdict {
    database_response("mysql://db", bytes)
}

pub fn postgres_response(bytes: &[u8]) -> Verdict {
    let with_role = database_response("postgres://db?role=primary", bytes);
    database_response("postgres://db", bytes).or(with_role)
}

pub fn redis_response(bytes: &[u8]) -> Verdict {
    let with_login = database_response("redis://app:secret@db?role=primary", bytes);
    database_response("redis://db", bytes).or(with_login)
}

/// Parses a database's response, and asserts that further bytes never change a result or the requests sent so far.
fn database_response(url: &str, bytes: &[u8]) -> Verdict {
    let database = lictor_local::checks::database::Database::parse(url).ok().flatten().expect("a database");
    let start = database.exchange(&bytes[..bytes.len() / 2]);
    let whole = database.exchange(bytes);
    assert!(start.result.is_none() || start == whole);
    assert!(whole.requests.starts_with(&start.requests));
    let at_end = if whole.passes_if_closed { Ok(()) } else { Err("incomplete".to_owned()) };
    whole.result.map_or(at_end, |result| result.map_err(|error| error.to_string()))
}
