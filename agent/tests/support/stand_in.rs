//! A small HTTP server on loopback that stands in for an identity provider or a cloud's API.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

#[derive(Clone, Debug, Default)]
pub struct Request {
    pub path: String,
    pub query: String,
    /// By lower-case name.
    headers: BTreeMap<String, String>,
    pub body: String,
}

impl Request {
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// A parameter of the query, or of a form in the body.
    pub fn parameter(&self, name: &str) -> String {
        let mut pairs = [&self.query, &self.body].into_iter().flat_map(|form| form_urlencoded::parse(form.as_bytes()));
        pairs.find(|(key, _)| key == name).map(|(_, value)| value.into_owned()).unwrap_or_default()
    }
}

/// Returns status and body. The body of a redirect is its location.
type Handler = Box<dyn Fn(&Request) -> (u16, String) + Send>;

struct State {
    handler: Handler,
    requests: Vec<Request>,
}

/// Serves until the test's runtime ends.
pub struct StandIn {
    pub url: String,
    pub port: u16,
    state: Arc<Mutex<State>>,
}

impl StandIn {
    /// With `tls`, a directory that holds `certificate.pem` and `key.pem`, it serves HTTPS.
    pub async fn start(ip: Ipv4Addr, tls: Option<&Path>) -> Self {
        let listener = TcpListener::bind((ip, 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let url = format!("http{}://{}", if tls.is_some() { "s" } else { "" }, listener.local_addr().unwrap());
        let state = Arc::new(Mutex::new(State { handler: Box::new(|_| (404, String::new())), requests: Vec::new() }));
        let shared = Arc::clone(&state);
        let tls = tls.map(acceptor);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let state = Arc::clone(&shared);
                let tls = tls.clone();
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => exchange(tls.accept(stream).await?, &state).await,
                        None => exchange(stream, &state).await,
                    }
                });
            }
        });
        Self { url, port, state }
    }

    pub fn serve(&self, handler: impl Fn(&Request) -> (u16, String) + Send + 'static) {
        self.state.lock().unwrap().handler = Box::new(handler);
    }

    pub fn requests(&self) -> Vec<Request> {
        self.state.lock().unwrap().requests.clone()
    }
}

fn acceptor(directory: &Path) -> TlsAcceptor {
    let chain = vec![CertificateDer::from_pem_file(directory.join("certificate.pem")).unwrap()];
    let key = PrivateKeyDer::from_pem_file(directory.join("key.pem")).unwrap();
    let builder = rustls::ServerConfig::builder_with_provider(lictor_pki::provider().into());
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    Arc::new(builder.with_no_client_auth().with_single_cert(chain, key).unwrap()).into()
}

async fn exchange(stream: impl AsyncRead + AsyncWrite + Unpin, state: &Mutex<State>) -> std::io::Result<()> {
    let mut lines = BufReader::new(stream).lines();
    let first = lines.next_line().await?.unwrap_or_default();
    let target = first.split(' ').nth(1).unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut request = Request { path: path.to_owned(), query: query.to_owned(), ..Request::default() };
    while let Some((name, value)) = lines.next_line().await?.unwrap_or_default().split_once(": ") {
        request.headers.insert(name.to_lowercase(), value.to_owned());
    }
    let mut stream = lines.into_inner();
    (&mut stream).take(request.header("content-length").parse().unwrap_or(0)).read_to_string(&mut request.body).await?;
    let (status, body) = {
        let mut state = state.lock().unwrap();
        state.requests.push(request.clone());
        (state.handler)(&request)
    };
    let location = if status / 100 == 3 { format!("location: {body}\r\n") } else { String::new() };
    let head = format!("HTTP/1.1 {status} \r\n{location}connection: close\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
    stream.shutdown().await
}
