//! Requests that a gateway has forwarded for its visitors.

use super::*;

#[tokio::test]
async fn a_visitor_reaches_this_machine_only_at_registered_ports() {
    let [first, second, other] = [mirror(), mirror(), mirror()];
    for is_allowed in [false, true] {
        run(&[first, second], Settings { allows_forwarded: is_allowed, ..Settings::default() }, async |fixture| {
            for (host, port, is_registered) in [
                ("api.service.consul", 80, true),
                ("api.service.consul", second.port(), true),
                ("api.service.consul", other.port(), false),
                ("127.0.0.1", other.port(), false),
                ("localhost", other.port(), false),
                ("0.0.0.0", other.port(), false),
            ] {
                let status = if is_registered || is_allowed { "HTTP/1.1 200" } else { "HTTP/1.1 403" };
                let get = format!("GET http://{host}:{port}/ HTTP/1.1\r\n");
                // The program's own request leaves a connection, which the visitor's must not use.
                let mut client = TcpStream::connect(fixture.private).await.unwrap();
                assert!(exchange(&mut client, &format!("{get}\r\n")).await.starts_with("HTTP/1.1 200"));
                for header in ["X-Forwarded-For: 192.0.2.1", "Forwarded: for=192.0.2.1"] {
                    let response = exchange(&mut client, &format!("{get}{header}\r\n\r\n")).await;
                    assert!(response.starts_with(status), "{get}{response}");
                }
                let connect = format!("CONNECT {host}:{port} HTTP/1.1\r\nForwarded: for=a\r\n\r\n");
                client.write_all(connect.as_bytes()).await.unwrap();
                assert!(read_until(&mut client, "\r\n").await.starts_with(status), "{connect}");
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_visitor_does_not_choose_the_destination() {
    let backend = mirror();
    for is_allowed in [false, true] {
        run(&[backend], Settings { allows_forwarded: is_allowed, ..Settings::default() }, async |fixture| {
            for (target, header, is_chosen) in [
                ("http://api.service.consul/", "X-Forwarded-Host: shop.example", false),
                ("http://api.service.consul/", "X-Forwarded-Host: api.service.consul:8443", false),
                ("http://api.service.consul/", "X-Forwarded-Host: API.service.consul:80", true),
                ("http://api.service.consul/", "X-Forwarded-Host: shop.example, api.service.consul", true),
                ("http://api.service.consul/", "Forwarded: for=a;Host=\"api.service.consul\"", true),
                ("/", "Host: api.service.consul\r\nX-Forwarded-Host: api.service.consul", true),
            ] {
                let mut client = TcpStream::connect(fixture.private).await.unwrap();
                let response = exchange(&mut client, &format!("GET {target} HTTP/1.1\r\n{header}\r\n\r\n")).await;
                let status = if is_chosen && !is_allowed { "HTTP/1.1 403" } else { "HTTP/1.1 200" };
                assert!(response.starts_with(status), "{header}: {response}");
            }
        })
        .await;
    }
}

#[tokio::test]
async fn a_visitor_reaches_no_local_address_through_the_next_hop() {
    run_behind(&format!("http_proxy={}", mirror()), &[], Settings::default(), async |fixture| {
        let mut client = TcpStream::connect(fixture.private).await.unwrap();
        for (host, text) in [("127.0.0.2", "-allow-forwarded"), ("127.2", "-allow-forwarded"), ("192.0.2.1", "200 OK")]
        {
            let response =
                exchange(&mut client, &format!("GET http://{host}/ HTTP/1.1\r\nForwarded: for=a\r\n\r\n")).await;
            assert!(response.contains(text), "{host}: {response}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_request_that_keeps_returning_gets_508() {
    let gateway = mirror();
    run(&[gateway], Settings::default(), async |fixture| {
        for host in ["api.service.consul", &gateway.to_string()] {
            let mut client = TcpStream::connect(fixture.private).await.unwrap();
            let mut request = format!("GET http://{host}/ HTTP/1.1\r\n\r\n");
            for _ in 0..10 {
                let response = exchange(&mut client, &request).await;
                let (_, seen) = response.split_once("> GET ").expect(&response);
                request = format!("GET http://{host}{seen}");
            }
            let response = exchange(&mut client, &request).await;
            assert!(response.starts_with("HTTP/1.1 508") && response.contains("passHostHeader"), "{response}");
        }
    })
    .await;
}

#[tokio::test]
async fn a_refused_visitor_starts_no_watch_and_cannot_tell_a_closed_port() {
    let closed = loopback().1.port();
    run(&[mirror()], Settings::default(), async |fixture| {
        let mut client = TcpStream::connect(fixture.private).await.unwrap();
        for host in ["localhost", "api.service.consul"] {
            let request = format!("GET http://{host}:{closed}/ HTTP/1.1\r\nForwarded: for=a\r\n\r\n");
            let response = exchange(&mut client, &request).await;
            assert!(response.starts_with("HTTP/1.1 403"), "{response}");
        }
        assert_eq!(*fixture.catalog.lookups.borrow(), ["api"]);
    })
    .await;
}
