//! The service behind all proxies. It reads any body, and responds to `/N` with N bytes, to gRPC with the request's
//! message, and to a WebSocket with an echo.

use bytes::Bytes;
use http::{HeaderMap, Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use lictor_harness::cluster::Result;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::LazyLock;
use tokio::net::TcpSocket;

pub(crate) const GRPC_PATH: &str = "/echo.Echo/Say";
pub(crate) const BODY_MAX: usize = 100_000_000;
/// The key and its response from RFC 6455, section 1.3.
pub(crate) const WEBSOCKET_KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
const WEBSOCKET_ACCEPT: &str = "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=";

static CONTENT: LazyLock<Bytes> = LazyLock::new(|| vec![b'x'; BODY_MAX].into());

pub(crate) fn start(address: SocketAddr) -> Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    let listener = socket.listen(16_384)?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let builder = auto::Builder::new(TokioExecutor::new());
                builder.serve_connection_with_upgrades(TokioIo::new(stream), service_fn(respond)).await
            });
        }
    });
    Ok(())
}

async fn respond(mut request: Request<Incoming>) -> Result<Response<UnsyncBoxBody<Bytes, Infallible>>> {
    let response = Response::builder();
    if request.headers().contains_key(header::UPGRADE) {
        tokio::spawn(tunnel(hyper::upgrade::on(&mut request), None));
        let response = response.header(header::CONNECTION, "upgrade").header(header::UPGRADE, "websocket");
        let response = response.header(header::SEC_WEBSOCKET_ACCEPT, WEBSOCKET_ACCEPT);
        return Ok(response.status(StatusCode::SWITCHING_PROTOCOLS).body(UnsyncBoxBody::default())?);
    }
    if request.uri().path() == GRPC_PATH {
        let message = Full::new(request.into_body().collect().await?.to_bytes());
        let status = HeaderMap::from_iter([("grpc-status".try_into()?, 0.into())]);
        // A stream has no length, as the response of a gRPC server has none.
        let body = http_body_util::BodyStream::new(message.with_trailers(async { Some(Ok(status)) }));
        let body = http_body_util::StreamBody::new(body).boxed_unsync();
        return Ok(response.header(header::CONTENT_TYPE, "application/grpc").body(body)?);
    }

    while request.frame().await.transpose()?.is_some() {}
    let length = request.uri().path()[1..].parse().unwrap_or(0).min(BODY_MAX);
    let response = response.header(header::CONTENT_TYPE, "text/html; charset=utf-8");
    Ok(response
        .header(header::CACHE_CONTROL, "private, max-age=0")
        .body(Full::new(CONTENT.slice(..length)).boxed_unsync())?)
}

/// Copies between two upgraded connections, or echoes one.
pub(crate) async fn tunnel(first: OnUpgrade, second: Option<OnUpgrade>) -> Result<()> {
    let mut first = TokioIo::new(first.await?);
    if let Some(second) = second {
        tokio::io::copy_bidirectional(&mut first, &mut TokioIo::new(second.await?)).await?;
    } else {
        let (mut reader, mut writer) = tokio::io::split(first);
        tokio::io::copy(&mut reader, &mut writer).await?;
    }
    Ok(())
}
