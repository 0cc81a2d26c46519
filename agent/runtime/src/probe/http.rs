//! HTTP checks. The result is the status, with the part of the body that arrives soon.

use super::connection::{Connection, Failure};
use super::matching::Matcher;
use super::pool::{ClearGuard, LIFETIME, Target};
use super::proxy::{self, basic_credentials};
use super::redirect::Redirect;
use super::{Execution, failed};
use crate::limits::HEADERS_MAX;
use crate::net::dial;
use crate::os::clock;
use crate::os::socket::keep_alive;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT, AUTHORIZATION, CONNECTION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderName,
    HeaderValue, PROXY_AUTHORIZATION, TRANSFER_ENCODING, USER_AGENT,
};
use hyper::{Method, Request, Response, StatusCode};
use lictor_base::time::Instant;
use lictor_catalog::health::Contact;
use lictor_config::dial::with_host;
use lictor_local::checks::protocol::RESPONSE_MAX;
use lictor_local::checks::{Outcome, Tail, TlsOptions};
use lictor_pki::client;
use reqwest::Url;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

const KEEP_ALIVE: &str = "keep-alive";
const REDIRECTS_MAX: usize = 10;
/// Maximum time for a body after the head has arrived: some bodies never end.
const BODY_TIME: Duration = Duration::from_secs(2);
/// Maximum number of bytes read of a body.
const BODY_MAX: usize = 1 << 20;
/// Time before the check's own timeout at which the body is given up.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(10);

/// An HTTP request to make.
pub(super) struct HttpProbe<'a> {
    pub(super) url: &'a str,
    pub(super) method: &'a str,
    pub(super) headers: BTreeMap<String, Vec<String>>,
    pub(super) body: String,
    pub(super) tls: TlsOptions,
    pub(super) follow_redirects: bool,
    pub(super) output_max: usize,
    /// When the check times out.
    pub(super) until: Instant,
    pub(super) matcher: Option<&'a Matcher>,
}

impl HttpProbe<'_> {
    /// Whether the definition opts into the reuse of connections.
    fn keeps_alive(&self) -> bool {
        self.headers.iter().any(|(name, values)| {
            CONNECTION == **name && matches!(&values[..], [value] if value.eq_ignore_ascii_case(KEEP_ALIVE))
        })
    }

    fn request(&self, url: &Url, method: &Method, headers: &HeaderMap) -> Result<Request<Full<Bytes>>, Failure> {
        let mut request = Request::new(Full::new(Bytes::from(self.body.clone())));
        request.method_mut().clone_from(method);
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        *request.uri_mut() = format!("{}{query}", url.path()).parse()?;
        request.headers_mut().clone_from(headers);
        request.headers_mut().entry(HOST).or_insert(HeaderValue::from_str(&authority(url))?);
        Ok(request)
    }

    fn target(&self, url: &Url, address: SocketAddr) -> Target {
        let tls = (url.scheme() == "https").then(|| self.tls.clone());
        Target { address, host: url.host_str().unwrap_or_default().to_owned(), tls }
    }
}

/// The result of one request of a check.
enum Step {
    Done(Outcome),
    Redirect(Redirect),
}

impl Execution<'_> {
    pub(super) async fn check_http(&self, probe: HttpProbe<'_>, limit: Duration) -> Outcome {
        let HttpProbe { method, url, .. } = probe;
        let mut failed_peer = None;
        self.try_http(probe, limit, &mut failed_peer).await.unwrap_or_else(|error| {
            let dial = failed_peer.map(|peer| format!(": dial tcp {peer}")).unwrap_or_default();
            failed(&format!("{}{dial}", name(method, url)), ": connect", &*error)
        })
    }

    /// Sends one request without a proxy, as most checks do.
    async fn request_directly(
        &self,
        url: &Url,
        mut request: Request<Full<Bytes>>,
        probe: &HttpProbe<'_>,
        limit: Duration,
        failed_peer: &mut Option<SocketAddr>,
    ) -> Result<Step, Failure> {
        let host = url.host_str().unwrap_or_default();
        let peers = self.resolve(&format!("{host}:{}", url.port_or_known_default().unwrap_or_default()), limit).await?;

        // Reuse connections only for safe methods, since a request is repeated if an idle connection fails.
        let keeps_alive = probe.keeps_alive() && request.method().is_safe();
        if keeps_alive {
            request.headers_mut().insert(CONNECTION, HeaderValue::from_static(KEEP_ALIVE));
            if let Some(step) = Box::pin(self.request_on_idle_connection(&peers, request.clone(), url, probe)).await {
                return Ok(step);
            }
        }

        let stream = dial::any(&peers).await.inspect_err(|_| *failed_peer = peers.first().copied())?;
        let target = if keeps_alive {
            // Firewalls silently drop idle connections, and the next run would time out.
            keep_alive(&socket2::SockRef::from(&stream), Duration::from_secs(4), Duration::from_secs(1), 3)?;
            Some(probe.target(url, stream.peer_addr()?))
        } else {
            None
        };

        let (mut connection, until) = if url.scheme() == "http" {
            (Connection::http1(stream).await?, Some(clock::now() + LIFETIME))
        } else {
            // Boxed, so that checks without TLS do not reserve memory for it.
            Box::pin(async {
                let (stream, until) = self.start_https(stream, host, &probe.tls).await?;
                Ok::<_, Failure>((Connection::https(stream).await?, until))
            })
            .await?
        };

        let response = connection.send(request).await?;
        let step = connection.drive(receive(response, url, probe)).await;
        if let Some((target, until)) = target.zip(until) {
            self.release(target, connection, until);
        }
        Ok(step)
    }

    /// Sends the request on a pooled connection. `None` if there is none or it fails: a server may close an idle
    /// connection at any time, so only a new one can show that the service is unreachable.
    async fn request_on_idle_connection(
        &self,
        peers: &[SocketAddr],
        request: Request<Full<Bytes>>,
        url: &Url,
        probe: &HttpProbe<'_>,
    ) -> Option<Step> {
        let take = |target| Some((self.shared.connections.take(&target, clock::now())?, target));
        let ((mut connection, until), target) = peers.iter().map(|peer| probe.target(url, *peer)).find_map(take)?;

        let response = {
            // On a timeout, drop the target's other idle connections: they may be dead too, and would each fail a run.
            let mut guard = ClearGuard { pool: &self.shared.connections, target: Some(&target) };
            let result = connection.send(request).await;
            guard.target = None;
            result.ok()?
        };
        if response.status() == StatusCode::REQUEST_TIMEOUT {
            return None;
        }

        self.note_certificates(&connection.certificates);
        let step = connection.drive(receive(response, url, probe)).await;
        self.release(target, connection, until);
        Some(step)
    }

    fn release(&self, target: Target, mut connection: Connection, until: Instant) {
        if connection.is_ready() {
            self.shared.connections.put(target, connection, until);
        }
    }

    /// Sends one request through a proxy of the environment.
    async fn request_through(
        &self,
        proxy: &Url,
        url: &Url,
        mut request: Request<Full<Bytes>>,
        probe: &HttpProbe<'_>,
        limit: Duration,
    ) -> Result<Step, Failure> {
        let tls = (proxy.scheme() == "https").then(|| TlsOptions { server_name: String::new(), ..probe.tls.clone() });
        let mut stream = match self.dial(&proxy::address(proxy), tls.as_ref(), &[], limit).await {
            Ok(stream) => stream,
            Err(Outcome::Failure { cause, .. }) => return Err(format!("proxyconnect tcp: {cause}").into()),
            Err(other) => return Ok(Step::Done(other)),
        };

        if url.scheme() == "http" && !proxy::is_socks(proxy) {
            *request.uri_mut() = format!("http://{}{}", authority(url), request.uri()).parse()?;
            request.headers_mut().extend(basic_credentials(proxy).map(|value| (PROXY_AUTHORIZATION, value)));
        } else {
            let mut target = proxy::address(url);
            // Only later versions of SOCKS take a name.
            if proxy.scheme() == "socks4" {
                let peers = self.resolve(&target, limit).await?;
                target = peers.iter().find(|peer| peer.is_ipv4()).ok_or("SOCKS 4 needs an IPv4 address")?.to_string();
            }
            stream = proxy::tunnel(stream, proxy, &target).await?;
        }

        let mut connection = if url.scheme() == "http" {
            Connection::http1(stream).await?
        } else {
            let config = self.tls_config(&probe.tls, client::HTTP).into();
            Connection::https(self.start_tls(stream, url.host_str().unwrap_or_default(), &probe.tls, config).await?)
                .await?
        };

        let response = connection.send(request).await?;
        Ok(connection.drive(receive(response, url, probe)).await)
    }

    /// The proxy for `url`, if any. A monitor uses none, so that `monitor.allow` applies to every connection. Nor does
    /// a check with a TLS server name, which is meant for one instance behind that name.
    fn proxy_for(&self, url: &Url, probe: &HttpProbe<'_>) -> Option<Url> {
        let has_server_name = url.scheme() == "https" && !probe.tls.server_name.is_empty();
        if self.monitor.is_some() || has_server_name { None } else { self.shared.proxies.of(url) }
    }

    /// Follows redirects to the final response. If connecting fails, `failed_peer` gets the address.
    async fn try_http(
        &self,
        mut probe: HttpProbe<'_>,
        limit: Duration,
        failed_peer: &mut Option<SocketAddr>,
    ) -> Result<Outcome, Failure> {
        let first = Url::parse(&with_host(probe.url))?;
        let mut url = first.clone();
        let mut method = Method::from_bytes(probe.method.as_bytes())?;
        let mut headers = headers(&probe.headers)?;
        // Strict servers refuse these methods without a length (RFC 9110, 8.6).
        if probe.body.is_empty() && matches!(method, Method::POST | Method::PUT | Method::PATCH) {
            headers.remove(TRANSFER_ENCODING);
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }

        for _ in 0..=REDIRECTS_MAX {
            if !matches!(url.scheme(), "http" | "https") {
                return match self.monitor {
                    Some(_) => Ok(Outcome::Forbidden("monitors request only http and https URLs".to_owned())),
                    None => Err("URL scheme is not allowed".into()),
                };
            }

            let mut request = probe.request(&url, &method, &headers)?;
            // After a redirect, send the first URL's credentials only to the same origin.
            let inherited = || if first.origin() == url.origin() { basic_credentials(&first) } else { None };
            if let Some(credentials) = basic_credentials(&url).or_else(inherited) {
                request.headers_mut().entry(AUTHORIZATION).or_insert(credentials);
            }

            let step = match self.proxy_for(&url, &probe) {
                Some(proxy) => Box::pin(self.request_through(&proxy, &url, request, &probe, limit)).await?,
                None => self.request_directly(&url, request, &probe, limit, failed_peer).await?,
            };
            match step {
                Step::Done(outcome) => return Ok(outcome),
                Step::Redirect(redirect) => {
                    // As in Go, any redirect but 307 and 308 is followed without the body.
                    if !redirect.keeps_method && method != Method::HEAD {
                        method = Method::GET;
                        probe.body.clear();
                        for name in [CONTENT_TYPE, CONTENT_LENGTH, CONTENT_ENCODING, TRANSFER_ENCODING] {
                            headers.remove(name);
                        }
                    }
                    redirect.filter_headers(&first, &url, &mut headers);
                    url = redirect.to;
                }
            }
        }
        Err("too many redirects".into())
    }
}

async fn receive(response: Response<Incoming>, url: &Url, probe: &HttpProbe<'_>) -> Step {
    match Redirect::of(url, &response) {
        Some(redirect) if probe.follow_redirects => Step::Redirect(redirect),
        _ => Step::Done(read_outcome(response, probe).await),
    }
}

/// The outcome of a response, with the part of its body that arrives in time.
async fn read_outcome(mut response: Response<Incoming>, probe: &HttpProbe<'_>) -> Outcome {
    let code = response.status();
    let reason = match response.extensions().get::<hyper::ext::ReasonPhrase>() {
        Some(phrase) => String::from_utf8_lossy(phrase.as_bytes()).into_owned(),
        None => code.canonical_reason().unwrap_or_default().to_owned(),
    };

    let mut body = Tail::new(probe.output_max);
    let pattern = if code.is_success() { probe.matcher } else { None };
    let mut start = Vec::new();
    let rest = async {
        let mut size = 0;
        while size < BODY_MAX
            && let Some(Ok(frame)) = response.body_mut().frame().await
        {
            let chunk = frame.into_data().unwrap_or_default();
            size += chunk.len();
            body.push(&chunk);
            if pattern.is_some() {
                start.extend_from_slice(&chunk);
                if start.len() >= RESPONSE_MAX {
                    break;
                }
            }
        }
    };
    let left = probe.until.since(clock::now()).saturating_sub(TIMEOUT_MARGIN);
    // A body that never ends must leave time for the match.
    let _whole = timeout(if pattern.is_some() { left - left / 10 } else { left.min(BODY_TIME) }, rest).await;

    if let Some(pattern) = pattern {
        match pattern.matches(start, probe.until - TIMEOUT_MARGIN).await {
            Ok(true) => return Outcome::Answered { code: code.as_u16(), reason, body: body.finish() },
            Ok(false) => {}
            Err(outcome) => return outcome,
        }

        let url = lictor_base::redact::published_url(probe.url);
        let pattern = pattern.as_str();
        let body = body.finish().text();
        let cause = format!(
            "HTTP {} {url}: {} {reason}, but the body does not match expect {pattern:?}. Output: {body}",
            probe.method,
            code.as_u16()
        );
        return Outcome::Failure { cause, contact: Contact::Responds };
    }
    Outcome::Answered { code: code.as_u16(), reason, body: body.finish() }
}

/// The host of a URL, with its port if that is not the usual one.
pub(super) fn authority(url: &Url) -> String {
    let port = url.port().map(|port| format!(":{port}")).unwrap_or_default();
    format!("{}{port}", url.host_str().unwrap_or_default())
}

/// The name of a request in error messages, as in Go: `Get "http://…"`.
pub(super) fn name(method: &str, url: &str) -> String {
    let (first, rest) = method.split_at_checked(1).unwrap_or((method, ""));
    format!("{first}{} {:?}", rest.to_ascii_lowercase(), lictor_base::redact::published_url(url))
}

/// Why the headers of a check cannot be sent.
#[derive(Debug, thiserror::Error)]
enum HeaderError {
    #[error("the check has more than {HEADERS_MAX} headers")]
    TooMany,
    /// An invalid header. The cause is not a `source`, since check outputs show only the innermost error.
    #[error("header {0:?}: {1}")]
    Invalid(String, http::Error),
}

/// The check's own headers, with Consul's defaults.
fn headers(configured: &BTreeMap<String, Vec<String>>) -> Result<HeaderMap, HeaderError> {
    if configured.len() > HEADERS_MAX {
        return Err(HeaderError::TooMany);
    }

    let mut headers = HeaderMap::new();
    for (name, values) in configured {
        let key = HeaderName::from_bytes(name.as_bytes())
            .map_err(|error| HeaderError::Invalid(name.clone(), error.into()))?;
        for value in values {
            let value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|error| HeaderError::Invalid(name.clone(), error.into()))?;
            headers.append(&key, value);
        }
    }

    headers.entry(USER_AGENT).or_insert(HeaderValue::from_static("Consul Health Check"));
    headers.entry(ACCEPT).or_insert(HeaderValue::from_static("text/plain, text/*, */*"));
    headers.insert(CONNECTION, HeaderValue::from_static("close"));
    Ok(headers)
}
