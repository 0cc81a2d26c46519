//! Kubeconfig files, against an API server and proxies on loopback.

use super::{Cluster, Event};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;
use std::{fs, io};
use tempfile::{NamedTempFile, TempPath};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_rustls::TlsAcceptor;

/// The proxies' credentials, as a URL has them.
const LOGIN: &str = "me:swordfish%40";

static LOG: Mutex<String> = Mutex::new(String::new());

struct Log;

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.lock().unwrap().push_str(&String::from_utf8_lossy(bytes));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A self-signed certificate in PEM, and its server.
fn certificate(names: &[&str]) -> (String, TlsAcceptor) {
    let own = rcgen::generate_simple_self_signed(names.iter().map(ToString::to_string).collect::<Vec<_>>()).unwrap();
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(own.cert.der()));
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let builder = rustls::ServerConfig::builder_with_provider(lictor_pki::provider().into());
    let config = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = config.with_single_cert(vec![own.cert.der().clone()], key.into()).unwrap();
    (pem, Arc::new(config).into())
}

/// Returns the port.
async fn listen<F>(tls: Option<TlsAcceptor>, serve: impl Fn(Box<dyn Stream>) -> F + Send + 'static) -> u16
where
    F: Future<Output = io::Result<()>> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Some(tls) = &tls else {
                tokio::spawn(serve(Box::new(stream)));
                continue;
            };
            if let Ok(stream) = tls.accept(stream).await {
                tokio::spawn(serve(Box::new(stream)));
            }
        }
    });
    port
}

async fn read_head(stream: &mut dyn Stream) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await?.into());
    }
    Ok(head)
}

async fn api_server(mut stream: Box<dyn Stream>) -> io::Result<()> {
    let head = read_head(&mut stream).await?;
    let is_allowed = head.contains("Bearer good") && !head.contains("impersonate-") && !head.contains("proxy-");
    let status = if is_allowed { "200 OK" } else { "403 Forbidden" };
    let pod = json!({"status": {"phase": "Running", "podIP": "127.0.0.7"}});
    let body = if head.contains("watch=true") {
        json!({"type": "ADDED", "object": pod})
    } else {
        json!({"metadata": {}, "items": [pod]})
    };
    stream.write_all(format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}\n").as_bytes()).await?;
    stream.shutdown().await
}

async fn http_proxy(mut stream: Box<dyn Stream>, port: u16) -> io::Result<()> {
    let head = read_head(&mut stream).await?;
    assert!(head.starts_with("CONNECT localhost:"), "{head}");
    if !head.contains(&STANDARD.encode("me:swordfish@")) {
        return stream.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n").await;
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    relay(stream, port).await
}

async fn socks_proxy(mut stream: Box<dyn Stream>, port: u16) -> io::Result<()> {
    // The method, the login and the target (RFC 1928, RFC 1929).
    let steps: [(&[u8], &[u8]); 3] = [
        (&[5, 1, 2], &[5, 2]),
        (b"\x01\x02me\x0aswordfish@", &[1, 0]),
        (b"\x05\x01\x00\x03\x09localhost", &[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]),
    ];
    for (expected, reply) in steps {
        let mut request = vec![0; expected.len()];
        stream.read_exact(&mut request).await?;
        if request != expected {
            return stream.write_all(&[1, 1]).await;
        }
        stream.write_all(reply).await?;
    }
    let _target_port = stream.read_u16().await?;
    relay(stream, port).await
}

async fn relay(mut stream: Box<dyn Stream>, port: u16) -> io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    copy_bidirectional(&mut stream, &mut server).await.map(drop)
}

/// An API server, and the fields of a kubeconfig file for it.
struct Setup {
    port: u16,
    path: TempPath,
    ca: String,
    cluster: Value,
    user: Value,
}

impl Setup {
    async fn new(name: &str) -> Self {
        static START: Once = Once::new();
        START.call_once(|| {
            lictor_pki::install_provider();
            tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE).with_writer(|| Log).init();
        });
        let (ca, tls) = certificate(&[name]);
        let port = listen(Some(tls), api_server).await;
        let path = NamedTempFile::new().unwrap().into_temp_path();
        let cluster = json!({"server": format!("https://localhost:{port}")});
        Self { port, path, ca, cluster, user: json!({"token": "good"}) }
    }

    /// Only the proxy reaches the API server: the port in the file closes each connection.
    async fn behind(scheme: &str, login: &str, name: &str) -> Self {
        let mut setup = Self::new(name).await;
        let port = setup.port;
        let (ca, tls) = certificate(&["127.0.0.1"]);
        let proxy = match scheme {
            "socks5" => listen(None, move |stream| socks_proxy(stream, port)).await,
            _ => listen((scheme == "https").then_some(tls), move |stream| http_proxy(stream, port)).await,
        };
        let closing = listen(None, |_| async { Ok(()) }).await;
        setup.ca += &ca;
        setup.cluster["server"] = format!("https://localhost:{closing}").into();
        setup.cluster["proxy-url"] = format!("{scheme}://{login}@127.0.0.1:{proxy}").into();
        setup
    }

    fn write(&mut self) {
        self.cluster["certificate-authority-data"] = STANDARD.encode(&self.ca).into();
        let file = json!({
            "current-context": "c",
            "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
            "clusters": [{"name": "k", "cluster": self.cluster}],
            "users": [{"name": "u", "user": self.user}],
        });
        fs::write(&self.path, file.to_string()).unwrap();
    }

    async fn discover(&mut self) -> Result<Vec<String>, String> {
        self.write();
        let result = crate::discover(&format!("provider=k8s kubeconfig={}", json!(*self.path))).await;
        let shown = format!("{result:?} {}", LOG.lock().unwrap());
        assert!(!shown.contains("swordfish"), "{shown}");
        result.map_err(|error| error.to_string())
    }

    async fn works(&mut self) {
        assert_eq!(self.discover().await.unwrap(), ["127.0.0.7"]);
        self.watch().await;
    }

    /// Returns at the first change.
    async fn watch(&self) {
        let cluster = Cluster::find(Some(self.path.display().to_string())).await.unwrap();
        let changed = Notify::new();
        let report = |event| match event {
            Event::Listed(_) => {}
            Event::Changed(..) => changed.notify_one(),
            Event::Failed(error) => panic!("{error}"),
        };
        tokio::select! {
            never = cluster.watch("api/v1/pods", |_| (), report) => match never {},
            result = tokio::time::timeout(Duration::from_secs(30), changed.notified()) => result.unwrap(),
        }
    }

    async fn works_and_warns(&mut self, what: &str) {
        self.works().await;
        let log = LOG.lock().unwrap().clone();
        assert_eq!(log.matches(&format!("has {what}, which is ignored")).count(), 1, "{what}: {log}");
    }

    async fn fails(&mut self, expected: &str) {
        let error = self.discover().await.unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test]
async fn searches_and_watches_use_the_proxy() {
    for scheme in ["http", "https", "socks5"] {
        Setup::behind(scheme, LOGIN, "localhost").await.works().await;
    }
}

#[tokio::test]
async fn a_proxy_that_refuses_is_reported_and_not_bypassed() {
    for scheme in ["http", "https", "socks5"] {
        let mut setup = Setup::behind(scheme, "me:swordfish2", "localhost").await;
        setup.cluster["server"] = format!("https://localhost:{}", setup.port).into();
        setup.fails("check proxy-url").await;
    }
}

#[tokio::test]
async fn the_server_is_verified_with_and_without_a_proxy() {
    for mut setup in [Setup::new("api.test").await, Setup::behind("https", LOGIN, "api.test").await] {
        setup.fails("not valid for localhost").await;
        setup.cluster["tls-server-name"] = "API.test".into();
        setup.works().await;
    }
}

#[tokio::test]
async fn the_proxy_and_the_server_must_both_be_trusted() {
    for trusted in 0..2 {
        let mut setup = Setup::behind("https", LOGIN, "localhost").await;
        setup.ca = setup.ca.split_inclusive("END CERTIFICATE-----\n").nth(trusted).unwrap().to_owned();
        setup.fails("certificate").await;
    }
}

#[tokio::test]
async fn unusable_fields_of_a_cluster_get_one_warning() {
    for (field, value, warning) in [
        ("proxy-url", "ftp://me:swordfish@localhost", "an invalid proxy-url"),
        ("proxy-url", "http://me:swordfish@", "an invalid proxy-url"),
        ("tls-server-name", "127.0.0.1", "a tls-server-name that is no DNS name"),
        ("extensions", "none", "extensions"),
    ] {
        let mut setup = Setup::new("localhost").await;
        setup.cluster[field] = value.into();
        setup.works_and_warns(warning).await;
    }
}

#[tokio::test]
async fn unusable_fields_of_a_user_get_one_warning() {
    for (field, value, warning) in [
        ("auth-provider", json!({"name": "oidc", "config": {"id-token": "swordfish"}}), "auth-provider"),
        ("as-user-extra", json!({"scopes": ["view"]}), "as-user-extra"),
        ("as-groups", json!(["guests"]), "as-groups or as-uid without as"),
        ("as-uid", json!("1"), "as-groups or as-uid without as"),
        ("as-groups", json!("guests"), "as-groups"),
    ] {
        let mut setup = Setup::new("localhost").await;
        setup.user[field] = value;
        setup.works_and_warns(warning).await;
        setup.user["as"] = "guest".into();
        setup.fails("403 Forbidden").await;
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_plugin_runs_without_a_terminal_and_beside_a_missing_file() {
    let mut setup = Setup::new("localhost").await;
    let output = json!({"status": {"token": "good", "expirationTimestamp": 0}}).to_string();
    setup.user["tokenFile"] = "lictor-absent-token".into();
    setup.fails("cannot read").await;
    setup.user["exec"] = json!({"command": "echo", "args": [output], "interactiveMode": "Always"});
    setup.works_and_warns("interactiveMode: Always").await;
    setup.works_and_warns("an unreadable credential beside its plugin").await;
}

#[tokio::test]
async fn a_named_kubeconfig_must_exist() {
    let error = Cluster::find(Some("lictor-absent-kubeconfig".to_owned())).await.err().unwrap();
    assert!(matches!(error, crate::Error::File { .. }), "{error}");
}

#[tokio::test]
async fn a_throttled_watch_goes_on_without_a_list() {
    static HEADS: Mutex<Vec<String>> = Mutex::new(Vec::new());
    async fn throttling_server(mut stream: Box<dyn Stream>) -> io::Result<()> {
        let head = read_head(&mut stream).await?;
        let (status, body) = match HEADS.lock().unwrap().len() {
            0 => ("200 OK", json!({"metadata": {"resourceVersion": "7"}, "items": []})),
            1 => ("429 Too Many Requests\r\nretry-after: 0", Value::Null),
            2 => ("200 OK", json!({"type": "ERROR", "object": {"code": 429, "details": {"retryAfterSeconds": 0}}})),
            _ => ("200 OK", json!({"type": "ADDED", "object": {}})),
        };
        HEADS.lock().unwrap().push(head);
        stream.write_all(format!("HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}\n").as_bytes()).await?;
        stream.shutdown().await
    }

    let mut setup = Setup::new("localhost").await;
    setup.cluster["server"] = format!("http://127.0.0.1:{}", listen(None, throttling_server).await).into();
    setup.write();
    setup.watch().await;
    assert!(HEADS.lock().unwrap()[1..].iter().all(|head| head.contains("watch=true&resourceVersion=7&")));
}
