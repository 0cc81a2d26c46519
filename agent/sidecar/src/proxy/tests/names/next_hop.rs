//! With an inherited proxy.

use super::*;

/// Those of `user:p@ss`.
const CREDENTIALS: &str = "Proxy-Authorization: Basic dXNlcjpwQHNz\r\n";

#[tokio::test]
async fn only_other_hosts_go_to_the_next_hop_and_only_it_gets_the_credentials() {
    let [api, local, hop] = [mirror(), mirror(), mirror()];
    run_behind(&format!("http_proxy=http://user:p%40ss@{hop}"), &[api], Settings::default(), async |fixture| {
        let mut client = TcpStream::connect(fixture.private).await.unwrap();
        for (url, peer, target) in [
            ("http://outside.invalid/a?b", hop, "http://outside.invalid/a?b"),
            ("https://outside.invalid/", hop, "https://outside.invalid/"),
            ("http://api.service.consul/a", api, "/a"),
            (&format!("http://{local}/a"), local, "/a"),
        ] {
            let response = exchange(&mut client, &format!("GET {url} HTTP/1.1\r\nhost: virtual\r\n\r\n")).await;
            assert!(response.contains(&format!("<{peer}> GET {target} ")), "{response}");
            assert_eq!(response.to_lowercase().contains(&CREDENTIALS.to_lowercase()), peer == hop, "{response}");
        }
        expect(fixture.public, "GET http://outside.invalid/", 403, "on loopback").await;
        expect(fixture.private, &format!("GET https://{local}/"), 400, "no_proxy").await;
        expect(fixture.private, "GET https://api.service.consul/", 400, "CONNECT").await;
    })
    .await;
}

#[tokio::test]
async fn a_tunnel_passes_the_next_hop_or_gets_its_refusal() {
    let hop = instance(async |mut stream| {
        let head = read_until(&mut stream, "\r\n\r\n").await;
        if head.starts_with("CONNECT outside.invalid:443 ") && head.contains(CREDENTIALS) {
            stream.write_all(b"HTTP/1.0 200 Established\r\n\r\nhello ").await.unwrap();
            echo(stream).await;
        } else {
            stream
                .write_all(b"HTTP/1.1 407 No\r\nproxy-authenticate: Basic\r\ncontent-length: 2\r\n\r\nno")
                .await
                .unwrap();
        }
    });
    run_behind(&format!("http_proxy=user:p%40ss@{hop}"), &[], Settings::default(), async |fixture| {
        let mut client = tunnel(fixture.private, "outside.invalid:443", "early\n").await;
        assert_eq!(read_until(&mut client, "\n").await, "hello early\n");
        assert_echoes(client).await;
        expect(fixture.private, "CONNECT outside.invalid:25", 407, &format!("proxy {hop} responded 407")).await;
        expect(fixture.private, "CONNECT outside.invalid:25", 407, "proxy-authenticate: Basic").await;
    })
    .await;
}

#[tokio::test]
async fn no_request_is_lost_at_a_next_hop_that_closes_after_each_response() {
    let (hop, _) = scripted(&[OK]);
    run_behind(&format!("http_proxy={hop}"), &[], Settings::default(), async |fixture| {
        let mut client = TcpStream::connect(fixture.private).await.unwrap();
        for method in ["GET", "POST", "POST", "GET"] {
            assert_eq!(exchange(&mut client, &format!("{method} http://outside.invalid/ HTTP/1.1\r\n\r\n")).await, OK);
        }
    })
    .await;
}

#[tokio::test]
async fn plain_http_in_a_tunnel_does_not_go_to_the_proxy_for_https() {
    let hop = instance(async |mut stream| {
        read_until(&mut stream, "\r\n\r\n").await;
        stream.write_all(b"HTTP/1.0 200 Established\r\n\r\nnext hop\n").await.unwrap();
        echo(stream).await;
    });
    // This spelling of loopback is no exception.
    let host = format!("127.1:{}", mirror().port());
    run_behind(&format!("https_proxy={hop}"), &[], Settings::default(), async |fixture| {
        for (start, expected) in [
            ("GET / HTTP/1.1\r\n\r\n", "HTTP/1.1 200 OK\r\n"),
            ("\x16\x03\x01", "next hop\n"),
            ("PRI * HTTP/2.0\r\n", "next hop\n"),
            ("", "next hop\n"),
        ] {
            let mut client = tunnel(fixture.private, &host, start).await;
            assert_eq!(read_until(&mut client, "\n").await, expected, "{start:?}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_challenge_of_the_proxy_for_https_reaches_its_client_but_not_node() {
    let tunnels = Arc::new(Mutex::new(0));
    let counted = Arc::clone(&tunnels);
    let hop = instance(move |mut stream| {
        let counted = Arc::clone(&counted);
        async move {
            if !read_until(&mut stream, "\r\n\r\n").await.contains(CREDENTIALS) {
                let challenge = b"HTTP/1.1 407 No\r\nproxy-authenticate: Basic\r\ncontent-length: 0\r\n\r\n";
                return stream.write_all(challenge).await.unwrap();
            }
            *counted.lock().unwrap() += 1;
            stream.write_all(b"HTTP/1.0 200 Established\r\n\r\nnext hop\n").await.unwrap();
            echo(stream).await;
        }
    });
    let host = format!("127.1:{}", mirror().port());
    run_behind(&format!("https_proxy={hop}"), &[], Settings::default(), async |fixture| {
        let connect = async |headers: &str, start: &str| {
            let mut client = TcpStream::connect(fixture.private).await.unwrap();
            client.write_all(format!("CONNECT {host} HTTP/1.1\r\n{headers}\r\n{start}").as_bytes()).await.unwrap();
            let head = read_until(&mut client, "\r\n\r\n").await;
            if head.starts_with("HTTP/1.1 200") { read_until(&mut client, "\n").await } else { head }
        };
        let plain = "GET / HTTP/1.1\r\n\r\n";
        assert_eq!(connect("", plain).await, "HTTP/1.1 200 OK\r\n");
        let refusal = connect("User-Agent: curl\r\n", "").await.to_lowercase();
        assert!(refusal.starts_with("http/1.1 407") && refusal.contains("proxy-authenticate: basic"), "{refusal}");
        let authenticated = format!("User-Agent: curl\r\n{CREDENTIALS}");
        assert_eq!(connect(&authenticated, "\x16\x03\x01").await, "next hop\n");
        assert_eq!(*tunnels.lock().unwrap(), 1, "credentials may be valid only once");
        assert_eq!(connect(&authenticated, plain).await, "HTTP/1.1 200 OK\r\n");
    })
    .await;
}
