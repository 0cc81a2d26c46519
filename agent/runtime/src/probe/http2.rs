//! gRPC health checks and HTTP/2 pings.

use super::stream::authority;
use super::{Execution, failed};
use h2::{Ping, RecvStream};
use http::{HeaderMap, Request};
use lictor_catalog::health::Contact;
use lictor_local::checks::{Outcome, TlsOptions};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Maximum size of a response about a service's health in bytes.
const RESPONSE_SIZE_MAX: usize = 4096;

/// The states of `HealthCheckResponse`, by number.
const STATES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
const SERVING: u8 = 1;

/// The codes of `grpc-status`.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

impl Execution<'_> {
    pub(super) async fn ping_http2(&self, address: &str, tls: Option<&TlsOptions>, limit: Duration) -> Outcome {
        let stream = match self.dial(address, tls, &["h2"], limit).await {
            Ok(stream) => stream,
            Err(Outcome::Failure { cause, contact }) => {
                return Outcome::Failure { cause: format!("Failed to dial to {address}: {cause}"), contact };
            }
            Err(other) => return other,
        };

        let ping = async {
            let (_requests, mut connection) = h2::client::handshake(stream).await?;
            let mut pings = connection.ping_pong().expect("taken once");
            let mut pong = std::pin::pin!(pings.ping(Ping::opaque()));
            let ended = tokio::select! {
                pong = &mut pong => return pong.map(drop),
                ended = &mut connection => ended,
            };
            // The pong may have arrived together with the end of the connection.
            match pong.poll(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Ok(_)) => Ok(()),
                _ => ended.and(Err(h2::Reason::NO_ERROR.into())),
            }
        };
        ping.await.map_or_else(|error| failed("HTTP2 ping failed", "", &error), |()| Outcome::Connected)
    }

    pub(super) async fn check_grpc(
        &self,
        address: &str,
        service: &str,
        tls: Option<&TlsOptions>,
        limit: Duration,
    ) -> Outcome {
        let stream = match self.dial(address, tls, &["h2"], limit).await {
            Ok(stream) => stream,
            Err(outcome) => return outcome,
        };

        let scheme = if tls.is_some() { "https" } else { "http" };
        // Proxies route by the authority, and grpc-go sends the TLS server name as that.
        let name = tls.map(|tls| &tls.server_name).filter(|name| !name.is_empty());
        let authority = name.cloned().unwrap_or_else(|| authority(address));
        let request = Request::post(format!("{scheme}://{authority}/grpc.health.v1.Health/Check"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(());
        let request = match request {
            Ok(request) => request,
            Err(error) => return failed("gRPC check", "", &error),
        };

        let check = async {
            let (requests, connection) = h2::client::handshake(stream).await?;
            let call = async {
                let (response, mut body) = requests.ready().await?.send_request(request, false)?;
                // prost encodes a string as a message with that field 1, which is a `HealthCheckRequest`.
                body.send_data(lictor_xds::frame(&service.to_owned()), true)?;
                let (head, body) = response.await?.into_parts();
                let (message, trailers) = read(body).await?;
                Ok(parse_health(&head.headers, &message, &trailers).with_contact(Some(Contact::Responds)))
            };

            let mut call = std::pin::pin!(call);
            let ended = tokio::select! {
                call = &mut call => return call,
                ended = connection => ended,
            };
            // The response may have arrived together with GOAWAY (RFC 9113 §6.8).
            call.await.map_err(|error| ended.err().unwrap_or(error))
        };
        check.await.unwrap_or_else(|error: h2::Error| failed("gRPC check", "", &error))
    }
}

async fn read(mut body: RecvStream) -> Result<(Vec<u8>, HeaderMap), h2::Error> {
    let mut message = Vec::new();
    while message.len() < RESPONSE_SIZE_MAX
        && let Some(chunk) = body.data().await
    {
        let chunk = chunk?;
        body.flow_control().release_capacity(chunk.len())?;
        message.extend_from_slice(&chunk);
    }
    let trailers = if message.len() < RESPONSE_SIZE_MAX { body.trailers().await? } else { None };
    Ok((message, trailers.unwrap_or_default()))
}

/// What a reply says: its status is in the trailers, or, without a message, in the headers.
pub(super) fn parse_health(headers: &HeaderMap, message: &[u8], trailers: &HeaderMap) -> Outcome {
    let text = |name: &str| {
        let value = trailers.get(name).or_else(|| headers.get(name))?;
        Some(String::from_utf8_lossy(value.as_bytes()).into_owned())
    };
    let code = text("grpc-status");
    if code.as_deref() != Some("0") {
        let name = code.and_then(|code| CODES.get(code.parse::<usize>().ok()?)).copied().unwrap_or("Unknown");
        let reason = text("grpc-message").unwrap_or_default();
        return Outcome::Failed(format!("rpc error: code = {name} desc = {reason}"));
    }

    // After the five bytes of gRPC comes field 1, the state; its default is not sent.
    let state = match message.get(5..) {
        Some([0x08, state, ..]) => *state,
        _ => 0,
    };
    if state == SERVING {
        return Outcome::Connected;
    }
    let state = STATES.get(usize::from(state)).copied().unwrap_or("UNKNOWN");
    Outcome::Failed(format!("gRPC application didn't report service healthy: {state}"))
}
