//! A gRPC service that registers itself, and balances its calls over the healthy instances of another service.
//!
//! ```sh
//! cargo run -- api 127.0.0.1:5001 &
//! cargo run -- api 127.0.0.1:5002 &
//! cargo run -- web 127.0.0.1:5003 api     # prints which instance responds to each call
//! ```
//!
//! It serves and calls the standard health service, so that it needs no protoc. Any generated client accepts the same
//! channel.

mod agent;
mod balance;

use agent::Agent;
use anyhow::{Context as _, Result};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Response};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Channel, Server};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tower::util::MapResponseLayer;

const USAGE: &str = "usage: grpc_balance NAME IP:PORT [UPSTREAM]";
const CALL_INTERVAL: Duration = Duration::from_millis(200);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for callers to learn of the deregistration.
const DRAIN: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let name = args.next().context(USAGE)?;
    let address = args.next().context(USAGE)?;
    let agent = Agent::from_env()?;
    let incoming = TcpIncoming::bind(address.parse()?)?.with_nodelay(Some(true));
    let address = incoming.local_addr()?;
    let id = format!("{name}-{}", address.port());
    let (stop, stopped) = oneshot::channel();
    let server = tokio::spawn(serve(incoming, id.parse()?, stopped));

    // Handle signals before registering, so that none can skip the deregistration.
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    agent.register(&name, &id, address).await.context("cannot register")?;
    if let Some(upstream) = args.next() {
        tokio::spawn(call_forever(balance::channel(agent.clone(), upstream)));
    }
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }

    let deregistered = agent.deregister(&id).await.context("cannot deregister");
    sleep(DRAIN).await;
    drop(stop);
    timeout(CALL_TIMEOUT, server).await.context("calls are still open")???;
    deregistered
}

/// Serves until the sender of `stopped` is dropped. Each response names this instance.
async fn serve(incoming: TcpIncoming, id: HeaderValue, stopped: oneshot::Receiver<()>) -> Result<()> {
    let (_reporter, health) = tonic_health::server::health_reporter();
    let add_id = MapResponseLayer::new(move |mut response: Response<Body>| {
        response.headers_mut().insert("instance", id);
        response
    });
    let shutdown = async {
        let _ = stopped.await;
    };
    Ok(Server::builder().layer(add_id).add_service(health).serve_with_incoming_shutdown(incoming, shutdown).await?)
}

async fn call_forever(channel: Channel) {
    let mut client = HealthClient::new(channel);
    loop {
        match call(&mut client).await {
            Ok(instance) => println!("{instance} responded"),
            Err(error) => println!("the call failed: {error}"),
        }
        sleep(CALL_INTERVAL).await;
    }
}

async fn call(client: &mut HealthClient<Channel>) -> Result<String> {
    // A channel without instances holds a call until it gets one, so the timeout must be outside the channel.
    let response = timeout(CALL_TIMEOUT, client.check(HealthCheckRequest::default())).await??;
    let instance = response.metadata().get("instance").context("the response names no instance")?;
    Ok(instance.to_str()?.to_owned())
}
