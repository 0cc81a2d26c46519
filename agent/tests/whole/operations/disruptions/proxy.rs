//! An HTTP proxy in front of an agent, which can refuse all requests for a while.

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use lictor_harness::cluster::Result;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use tokio::net::TcpListener;
use tokio::sync::watch;

pub struct Proxy {
    pub address: SocketAddr,
    client: reqwest::Client,
    refusal: watch::Sender<Option<StatusCode>>,
    /// The path and the status of each response.
    responses: Mutex<Vec<(String, StatusCode)>>,
}

impl Proxy {
    /// Serves at the agent's address until the test's runtime ends.
    pub async fn start(agent: Ipv4Addr) -> Arc<Self> {
        let listener = TcpListener::bind((agent, 0)).await.unwrap();
        let proxy = Arc::new(Self {
            address: listener.local_addr().unwrap(),
            client: reqwest::Client::builder().no_proxy().build().unwrap(),
            refusal: watch::Sender::new(None),
            responses: Mutex::default(),
        });
        let shared = Arc::clone(&proxy);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let proxy = Arc::clone(&shared);
                let service = service_fn(move |request| Arc::clone(&proxy).respond(request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        proxy
    }

    /// A refusal also ends the blocking queries that are under way.
    pub fn set_refusal(&self, status: Option<StatusCode>) {
        self.refusal.send_replace(status);
    }

    /// How many requests below this path have had this status.
    pub fn count(&self, prefix: &str, status: StatusCode) -> usize {
        self.responses.lock().unwrap().iter().filter(|(path, sent)| path.starts_with(prefix) && *sent == status).count()
    }

    /// An error closes the connection, so that an agent that is down gives no response.
    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
        let path = request.uri().path().to_owned();
        let response = tokio::select! {
            biased;
            response = self.refuse() => response?,
            response = self.forward(request) => response?,
        };
        self.responses.lock().unwrap().push((path, response.status()));
        Ok(response.map(Full::new))
    }

    async fn refuse(&self) -> Result<Response<Bytes>> {
        let status = self.refusal.subscribe().wait_for(Option::is_some).await?.unwrap();
        let body = if status == StatusCode::FORBIDDEN { "Permission denied" } else { "rate limit exceeded" };
        Ok(Response::builder().status(status).body(body.into())?)
    }

    async fn forward(&self, request: Request<Incoming>) -> Result<Response<Bytes>> {
        let (head, body) = request.into_parts();
        let url = format!("http://{}:8500{}", self.address.ip(), head.uri);
        let request =
            self.client.request(head.method, url).headers(head.headers).body(body.collect().await?.to_bytes());
        let (head, body) = Response::from(request.send().await?).into_parts();
        Ok(Response::from_parts(head, body.collect().await?.to_bytes()))
    }
}
