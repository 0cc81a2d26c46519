//! Measures how fast one change of health reaches many xDS streams. Each stream is the sidecar of a service of its own,
//! with the upstreams `a` and `b`. Fails if a stream gets anything but the endpoints of `a`.
//!
//! `cargo build --release && cargo run --release --example proxies -- --streams 500`
#![expect(clippy::print_stdout, reason = "a program to watch")]
#![expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]

use bytes::{Buf as _, Bytes, BytesMut};
use lictor_harness::cluster::{Agent, Cluster, Result, TIMEOUT};
use prost::Message;
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::time::Instant;
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;

const CHANGES: usize = 10;
const METHOD: &str = "envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources";
const CLUSTERS: &str = "type.googleapis.com/envoy.config.cluster.v3.Cluster";
const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
const LISTENERS: &str = "type.googleapis.com/envoy.config.listener.v3.Listener";

#[derive(Message)]
struct Request {
    #[prost(message, optional, tag = "1")]
    node: Option<Node>,
    #[prost(string, tag = "2")]
    type_url: String,
    #[prost(string, repeated, tag = "3")]
    subscribe: Vec<String>,
    #[prost(string, tag = "6")]
    nonce: String,
}

#[derive(Message)]
struct Node {
    #[prost(string, tag = "1")]
    id: String,
}

#[derive(Message)]
struct Response {
    #[prost(message, repeated, tag = "2")]
    resources: Vec<Resource>,
    #[prost(string, tag = "4")]
    type_url: String,
    #[prost(string, tag = "5")]
    nonce: String,
}

#[derive(Message)]
struct Resource {
    #[prost(string, tag = "3")]
    name: String,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    const USAGE: &str = "usage: proxies [--streams 1..900]";
    let streams = match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [] => 500,
        [flag, count] if flag == "--streams" => {
            count.parse().ok().filter(|count| (1..=900).contains(count)).ok_or(USAGE)?
        }
        _ => return Err(USAGE.into()),
    };
    let cluster = Cluster::new()?;
    let server =
        cluster.agent(1, "server1", &["-server", "-bootstrap-expect=1", "-grpc-port=8502"].map(str::to_owned))?;
    cluster.write(&server, "ready", "yes").await?;
    set_health(&cluster, &server, "a", "passing").await?;
    set_health(&cluster, &server, "b", "passing").await?;

    let (sender, mut responses) = mpsc::channel(4 * streams);
    let upstreams = json!([{"DestinationName": "a", "LocalBindPort": 1}, {"DestinationName": "b", "LocalBindPort": 2}]);
    for number in 0..streams {
        let id = format!("proxy{number}");
        let service = proxy(&id, &format!("service{number}"), &upstreams);
        cluster.put(&server, "/v1/agent/service/register", service.to_string()).await?;
        let ip = server.ip;
        let sender = sender.clone();
        tokio::spawn(async move {
            stream(ip, id, sender).await.inspect_err(|error| println!("a stream has ended: {error}")).ok()
        });
    }
    let mut next = async || -> Result<Response> { Ok(timeout(TIMEOUT, responses.recv()).await?.ok_or("no streams")?) };
    for _ in 0..streams {
        while next().await?.type_url != LISTENERS {}
    }

    let mut times = Vec::new();
    for status in ["critical", "passing"].into_iter().cycle().take(1 + CHANGES) {
        let begun = Instant::now();
        set_health(&cluster, &server, "a", status).await?;
        for _ in 0..streams {
            let response = next().await?;
            let is_only_a = matches!(&response.resources[..], [only] if only.name.starts_with("a."));
            if response.type_url != ENDPOINTS || !is_only_a {
                return Err(format!("more than the endpoints of a was sent: {response:?}").into());
            }
        }
        times.push(begun.elapsed());
    }
    println!("the first change, while the agent still syncs its registrations: {:.1?}", times.remove(0));
    times.sort();
    println!(
        "one change to the last of {streams} streams: median {:.1?}, worst {:.1?}",
        times[CHANGES / 2],
        times[CHANGES - 1]
    );
    Ok(())
}

fn proxy(id: &str, destination: &str, upstreams: &Value) -> Value {
    let proxy = json!({"DestinationServiceName": destination, "Upstreams": upstreams});
    json!({"Kind": "connect-proxy", "ID": id, "Name": id, "Port": 21000, "Proxy": proxy})
}

/// Registers the one proxy of a service, on another node.
async fn set_health(cluster: &Cluster, server: &Agent, service: &str, status: &str) -> Result<()> {
    let proxy = json!({"Kind": "connect-proxy", "Service": "proxy", "Port": 21000, "Proxy": {"DestinationServiceName": service}});
    let check = json!({"Name": "proxy", "ServiceID": "proxy", "Status": status});
    let body = json!({"Node": service, "Address": "127.0.0.1", "Service": proxy, "Check": check});
    cluster.put(server, "/v1/catalog/register", body.to_string()).await.map(drop)
}

/// Subscribes and acknowledges as Envoy does, and passes each response on.
async fn stream(agent: Ipv4Addr, id: String, responses: mpsc::Sender<Response>) -> Result<()> {
    let socket = TcpStream::connect((agent, 8502)).await?;
    socket.set_nodelay(true)?;
    let (client, connection) = h2::client::handshake(socket).await?;
    tokio::spawn(connection);
    let call =
        http::Request::post(format!("http://{agent}/{METHOD}")).header("content-type", "application/grpc").body(())?;
    let (response, mut requests) = client.ready().await?.send_request(call, false)?;
    let mut send = |request: Request| {
        let length = request.encoded_len() as u32;
        requests.send_data(Bytes::from([&[0][..], &length.to_be_bytes(), &request.encode_to_vec()].concat()), false)
    };
    send(Request { node: Some(Node { id }), type_url: CLUSTERS.to_owned(), ..Request::default() })?;
    send(Request { type_url: LISTENERS.to_owned(), ..Request::default() })?;
    let mut body = response.await?.into_body();
    let mut buffer = BytesMut::new();
    while let Some(data) = body.data().await.transpose()? {
        body.flow_control().release_capacity(data.len())?;
        buffer.extend_from_slice(&data);
        while let Some(end) =
            buffer.get(1..5).map(|mut length| 5 + length.get_u32() as usize).filter(|end| *end <= buffer.len())
        {
            let response = Response::decode(&buffer.split_to(end)[5..])?;
            if response.type_url == CLUSTERS {
                let subscribe = response.resources.iter().map(|cluster| cluster.name.clone()).collect();
                send(Request { type_url: ENDPOINTS.to_owned(), subscribe, ..Request::default() })?;
            }
            send(Request { type_url: response.type_url.clone(), nonce: response.nonce.clone(), ..Request::default() })?;
            responses.send(response).await?;
        }
    }
    Ok(())
}
