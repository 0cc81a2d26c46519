//! An HTTP client for services outside the cluster, with limits on time, size and redirects.

use bytes::Bytes;
use http::header::{DATE, RETRY_AFTER};
use http::{HeaderMap, Request, Response};
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_pki::{PrivateKey, ServerTrust, TrustStore, certificates};
use reqwest::Url;
use reqwest::redirect::{Attempt, Policy};
use rustls::sign::SingleCertAndKey;
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));
const REDIRECTS_MAX: usize = 3;

/// How a [`Client`] connects. It may hold a private key, so it is not `Debug`.
#[derive(Default)]
pub struct Settings {
    /// The only CAs to trust, in PEM; `None` for those of the system.
    pub ca: Option<Vec<u8>>,
    /// A client certificate and its key, in PEM.
    pub identity: Option<Vec<u8>>,
    /// Accept any server certificate.
    pub insecure: bool,
    /// Follow redirects, except from HTTPS to HTTP. Only for requests without credentials.
    pub redirects: bool,
    /// A host name, with the addresses to use for it. No proxy is used then.
    pub resolved: Option<(String, Vec<std::net::SocketAddr>)>,
}

impl Settings {
    /// Which servers to accept. reqwest's own verifier would refuse a self-signed certificate that is given as the CA.
    pub(crate) fn trust(&self) -> ServerTrust {
        match &self.ca {
            _ if self.insecure => ServerTrust::Anyone,
            Some(ca) => ServerTrust::Named(TrustStore::new(&certificates(ca))),
            None => ServerTrust::System,
        }
    }

    pub(crate) fn tls(&self) -> Result<rustls::ClientConfig, ClientError> {
        let identity = |pem: &[u8]| PrivateKey::from_pem(&String::from_utf8_lossy(pem))?.certified(certificates(pem));
        let identity = self.identity.as_deref().map(identity).transpose();
        let identity = identity.map_err(|error| ClientError::Tls(lictor_pki::describe(&error)))?;
        let identity = identity.map(|key| Arc::new(SingleCertAndKey::from(key)));
        Ok(lictor_pki::client::config(self.trust(), identity, &["http/1.1"]))
    }

    fn builder(&self, tls: rustls::ClientConfig) -> reqwest::ClientBuilder {
        self.resolved
            .iter()
            .fold(reqwest::Client::builder(), |builder, (name, to)| builder.resolve_to_addrs(name, to).no_proxy())
            .user_agent("lictor")
            .connect_timeout(CONNECT_TIMEOUT)
            .referer(false)
            .redirect(if self.redirects { Policy::custom(redirect) } else { Policy::none() })
            .tls_backend_preconfigured(tls)
    }
}

/// Limits of one request.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Timeout of the whole exchange.
    pub timeout: Duration,
    /// Maximum size of the response body, in bytes.
    pub size: usize,
}

/// Why a request has no response. It never contains the URL, which may hold a password.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("the client certificate or its key is unusable: {0}")]
    Tls(String),
    #[error("the URL or a header is invalid")]
    Invalid,
    #[error("{0}")]
    Transport(String),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// The request was not sent.
    #[error("{0}")]
    Connect(String),
}

/// An HTTP client that uses the environment's proxy, except for loopback addresses and metadata services.
#[derive(Clone, Debug)]
pub struct Client {
    proxied: reqwest::Client,
    /// The client without a proxy. `None` if all requests go through a given proxy.
    direct: Option<reqwest::Client>,
}

impl Client {
    pub fn new(settings: &Settings) -> Result<Self, ClientError> {
        let tls = settings.tls()?;
        let proxied = settings.builder(tls.clone()).build()?;
        let direct = settings.builder(tls).no_proxy().build()?;
        Ok(Self { proxied, direct: Some(direct) })
    }

    /// A client that sends every request through `proxy`. A loopback address then means the proxy's machine.
    pub(crate) fn through(proxy: Url, tls: rustls::ClientConfig) -> Result<Self, ClientError> {
        let proxied = Settings::default().builder(tls).proxy(reqwest::Proxy::all(proxy)?).build()?;
        Ok(Self { proxied, direct: None })
    }

    /// Sends a request and reads the response, whatever its status.
    pub async fn send(&self, request: Request<Bytes>, limits: Limits) -> Result<Response<Bytes>, ClientError> {
        read(self.open(request, limits.timeout).await?, limits.size).await
    }

    /// As [`Self::send`], but repeats a request within its timeout while the server asks for that: by the status 429,
    /// by `Retry-After`, or by a refusal whose body `is_throttling`.
    pub async fn send_with_backoff(
        &self,
        request: Request<Bytes>,
        limits: Limits,
        is_throttling: impl Fn(&[u8]) -> bool,
    ) -> Result<Response<Bytes>, ClientError> {
        // Backoff may take half of the timeout; the other half is for the requests.
        let mut delays_left = limits.timeout / 2;
        let mut backoff = BACKOFF;
        let mut rng = Rng::new(RandomState::new().hash_one(()));

        let attempts = async {
            loop {
                let response = self.send(request.clone(), limits).await?;
                let retry_after = retry_after(response.headers());
                let delay = backoff.delay(&mut rng).max(retry_after.unwrap_or_default());
                let is_throttled =
                    || response.status() == 429 || retry_after.is_some() || is_throttling(response.body());
                if response.status().is_success() || !is_throttled() || delay > delays_left {
                    return Ok(response);
                }
                delays_left -= delay;
                sleep(delay).await;
            }
        };

        timeout(limits.timeout, attempts)
            .await
            .map_err(|_elapsed| ClientError::Transport("operation timed out".to_owned()))?
    }

    /// Sends a request, and returns the response before its body. `timeout` includes the body.
    pub async fn open(&self, request: Request<Bytes>, timeout: Duration) -> Result<reqwest::Response, ClientError> {
        let (head, body) = request.into_parts();
        let url = Url::parse(&head.uri.to_string()).or(Err(ClientError::Invalid))?;
        let direct = if is_local(&url) { self.direct.as_ref() } else { None };
        let request = direct.unwrap_or(&self.proxied).request(head.method, url).headers(head.headers).timeout(timeout);
        let request = if body.is_empty() { request } else { request.body(body) };
        request.send().await.map_err(|error| match error.into() {
            ClientError::Connect(cause) if self.direct.is_none() => {
                ClientError::Connect(format!("cannot connect through the proxy ({cause}): check proxy-url and server"))
            }
            error => error,
        })
    }
}

/// The delay in a `Retry-After` header. A date counts from the response's own date.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let seconds = text(RETRY_AFTER)?.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| date(RETRY_AFTER)?.duration_since(date(DATE)?).ok())
}

async fn read(mut incoming: reqwest::Response, size_max: usize) -> Result<Response<Bytes>, ClientError> {
    let mut body = Vec::new();
    while let Some(chunk) = incoming.chunk().await? {
        if body.len() + chunk.len() > size_max {
            return Err(ClientError::TooLarge(size_max));
        }
        body.extend_from_slice(&chunk);
    }
    let mut response = Response::new(Bytes::from(body));
    *response.status_mut() = incoming.status();
    *response.headers_mut() = std::mem::take(incoming.headers_mut());
    Ok(response)
}

fn redirect(attempt: Attempt<'_>) -> reqwest::redirect::Action {
    if attempt.previous().len() > REDIRECTS_MAX {
        attempt.error("too many redirects")
    } else if attempt.url().scheme() != "https" && attempt.previous().iter().any(|url| url.scheme() == "https") {
        attempt.error("a redirect leads from HTTPS to HTTP")
    } else {
        attempt.follow()
    }
}

fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    match host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_link_local(),
        // AWS has its metadata services in fd00:ec2::/32.
        Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.segments()[..2] == [0xfd00, 0xec2],
        Err(_) => matches!(host, "localhost" | "metadata.google.internal"),
    }
}

impl From<reqwest::Error> for ClientError {
    /// Keeps the innermost error, since reqwest's own says only that sending failed.
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        let chain = std::iter::successors(Some(&error as &dyn std::error::Error), |error| error.source());
        let cause = lictor_pki::tls_error(&error).map(lictor_pki::describe);
        let cause = cause.or_else(|| chain.last().map(ToString::to_string)).unwrap_or_default();
        if error.is_connect() { Self::Connect(cause) } else { Self::Transport(cause) }
    }
}
