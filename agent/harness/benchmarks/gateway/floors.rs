//! The least that a proxy on tokio and rustls can do: a relay that only decrypts and copies, and a bare hyper proxy.

use super::instance::{GRPC_PATH, tunnel};
use super::{CHAIN, KEY, provider};
use http::{HeaderValue, Request, Response, StatusCode, Uri, Version, header};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use lictor_harness::cluster::Result;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::OnceCell;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

const RELAY_BUFFER: usize = 64 << 10;

pub(crate) async fn relay(address: SocketAddr, instance: SocketAddr) -> Result<()> {
    accept(address, move |mut visitor| async move {
        let mut instance = connect(instance).await?;
        tokio::io::copy_bidirectional_with_sizes(&mut visitor, &mut instance, RELAY_BUFFER, RELAY_BUFFER).await?;
        Ok(())
    })
    .await
}

pub(crate) async fn proxy(address: SocketAddr, instance: SocketAddr) -> Result<()> {
    let pool = Arc::new(Pool { instance, idle: Mutex::default(), multiplexed: OnceCell::new() });
    accept(address, move |visitor| {
        let pool = Arc::clone(&pool);
        async move {
            let client = HeaderValue::try_from(visitor.get_ref().0.peer_addr()?.ip().to_string())?;
            let service = service_fn(|request| Arc::clone(&pool).forward(request, client.clone()));
            auto::Builder::new(TokioExecutor::new())
                .serve_connection_with_upgrades(TokioIo::new(visitor), service)
                .await
        }
    })
    .await
}

async fn accept<F: Future<Output = Result<()>> + Send>(
    address: SocketAddr,
    serve: impl Fn(TlsStream<TcpStream>) -> F + Clone + Send + Sync + 'static,
) -> Result<()> {
    let chain = CertificateDer::pem_file_iter(CHAIN)?.collect::<std::result::Result<_, _>>()?;
    let builder = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let mut config = builder.with_no_client_auth().with_single_cert(chain, PrivateKeyDer::from_pem_file(KEY)?)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let acceptor = TlsAcceptor::from(Arc::new(config));

    let socket = TcpSocket::new_v4()?;
    socket.set_nodelay(true)?;
    socket.bind(address)?;
    let listener = socket.listen(4096)?;
    loop {
        let (socket, _) = listener.accept().await?;
        let handshake = acceptor.accept(socket);
        let serve = serve.clone();
        tokio::spawn(async move { serve(handshake.await?).await });
    }
}

async fn connect(instance: SocketAddr) -> Result<TcpStream> {
    let stream = TcpStream::connect(instance).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

struct Pool {
    instance: SocketAddr,
    idle: Mutex<Vec<http1::SendRequest<Incoming>>>,
    multiplexed: OnceCell<http2::SendRequest<Incoming>>,
}

impl Pool {
    async fn forward(
        self: Arc<Self>,
        mut request: Request<Incoming>,
        client: HeaderValue,
    ) -> Result<Response<Incoming>> {
        let host = match request.uri().authority() {
            Some(authority) => authority.as_str().try_into()?,
            None => request.headers().get(header::HOST).ok_or("no host")?.clone(),
        };
        let headers = request.headers_mut();
        headers.insert("x-forwarded-for", client);
        headers.insert("x-forwarded-proto", HeaderValue::from_static("https"));
        headers.insert("x-forwarded-host", host.clone());
        if request.uri().path() == GRPC_PATH {
            let mut sender = self.multiplexed.get_or_try_init(|| self.open_http2()).await?.clone();
            return Ok(sender.send_request(request).await?);
        }

        if request.version() == Version::HTTP_2 {
            request.headers_mut().insert(header::HOST, host);
            *request.uri_mut() = request.uri().path_and_query().cloned().map(Uri::from).unwrap_or_default();
            *request.version_mut() = Version::HTTP_11;
        }
        let visitor = request.headers().contains_key(header::UPGRADE).then(|| hyper::upgrade::on(&mut request));
        let mut sender = match self.take_idle() {
            Some(sender) => sender,
            None => Box::pin(self.open_http1()).await?,
        };
        let mut response = sender.send_request(request).await?;
        match visitor {
            Some(visitor) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
                tokio::spawn(tunnel(visitor, Some(hyper::upgrade::on(&mut response))));
            }
            _ => self.idle.lock().map_err(|error| error.to_string())?.push(sender),
        }
        Ok(response)
    }

    /// A connection is ready once its last response has been read.
    fn take_idle(&self) -> Option<http1::SendRequest<Incoming>> {
        let mut idle = self.idle.lock().ok()?;
        let position = idle.iter().rposition(http1::SendRequest::is_ready)?;
        Some(idle.remove(position))
    }

    async fn open_http1(&self) -> Result<http1::SendRequest<Incoming>> {
        let (sender, connection) = http1::handshake(TokioIo::new(connect(self.instance).await?)).await?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender)
    }

    async fn open_http2(&self) -> Result<http2::SendRequest<Incoming>> {
        let stream = TokioIo::new(connect(self.instance).await?);
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        tokio::spawn(connection);
        Ok(sender)
    }
}
