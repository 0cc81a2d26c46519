//! The HTTP connection of a check. The check's task drives it, since a task of its own would cost more than most requests.

use crate::limits::HEADERS_MAX;
use crate::net::request_first::RequestFirst;
use crate::os::task;
use crate::tls::Stream;
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Fuse};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::header::HOST;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::pki_types::CertificateDer;
use std::error::Error;
use std::fmt;
use std::pin::pin;
use tokio_rustls::client::TlsStream;

/// Maximum size of a response's headers over HTTP/2, in bytes.
const HEADER_LIST_MAX: u32 = 400 << 10;

pub(super) type Failure = Box<dyn Error + Send + Sync>;

pub(super) struct Connection {
    sender: Sender,
    driver: Fuse<BoxFuture<'static, hyper::Result<()>>>,
    /// The server's TLS certificate chain; empty without TLS.
    pub(super) certificates: Vec<CertificateDer<'static>>,
}

#[derive(Debug)]
enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Connection {
    pub(super) async fn http1(stream: impl Stream + 'static) -> hyper::Result<Self> {
        // Be as lenient as Go's HTTP client, for which existing checks were written.
        let (sender, driver) = http1::Builder::new()
            .title_case_headers(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .allow_spaces_after_header_name_in_responses(true)
            .ignore_invalid_headers_in_responses(true)
            .max_headers(HEADERS_MAX)
            .handshake(TokioIo::new(RequestFirst::new(stream)))
            .await?;
        Ok(Self { sender: Sender::Http1(sender), driver: driver.boxed().fuse(), certificates: Vec::new() })
    }

    pub(super) async fn https(stream: TlsStream<impl Stream + 'static>) -> hyper::Result<Self> {
        let (_, tls) = stream.get_ref();
        let certificates = tls.peer_certificates().unwrap_or_default().to_vec();
        if tls.alpn_protocol() != Some(b"h2") {
            return Ok(Self { certificates, ..Self::http1(stream).await? });
        }
        let mut builder = http2::Builder::new(task::Executor);
        let (sender, driver) = builder.max_header_list_size(HEADER_LIST_MAX).handshake(TokioIo::new(stream)).await?;
        Ok(Self { sender: Sender::Http2(sender), driver: driver.boxed().fuse(), certificates })
    }

    /// Sends a request in the form of HTTP/1. The response's body arrives only within [`Self::drive`].
    pub(super) async fn send(&mut self, mut request: Request<Full<Bytes>>) -> Result<Response<Incoming>, Failure> {
        let response = match &mut self.sender {
            Sender::Http1(sender) => sender.send_request(request).left_future(),
            Sender::Http2(sender) => {
                let host = request.headers_mut().remove(HOST).ok_or("the request has no host")?;
                *request.uri_mut() = format!("https://{}{}", host.to_str()?, request.uri()).parse()?;
                sender.send_request(request).right_future()
            }
        };
        Ok(self.drive(response).await?)
    }

    /// Reads and writes the socket until `work` is done.
    pub(super) async fn drive<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        tokio::select! {
            result = &mut work => result,
            _closed = &mut self.driver => work.await,
        }
    }

    /// Whether the connection is open, and the last response has ended.
    pub(super) fn is_ready(&mut self) -> bool {
        (&mut self.driver).now_or_never();
        match &self.sender {
            Sender::Http1(sender) => sender.is_ready(),
            Sender::Http2(sender) => sender.is_ready(),
        }
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sender.fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt as _;

    #[tokio::test]
    async fn a_response_may_arrive_before_its_request_is_sent() {
        let (client, mut server) = tokio::io::duplex(1024);
        server.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        server.shutdown().await.unwrap();
        let mut connection = Connection::http1(client).await.unwrap();
        assert_eq!(connection.send(Request::default()).await.unwrap().status(), 200);
    }
}
