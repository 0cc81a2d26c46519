//! The commands' connection to an agent: the transport of `lictor_client`, over TCP, TLS or a unix socket.
//!
//! `options` reads the flags and environment variables, and `Client` is built from them. A `Client` has its own
//! runtime, so a command can block on a request. Inside an agent, it can use the agent's `LocalApi` instead of the
//! network.
//!
//! `token` supplies the token of each request, and follows changes of `-token-file`. `failover` tries the next server
//! in `LICTOR_SERVERS`, but only if no connection opens, so it never delivers a request twice. `error` converts a
//! failure of the transport into a `ClientError`, and `file_body` streams a file as the body of a request.

mod error;
mod failover;
mod file_body;
mod options;
mod token;

pub(crate) use crate::http_error::causes;
pub(crate) use error::needs_tls_option;
pub(crate) use lictor_client::{ClientError, escape};
pub(crate) use options::{Options, leader_options, options, read_token, server_options};

use super::progress::Progress;
use crate::cli::os;
use error::failure;
use failover::Failover;
use file_body::FileBody;
use lictor_api::http::acl::FILTERED;
use lictor_base::cause::cause;
use lictor_base::time::Instant;
use lictor_client::{Agent, Download, ErrorKind, Request, Response, TIMEOUT, authorize};
use lictor_runtime::os::clock;
use lictor_runtime::serve::http::local::LocalApi;
use options::name_override;
use serde::de::DeserializeOwned;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use token::Token;
use tokio::sync::Notify;

/// Timeout of requests that stream until the user stops them.
const FOREVER: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request tries a new connection before it uses an open one.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum size of a response in bytes. Commands show much less; a value has at most 512 KiB unless configured
/// otherwise.
pub(crate) const BODY_MAX: usize = 256 << 20;

/// A query parameter that keeps an operator's read of a service from being recorded as a dependency.
pub(crate) const NO_CALLER: (&str, String) = ("caller", String::new());

pub(crate) type Query = [(&'static str, String)];

/// How a streamed response ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamEnd {
    Interrupted,
    /// The agent ended it, or the connection was lost.
    Remote,
    /// Standard output was closed.
    OutputClosed,
}

/// A client for one agent, with its own runtime.
pub(crate) struct Client {
    options: Options,
    /// The agent's URL, before a TLS server name replaces its host; `None` for a unix socket.
    url: Option<reqwest::Url>,
    token: Token,
    tls: rustls::ClientConfig,
    /// The pool of connections.
    http: RefCell<reqwest::Client>,
    pool_replaced: Notify,
    failover: Failover,
    /// The API of the agent in this process. If set, requests go there instead of over the network.
    local: Option<LocalApi>,
    runtime: tokio::runtime::Runtime,
    /// Set when ACLs have filtered a response.
    pub(crate) saw_filtered: Arc<AtomicBool>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum HiddenRows {
    None,
    /// The token may read the resource, but a more specific rule denies some rows.
    Some,
    /// The token lacks a rule for the resource, or the agent is unable to check its permissions.
    All,
}

impl Client {
    pub(crate) fn new(mut options: Options) -> Result<Self, ClientError> {
        lictor_pki::install_provider();
        let broken = |problem: String| ClientError::Option { option: "-http-addr", problem };
        let tls = options.tls()?;
        let mut builder = pool_builder(tls.clone());
        if let Some(path) = &options.unix {
            builder = os::net::use_unix_socket(builder, path).map_err(|error| broken(error.to_string()))?;
        }

        let url = if options.unix.is_none() { options.base.parse().ok() } else { None };
        if let Some(options::NameOverride { base, name, addresses }) = name_override(&options)? {
            builder = builder.resolve_to_addrs(&name, &addresses);
            options.base = base;
        }
        let http = builder.build().map_err(|error| broken(causes(&error)))?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| broken(format!("cannot start: {}", cause(&error))))?;
        Ok(Self {
            token: Token::new(options.token()),
            failover: Failover::new(std::mem::take(&mut options.servers)),
            options,
            url,
            tls,
            http: RefCell::new(http),
            pool_replaced: Notify::new(),
            local: None,
            runtime,
            saw_filtered: Arc::default(),
        })
    }

    /// Sends further requests to the agent in this process.
    pub(crate) fn connect_locally(&mut self, api: LocalApi) {
        self.local = Some(api);
    }

    /// Sends one request and waits for the response. An error status is not an `Err`.
    pub(crate) fn send_blocking(&self, request: Request) -> Result<Response, ClientError> {
        self.block_on(self.send(request))
    }

    /// As [`Self::send_blocking`], but any status other than 200 is an error.
    pub(crate) fn send_ok(&self, request: Request) -> Result<Response, ClientError> {
        self.send_blocking(request)?.success()
    }

    /// As [`Self::send_blocking`], but with another token than the client's.
    pub(crate) fn send_as(&self, token: &str, request: Request) -> Result<Response, ClientError> {
        self.block_on(self.exchange(token, request))
    }

    /// Sends a request, and returns when the headers of the response have arrived.
    async fn execute(&self, request: reqwest::RequestBuilder) -> Result<reqwest::Response, ClientError> {
        let failed =
            |error| failure(&self.failover.address_of(&error).unwrap_or_else(|| self.options.address()), &error);
        let (http, request) = request.build_split();
        let request = request.map_err(failed)?;
        let response = match &self.local {
            Some(api) => api
                .execute(request)
                .await
                .map_err(|error| ClientError::Broken { address: "this agent".to_owned(), cause: cause(&error) })?,
            None => self.failover.send(&http, request).await.map_err(failed)?,
        };
        self.saw_filtered.fetch_or(response.headers().get(FILTERED).is_some_and(|value| value == "true"), Relaxed);
        Ok(response)
    }

    /// Sends a request with this token, and reads the whole response.
    async fn exchange(&self, token: &str, request: Request) -> Result<Response, ClientError> {
        check_path(&request)?;
        self.read(self.build(token, request)).await
    }

    async fn read(&self, request: reqwest::RequestBuilder) -> Result<Response, ClientError> {
        let address = self.options.address();
        let mut response = self.execute(request).await?;
        let mut body = Vec::new();
        while let Some(chunk) = self.chunk(&mut response).await? {
            if body.len() + chunk.len() > BODY_MAX {
                let cause = format!("it is longer than {BODY_MAX} bytes");
                return Err(ClientError::Decode { address, cause });
            }
            body.extend_from_slice(&chunk);
        }
        if response.status() == 403 && body.ends_with(b"ACL not found") && self.options.has_login_file() {
            body.extend_from_slice(b": your login has ended; run `lictor login` again");
        }
        let headers = std::mem::take(response.headers_mut());
        Ok(Response::new(response.status().as_u16(), headers, body).with_address(address))
    }

    /// Sends a request whose response is read in chunks, without a timeout.
    pub(crate) async fn open(&self, request: Request) -> Result<reqwest::Response, ClientError> {
        check_path(&request)?;
        self.reload_token().await;
        succeeded(self.execute(self.build(&self.token.secret(), request).timeout(FOREVER)).await?).await
    }

    async fn chunk(&self, response: &mut reqwest::Response) -> Result<Option<bytes::Bytes>, ClientError> {
        response.chunk().await.map_err(|error| failure(&self.options.address(), &error))
    }

    /// Streams the response of a GET to `show`, until it ends, `show` fails, or Ctrl-C is pressed.
    pub(crate) fn stream(
        &self,
        request: Request,
        mut show: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> Result<StreamEnd, ClientError> {
        self.runtime.block_on(async {
            let streamed = async {
                let mut response = self.open(request).await?;
                while let Ok(Some(chunk)) = response.chunk().await {
                    if show(&chunk).is_err() {
                        return Ok(StreamEnd::OutputClosed);
                    }
                }
                Ok(StreamEnd::Remote)
            };
            tokio::select! {
                end = streamed => end,
                _ = tokio::signal::ctrl_c() => Ok(StreamEnd::Interrupted),
            }
        })
    }

    /// Passes the whole response of a GET to `take`, in chunks.
    pub(crate) fn fetch(
        &self,
        request: Request,
        mut take: impl FnMut(&[u8]) -> std::io::Result<()>,
    ) -> Result<(), ClientError> {
        let address = self.options.address();
        let broken = |error: std::io::Error| ClientError::Broken { address: address.clone(), cause: cause(&error) };
        self.block_on(self.download(request, |chunk| take(chunk).map_err(broken))).map(drop)
    }

    /// A PUT whose body is read from a file as it is sent.
    pub(crate) fn send_file(
        &self,
        request: Request,
        file: Box<dyn std::io::Read + Send + Sync>,
        size: u64,
        progress: Progress,
    ) -> Result<(reqwest::header::HeaderMap, Vec<u8>), ClientError> {
        // The body can be sent only once and cannot fail over, so another request finds a reachable server first.
        if self.failover.has_alternatives() {
            self.send_blocking(Request::get("/v1/status/leader"))?;
        }
        let body = reqwest::Body::wrap(FileBody { file, left: size, progress });
        let request = self.build(&self.token.secret(), request).timeout(FOREVER).body(body);
        self.runtime.block_on(async {
            let response = succeeded(self.execute(request).await?).await?;
            // The status already means success, so a body that cannot be read is no error.
            Ok((response.headers().clone(), response.bytes().await.unwrap_or_default().into()))
        })
    }

    fn build(&self, token: &str, request: Request) -> reqwest::RequestBuilder {
        self.build_for(&self.http.borrow(), token, request)
    }

    fn build_for(&self, pool: &reqwest::Client, token: &str, request: Request) -> reqwest::RequestBuilder {
        let Request { method, path, query, body } = request;
        let mut request = pool.request(method, self.url(&path, &query)).body(body);
        if !token.is_empty() {
            request = request.header("X-Consul-Token", token.as_bytes());
        }
        if let Some((user, password)) = &self.options.user {
            request = request.basic_auth(user, Some(password.reveal()));
        }
        request
    }

    fn url(&self, path: &str, query: &Query) -> String {
        let mut serializer = form_urlencoded::Serializer::new(String::new());
        let defaults = self.options.query.iter().filter(|(key, _)| query.iter().all(|(own, _)| own != key));
        for (key, value) in query.iter().chain(defaults) {
            if value.is_empty() {
                serializer.append_key_only(key);
            } else {
                serializer.append_pair(key, value);
            }
        }
        let query = serializer.finish();
        let mark = if query.is_empty() { "" } else { "?" };
        format!("{}{path}{mark}{query}", self.options.base)
    }

    /// A GET whose response is JSON.
    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str, query: &Query) -> Result<T, ClientError> {
        self.send_ok(Request::get(path).queries(query.to_vec()))?.json()
    }

    /// As [`Self::get`], but returns `None` for status 404.
    pub(crate) fn find<T: DeserializeOwned>(&self, path: &str, query: &Query) -> Result<Option<T>, ClientError> {
        match self.get(path, query) {
            Err(error) if error.is_not_found() => Ok(None),
            result => result.map(Some),
        }
    }

    /// Whether the token may read all these resources, each given as its kind and name.
    pub(crate) async fn may_read(&self, resources: &[(&str, &str)]) -> Result<bool, ClientError> {
        Ok(!authorize(self, "read", resources).await?.contains(&false))
    }

    /// Which rows of these resources ACLs may have hidden. Without a token, responses are never marked as filtered.
    pub(crate) async fn hidden_rows(&self, is_filtered: bool, resources: &[(&str, &str)]) -> HiddenRows {
        if !is_filtered && !self.token.secret().is_empty() {
            return HiddenRows::None;
        }
        match self.may_read(resources).await {
            Ok(false) => HiddenRows::All,
            Err(error) if error.kind() == ErrorKind::Unavailable => HiddenRows::All,
            _ if is_filtered => HiddenRows::Some,
            _ => HiddenRows::None,
        }
    }

    pub(crate) fn parse<'a, T: serde::Deserialize<'a>>(&self, body: &'a [u8]) -> Result<T, ClientError> {
        serde_json::from_slice(body).map_err(|error| self.decode_error(&error))
    }

    /// The error for a response that cannot be decoded.
    pub(crate) fn decode_error(&self, error: &serde_json::Error) -> ClientError {
        ClientError::Decode { address: self.options.address(), cause: error.to_string() }
    }

    /// The primary datacenter, if this one is a secondary. Config entries and ACLs are written there, with its indexes.
    pub(crate) fn primary_datacenter(&self) -> Result<Option<String>, ClientError> {
        let status: serde_json::Value = match self.get("/v1/acl/replication", &[]) {
            // ACLs are disabled, so the operators' route needs no permission. Consul lacks that route.
            Err(ClientError::Status { status: 401, .. }) => {
                self.find("/v1/operator/replication", &[])?.unwrap_or_default()
            }
            status => status?,
        };
        Ok(status["SourceDatacenter"].as_str().filter(|name| !name.is_empty()).map(str::to_owned))
    }

    /// Directs the requests to this datacenter, as `-datacenter` does.
    pub(crate) fn with_datacenter(mut self, name: Option<String>) -> Self {
        if let Some(name) = name {
            self.options.query.retain(|(key, _)| *key != "dc");
            self.options.query.push(("dc", name.to_lowercase()));
        }
        self
    }

    pub(crate) fn ca_files(&self) -> &[std::path::PathBuf] {
        self.options.ca_files()
    }

    /// The agent's IP address, if it was given as one.
    pub(crate) fn ip(&self) -> Option<std::net::IpAddr> {
        reqwest::Url::parse(&self.options.base).ok()?.host_str()?.trim_matches(['[', ']']).parse().ok()
    }

    /// The addresses that the agent's host name resolves to.
    pub(crate) fn addresses(&self) -> Vec<std::net::SocketAddr> {
        self.url.iter().filter_map(|url| url.socket_addrs(|| None).ok()).flatten().collect()
    }

    /// Runs a future on this client's runtime, and meanwhile keeps the token current.
    pub(crate) fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.runtime.block_on(async {
            tokio::select! {
                output = future => output,
                never = self.poll_token_file() => match never {},
            }
        })
    }
}

impl Agent for Client {
    async fn send(&self, mut request: Request) -> Result<Response, ClientError> {
        self.reload_token().await;
        let Some(wait) = request.query.iter().position(|(name, _)| *name == "wait") else {
            return self.exchange(&self.token.secret(), request).await;
        };
        // Another token may see other rows at the same index, so a blocking query is repeated with a short wait.
        loop {
            if self.token.is_new() {
                "1s".clone_into(&mut request.query[wait].1);
            }
            let token = self.token.secret();
            tokio::select! {
                result = self.exchange(&token, request.clone()) => return result,
                () = self.token.changed.notified() => {}
                () = self.pool_replaced.notified() => {}
            }
        }
    }

    /// Sends a request on a new connection, except with TLS: the handshakes of many clients would burden the servers.
    async fn send_on_new_connection(&self, request: Request) -> Result<Response, ClientError> {
        let is_plain_tcp = self.url.as_ref().is_some_and(|url| url.scheme() == "http");
        // The connection needs a pool of its own: after a 404, the next requests must reach that same agent through it.
        if is_plain_tcp && let Ok(pool) = pool_builder(self.tls.clone()).build() {
            self.reload_token().await;
            let exchange = self.read(self.build_for(&pool, &self.token.secret(), request.clone()));
            if let Ok(Ok(response)) = tokio::time::timeout(RECONNECT_TIMEOUT, exchange).await {
                if response.status == 404 {
                    self.http.replace(pool);
                    self.pool_replaced.notify_waiters();
                }
                return Ok(response);
            }
        }
        // Falls back to the pool, whose open connections still work while DNS is down.
        self.send(request).await
    }

    fn now(&self) -> Instant {
        clock::now()
    }

    async fn sleep(&self, span: Duration) {
        tokio::time::sleep(span).await;
    }

    fn token_version(&self) -> u64 {
        self.token.version.get()
    }
}

impl Download for Client {
    async fn download<E: From<ClientError>>(
        &self,
        request: Request,
        mut write: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<Response, E> {
        let mut response = self.open(request).await?;
        while let Some(chunk) = self.chunk(&mut response).await? {
            write(&chunk)?;
        }
        Ok(Response::new(200, std::mem::take(response.headers_mut()), ""))
    }
}

/// Rejects the path segments `.` and `..`, which the URL parser would resolve to another path.
fn check_path(request: &Request) -> Result<(), ClientError> {
    match request.path.split('/').find(|segment| matches!(*segment, "." | "..")) {
        Some(name) => Err(ClientError::Invalid(format!("{name:?} cannot be used as a name; write the name in full"))),
        None => Ok(()),
    }
}

fn pool_builder(tls: rustls::ClientConfig) -> reqwest::ClientBuilder {
    reqwest::Client::builder()
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(TIMEOUT)
        .no_proxy()
        .tls_backend_preconfigured(tls)
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("lictor/", env!("CARGO_PKG_VERSION")))
}

/// The response, if its status is 200.
async fn succeeded(response: reqwest::Response) -> Result<reqwest::Response, ClientError> {
    if response.status() == 200 {
        return Ok(response);
    }
    let headers = response.headers().clone();
    Err(Response::new(response.status().as_u16(), headers, response.bytes().await.unwrap_or_default()).into())
}

#[cfg(test)]
mod tests {
    use super::options::tests::options_of;
    use super::*;
    use std::io::{Read, Write};

    #[test]
    fn a_request_carries_token_and_query_and_its_refusal_is_told() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            let mut request = Vec::new();
            let mut buffer = [0; 1024];
            while !request.windows(4).any(|end| end == b"\r\n\r\n") {
                let read = stream.read(&mut buffer).expect("a request");
                request.extend_from_slice(&buffer[..read]);
            }
            stream.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 18\r\n\r\nPermission denied\n").expect("sent");
            String::from_utf8_lossy(&request).to_lowercase()
        });
        let options =
            options_of(&[&format!("--http-addr={address}"), "--token=root", "--stale"], &[]).expect("options");
        let client = Client::new(options).expect("a client");
        let query = [("near", "_agent".to_owned())];
        let error =
            client.get::<serde_json::Value>(&format!("/v1/kv/{}", escape("a b/c")), &query).expect_err("refused");
        assert_eq!(error.to_string(), "Unexpected response code: 403 (Permission denied)");
        let request = server.join().expect("served");
        assert!(request.starts_with("get /v1/kv/a%20b/c?near=_agent&stale http/1.1"), "{request}");
        assert!(request.contains("x-consul-token: root"), "{request}");
    }

    #[test]
    fn tls_where_there_is_none_and_a_port_left_out_are_named() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a client");
            let mut hello = [0; 1];
            stream.read_exact(&mut hello).expect("a hello");
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n").expect("sent");
        });
        let ask = |address: &str| {
            let options = options_of(&[&format!("--http-addr={address}")], &[]).expect("options");
            Client::new(options).expect("a client").get::<String>("/v1/status/leader", &[]).expect_err("no agent")
        };
        let error = ask(&format!("https://{address}"));
        assert!(matches!(error, ClientError::NoTls { .. }), "{error}");
        server.join().expect("served");
        let text = ask("127.255.255.254").to_string();
        assert!(text.contains("no port is named, and agents listen on 8500"), "{text}");
    }

    #[test]
    fn where_nobody_listens_the_error_says_what_to_do() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("bound").to_string();
        drop(listener);
        let options = options_of(&[&format!("--http-addr={address}")], &[]).expect("options");
        let error =
            Client::new(options).expect("a client").get::<String>("/v1/status/leader", &[]).expect_err("no agent");
        let text = error.to_string();
        assert!(
            text.contains(&address) && text.contains("lictor agent -dev") && text.contains("CONSUL_HTTP_ADDR"),
            "{text}"
        );
    }
}
