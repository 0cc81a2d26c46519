//! The proxy closes, a client does not wait, or an instance leaves the list.

use super::*;
use tokio::sync::mpsc;

struct Setup {
    listen: SocketAddr,
    upstream: Arc<Upstream>,
    connections: Arc<Connections>,
}

fn listing(instance: SocketAddr) -> Listing {
    let address = Address { host: instance.ip().to_string(), port: instance.port() };
    Listing {
        index: 1,
        instances: vec![Instance { address, weight: 1, zone: String::new(), slow_start: None }],
        ..Listing::default()
    }
}

fn start(protocol: Protocol, removal_timeout: Duration, instance: SocketAddr) -> Setup {
    let (listener, listen) = loopback();
    let connections = Arc::<Connections>::default();
    let options = UpstreamOptions { removal_timeout, ..UpstreamOptions::default() };
    let spec = UpstreamSpec::new("api".to_owned(), listen, protocol);
    let upstream = Arc::new(Upstream::new(spec, options, Arc::clone(&connections)));
    upstream.update(listing(instance));
    let direct = Arc::new(DirectRouter(vec![Arc::clone(&upstream)]));
    tokio::spawn(serve_upstream(Arc::new(listener), direct, &connections, 1));
    Setup { listen, upstream, connections }
}

impl Setup {
    fn sweep_after(&self, seconds: u64) {
        let now = clock::now() + Duration::from_secs(seconds);
        self.connections.links.sweep(|instance| instance.is_overdue(&[Arc::clone(&self.upstream)], now));
    }
}

#[tokio::test]
async fn connections_end_once_their_instance_has_stayed_out_of_the_list() {
    for (protocol, timeout, ends) in [(Protocol::Tcp, 5, true), (Protocol::Http, 5, true), (Protocol::Tcp, 0, false)] {
        let instance = instance(async |mut stream| {
            read_until(&mut stream, "\r\n\r\n").await;
            stream.write_all(b"HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n").await.unwrap();
            let (mut reader, mut writer) = stream.split();
            let _ = tokio::io::copy(&mut reader, &mut writer).await;
        });
        let setup = start(protocol, Duration::from_secs(timeout), instance);
        let mut client = TcpStream::connect(setup.listen).await.unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: h\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n").await.unwrap();
        read_until(&mut client, "\r\n\r\n").await;
        let mut echoes = async || client.write_u8(1).await.is_ok() && client.read_u8().await.is_ok();
        for (seconds, is_listed) in [(0, false), (4, false), (6, true), (10, false), (14, false)] {
            setup.upstream.update(listing(if is_listed { instance } else { setup.listen }));
            setup.sweep_after(seconds);
            assert!(echoes().await, "{protocol:?} at {seconds}");
        }
        setup.sweep_after(16);
        if ends {
            assert!(client.read_u8().await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset));
        } else {
            assert!(echoes().await);
        }
    }
}

#[tokio::test]
async fn only_a_successor_or_a_drain_starts_the_removal_timeout() {
    let (_listener, instance) = loopback();
    let timeout = Duration::from_secs(5);
    let Setup { upstream, connections, .. } = start(Protocol::Tcp, timeout, instance);
    let endpoint = upstream.endpoints().remove(0);
    let remote = UpstreamSpec { datacenter: Some("dc2".to_owned()), ..upstream.spec.clone() };
    let remote = Arc::new(Upstream::new(remote, upstream.options, connections));
    let unrelated = start(Protocol::Tcp, timeout, instance).upstream;
    let upstreams = [Arc::clone(&upstream), Arc::clone(&remote), unrelated];
    let is_overdue = |seconds| endpoint.is_overdue(&upstreams, clock::now() + Duration::from_secs(seconds));

    upstream.update(Listing::default());
    assert_eq!([0, 100].map(is_overdue), [false, false]);
    remote.update(listing(instance));
    assert_eq!([200, 210].map(is_overdue), [false, true]);
    remote.update(Listing::default());
    assert!(!is_overdue(220));

    upstream.update(Listing { drained: vec![endpoint.address.clone()], ..Listing::default() });
    assert!(!is_overdue(300));
    upstream.update(Listing::default());
    assert!(is_overdue(310));
}

#[tokio::test]
async fn a_post_arrives_although_its_client_has_closed_and_the_proxy_closes() {
    for size in [0, 10, 60_000, 1 << 20] {
        let (sizes, mut received) = mpsc::unbounded_channel();
        let instance = instance(move |mut stream| {
            let sizes = sizes.clone();
            async move {
                assert!(read_until(&mut stream, "\r\n\r\n").await.starts_with("POST"));
                sizes.send(tokio::io::copy(&mut stream.take(size), &mut tokio::io::sink()).await.unwrap()).unwrap();
            }
        });
        let setup = start(Protocol::Http, Duration::ZERO, instance);
        let mut client = TcpStream::connect(setup.listen).await.unwrap();
        let head = format!("POST / HTTP/1.1\r\nhost: h\r\ncontent-length: {size}\r\n\r\n");
        client.write_all(&[head.as_bytes(), &vec![0; size as usize]].concat()).await.unwrap();
        drop(client);
        setup.connections.close(Duration::from_secs(600)).await;
        assert_eq!(tokio::time::timeout(Duration::from_secs(30), received.recv()).await, Ok(Some(size)));
    }
}

#[tokio::test]
async fn closing_ends_idle_connections_at_once_and_silent_ones_after_a_while() {
    let http = start(Protocol::Http, Duration::ZERO, scripted(&[OK, OK]).0);
    let mut clients = Vec::new();
    for _ in 0..2 {
        let mut client = TcpStream::connect(http.listen).await.unwrap();
        assert_eq!(exchange(&mut client, GET).await, OK);
        clients.push(client);
    }
    tokio::time::timeout(Duration::from_secs(30), http.connections.close(Duration::from_secs(600))).await.unwrap();

    let tcp = start(Protocol::Tcp, Duration::ZERO, scripted(&[OK]).0);
    let mut client = TcpStream::connect(tcp.listen).await.unwrap();
    assert_eq!(exchange(&mut client, GET).await, OK);
    tcp.connections.close(Duration::from_millis(50)).await;
    assert!(client.read_u8().await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset));
}
