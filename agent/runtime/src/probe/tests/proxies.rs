use super::*;

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";

async fn run_through(proxy: &str, url: &str) -> Outcome {
    with_rustls();
    let mut prober = Prober::new(None, None);
    Arc::get_mut(&mut prober.0).unwrap().proxies = Arc::new(Proxies::new(proxy, proxy, ""));
    prober.0.run(http(url.to_owned()), None, oneshot::channel().1).await
}

#[tokio::test]
async fn a_proxy_gets_the_whole_url_or_a_request_for_a_tunnel() {
    let (address, requests) = server(vec![OK.to_owned(), "HTTP/1.1 403 Forbidden\r\n\r\n".to_owned()]).await;
    let proxy = format!("http://me:p%40ss@{address}");
    assert!(matches!(run_through(&proxy, "http://web.test:81/up?a").await, Outcome::Answered { code: 200, .. }));
    assert_eq!(run_through(&proxy, "https://web.test/up").await.contact(), Some(Contact::Silent));
    let starts = ["get http://web.test:81/up?a http/1.1", "connect web.test:443 http/1.1"];
    for (request, start) in requests.await.unwrap().iter().zip(starts) {
        assert!(request.starts_with(start) && request.contains("proxy-authorization: basic bwu6cebzcw=="), "{request}");
    }
    // The server has ended. That says nothing about the instance.
    assert_eq!(run_through(&proxy, "http://web.test/").await.contact(), Some(Contact::Silent));
}

#[tokio::test]
async fn a_socks_proxy_looks_the_host_up() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy = format!("socks5://{}", listener.local_addr().unwrap());
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let connect = (&b"\x05\x01\x00\x03\x08web.test\x00\x50"[..], &b"\x05\x00\x00\x01\0\0\0\0\0\0"[..]);
        for (request, response) in [(&b"\x05\x01\x00"[..], &b"\x05\x00"[..]), connect, (b"GET /up ", OK.as_bytes())] {
            let mut received = vec![0; request.len()];
            stream.read_exact(&mut received).await.unwrap();
            assert_eq!(received, request);
            stream.write_all(response).await.unwrap();
        }
        stream
    };
    let (outcome, _stream) = tokio::join!(run_through(&proxy, "http://web.test/up"), serve);
    assert!(matches!(outcome, Outcome::Answered { code: 200, .. }), "{outcome:?}");
}
