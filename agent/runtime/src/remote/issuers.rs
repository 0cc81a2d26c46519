//! HTTP requests to the issuers of auth methods.

use crate::os::throttle::throttled;
use crate::os::{clock, task};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Method, header};
use lictor_api::acl::transport::{REQUEST_TIMEOUT, RESPONSE_MAX, Request, Transport};
use lictor_base::cause::BoxError;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_cloud::client::{Client, ClientError, Limits, Settings};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

const LIMITS: Limits = Limits { timeout: REQUEST_TIMEOUT, size: RESPONSE_MAX };
/// Maximum number of cached clients; beyond it, all are dropped.
const CLIENTS_MAX: usize = 64;

/// Keeps a client, with its connections, for each CA and redirect policy.
#[derive(Debug, Default)]
pub(crate) struct HttpTransport(Mutex<BTreeMap<(String, bool), Client>>);

impl HttpTransport {
    fn client(&self, ca: String, redirects: bool) -> Result<Client, ClientError> {
        let mut clients = lock(&self.0);
        let key = (ca, redirects);
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }
        let ca = (!key.0.is_empty()).then(|| key.0.clone().into_bytes());
        let client = Client::new(&Settings { ca, redirects, ..Settings::default() })?;
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(key, client.clone());
        Ok(client)
    }

    async fn exchange(&self, Request { endpoint, authorization, body }: Request) -> Result<(u16, Bytes), ClientError> {
        let client = self.client(endpoint.ca, authorization.is_none() && body.is_none())?;
        let mut request = http::Request::get(endpoint.url).header(header::ACCEPT, "application/json, */*");
        if let Some(value) = authorization {
            request = request.header(header::AUTHORIZATION, value.reveal());
        }
        if let Some((media_type, _)) = body {
            request = request.method(Method::POST).header(header::CONTENT_TYPE, media_type);
        }
        let body = body.map(|(_, content)| Bytes::from(content.reveal().to_owned())).unwrap_or_default();
        let request = request.body(body).or(Err(ClientError::Invalid))?;
        let response = client.send_with_backoff(request, LIMITS, |_| false).await?;
        Ok((response.status().as_u16(), response.into_body()))
    }
}

impl Transport for HttpTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<(u16, Bytes), BoxError>> {
        Box::pin(async {
            let url = lictor_base::redact::url(&request.endpoint.url);
            let url = url.split('?').next().unwrap_or_default();
            let result = self.exchange(request).await;
            // Log failures here: while the issuer's keys are cached, callers do not notice an outage.
            match &result {
                Ok((200..300, _)) => {}
                Ok((status, _)) => throttled!(warn, url, status, "the issuer of an auth method refused a request"),
                Err(error) => {
                    let cause = error.to_string();
                    throttled!(warn, url, cause, "a request to the issuer of an auth method failed");
                }
            }
            Ok(result?)
        })
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        task::spawn(task);
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn now(&self) -> Instant {
        clock::now()
    }
}
