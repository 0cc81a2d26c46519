//! A client for the API of Docker or Podman.

use crate::os::docker::{DEFAULT_PATH, SCHEME, connect_to, is_busy, is_dead_mount};
use http::{Method, Uri};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Bytes;
use lictor_config::dial::with_host;
use reqwest::redirect::Policy;
use reqwest::{Client, Response, Url};
use serde_json::Value;
use std::error::Error;
use std::time::Duration;

/// Maximum size of a response from Docker's exec API, in bytes.
const RESPONSE_SIZE_MAX: usize = 1 << 20;
pub(crate) const BUSY_DELAY: Duration = Duration::from_millis(50);

/// Any failure of a request to Docker or Podman, or an unusable `DOCKER_HOST`.
pub type DockerError = Box<dyn Error + Send + Sync>;

/// Where Docker listens: `DOCKER_HOST`, or its default.
pub fn host() -> String {
    let host = std::env::var("DOCKER_HOST").ok().filter(|host| !matches!(host.as_str(), "" | "unix://"));
    host.unwrap_or_else(|| format!("{SCHEME}://{DEFAULT_PATH}"))
}

/// Whether the socket of [`host`] can never work again in this process.
pub fn is_socket_lost() -> bool {
    matches!(host().split_once("://"), Some((SCHEME, path)) if is_dead_mount(path))
}

/// A client of one Docker or Podman engine. It uses no TLS and no proxy, and opens a connection for each request.
pub struct Docker {
    client: Client,
    /// The base URL of the API, without a trailing slash.
    base: String,
}

impl Docker {
    pub fn new(host: &str) -> Result<Self, DockerError> {
        // reqwest sets up TLS even for plain HTTP; without roots it reads no files for that.
        lictor_pki::install_provider();
        let client = Client::builder().tls_certs_only([]).no_proxy().redirect(Policy::none()).pool_max_idle_per_host(0);
        let (client, base) = match with_host(host).split_once("://") {
            Some((SCHEME, path)) => (connect_to(client, path), "http://docker".to_owned()),
            Some(("tcp" | "http", address)) => (client, format!("http://{}", address.trim_end_matches('/'))),
            _ => return Err(format!("DOCKER_HOST must be {SCHEME}:///path or tcp://host:port").into()),
        };
        Ok(Self { client: client.build()?, base })
    }

    /// Sends a GET request. Other crates can send nothing else, since a write to the engine has the power of root.
    pub async fn get(&self, path: &str) -> Result<Response, DockerError> {
        self.send(Method::GET, path, &Value::Null).await
    }

    pub(crate) async fn send(&self, method: Method, path: &str, body: &Value) -> Result<Response, DockerError> {
        let text = format!("{}{path}", self.base);
        let url = Url::parse(&text)?;
        // A URL resolves `..`, with which a container's name could select another endpoint.
        if url.path() != text.parse::<Uri>()?.path() {
            return Err("the container's name is invalid".into());
        }
        // The caller's timeout ends the retries.
        loop {
            let mut request = self.client.request(method.clone(), url.clone());
            if !body.is_null() {
                request = request.json(body);
            }
            match request.send().await {
                Err(error) if found_busy(&error) => tokio::time::sleep(BUSY_DELAY).await,
                response => return Ok(response?),
            }
        }
    }
}

/// Whether a request was not sent because Docker's socket or pipe was busy.
fn found_busy(error: &reqwest::Error) -> bool {
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    error.is_connect() && causes.filter_map(|cause| cause.downcast_ref()).any(is_busy)
}

/// The body of a response, or the message of a refusal.
pub async fn read_body(response: Response, size_max: usize) -> Result<Bytes, DockerError> {
    let status = response.status();
    let body = Limited::new(reqwest::Body::from(response), size_max).collect().await?.to_bytes();
    if status.is_success() {
        return Ok(body);
    }
    let value: Value = serde_json::from_slice(&body).unwrap_or_default();
    let message = value["message"].as_str().map_or_else(|| String::from_utf8_lossy(&body).into_owned(), str::to_owned);
    Err(format!("{status}: {}", message.trim()).into())
}

pub(crate) async fn read_json(response: Response) -> Result<Value, DockerError> {
    Ok(serde_json::from_slice(&read_body(response, RESPONSE_SIZE_MAX).await?).unwrap_or_default())
}
