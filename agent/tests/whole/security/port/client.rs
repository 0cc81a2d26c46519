//! A client of the server port.

use crate::support::cluster::Agent;
use crate::support::production::Secure;
use bytes::Bytes;
use hyper::body::{Body, Frame};
use lictor_api::call::{Call, Method, Params};
use lictor_api::rpc::{self, Answered, Forwarded, Hello, Submission, Submitted, VERSION};
use lictor_catalog::{Command, Outcome};
use serde_json::Value;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use uuid::Uuid;

/// One connection to a server.
pub struct Port {
    client: reqwest::Client,
    url: String,
    /// The status of the greeting.
    pub hello: u16,
}

/// The certificate and key that the cluster issued to a client agent.
pub fn certificate_of(agent: &Agent) -> Vec<u8> {
    std::fs::read(agent.dir.join("auto-encrypt.pem")).unwrap()
}

pub fn hello(name: &str, node: Uuid) -> Bytes {
    rpc::encode(&Hello { version: VERSION, datacenter: "dc1".to_owned(), cluster: None, node, name: name.to_owned() })
}

pub fn forwarded(token: &str, method: &str, target: &str, body: impl Into<Bytes>) -> Bytes {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let call = Call::new(Method::parse(method), path.to_owned(), Params::parse(query));
    rpc::encode(&Forwarded {
        call: Call { token: token.to_owned(), body: body.into(), ..call },
        hops: 1,
        budget_ms: 20_000,
    })
}

pub const fn submission(command: Command) -> Submission {
    Submission { command, hops: 1, budget_ms: 20_000, token: String::new() }
}

pub fn contains(body: &[u8], word: &str) -> bool {
    String::from_utf8_lossy(body).contains(word)
}

/// A request body that stays open after its first bytes.
struct OpenBody(Option<Bytes>);

impl Body for OpenBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.take().map_or(Poll::Pending, |bytes| Poll::Ready(Some(Ok(Frame::data(bytes)))))
    }
}

impl Port {
    /// Connects to the first server, and greets as this node.
    pub async fn open(secure: &Secure, certificate: Option<&[u8]>, name: &str) -> Self {
        Self::open_at(secure, &secure.servers[0], certificate, hello(name, Uuid::nil())).await
    }

    pub async fn open_at(secure: &Secure, server: &Agent, certificate: Option<&[u8]>, hello: Bytes) -> Self {
        let client = secure.tls(certificate).http2_prior_knowledge().build().unwrap();
        let port = Self { client, url: format!("https://{}:8300", server.ip), hello: 0 };
        Self { hello: port.post("/hello", hello).await.0, ..port }
    }

    pub async fn post(&self, path: &str, body: Bytes) -> (u16, Bytes) {
        let request = self.client.post(format!("{}{path}", self.url)).header(rpc::MACHINE, Uuid::max().to_string());
        let response = request.body(body).send().await.unwrap();
        (response.status().as_u16(), response.bytes().await.unwrap())
    }

    /// Sends the start of a stream.
    pub async fn stream(&self, path: &str, frames: Bytes) -> reqwest::Response {
        let body = reqwest::Body::wrap(OpenBody(Some(frames)));
        self.client.post(format!("{}{path}", self.url)).body(body).send().await.unwrap()
    }

    /// Forwards an HTTP request.
    pub async fn call(&self, token: &str, method: &str, target: &str, body: &Value) -> (u16, String) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        match rpc::decode(&self.post("/call", forwarded(token, method, target, body)).await.1).unwrap() {
            Answered::Reply(reply) => (reply.status, String::from_utf8_lossy(&reply.body).into_owned()),
            Answered::Unserved(why) => panic!("{target}: {why}"),
        }
    }

    pub async fn submit(&self, token: &str, command: Command) -> Outcome {
        match rpc::decode(&self.post("/submit/2", rpc::encode(&(submission(command), token))).await.1).unwrap() {
            Submitted::Applied(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }
}
