//! The port on which a program other than the agent serves its metrics and its health endpoint.

use super::listener::next_client;
use http::{HeaderValue, Request, Response, StatusCode, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::convert::Infallible;
use tokio::net::TcpListener;

/// Prometheus' text format, which other clients read as plain text.
const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("text/plain; version=0.0.4");

/// Responds with what `page` returns for a request's path.
pub async fn serve<F>(listener: &TcpListener, page: F) -> Infallible
where
    F: Fn(&str) -> Option<(StatusCode, String)> + Clone + Send + 'static,
{
    loop {
        let (client, _) = next_client(|| listener.accept()).await;
        let page = page.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let not_found = || (StatusCode::NOT_FOUND, "the metrics are at /metrics\n".to_owned());
            let (status, text) = page(request.uri().path()).unwrap_or_else(not_found);
            let mut response = Response::new(text);
            *response.status_mut() = status;
            response.headers_mut().insert(header::CONTENT_TYPE, CONTENT_TYPE);
            std::future::ready(Ok::<_, Infallible>(response))
        });
        // With a timer, hyper closes connections that send no request for 30 s.
        tokio::spawn(http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(client), service));
    }
}
