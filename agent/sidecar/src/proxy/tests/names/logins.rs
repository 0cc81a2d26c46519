//! Authentication that is bound to a connection.

use super::*;

/// Any credentials log a connection in. Responds with `admin` or `guest`.
fn server() -> SocketAddr {
    instance(async |mut stream| {
        let mut user = "guest";
        loop {
            let head = read_until(&mut stream, "\r\n\r\n").await;
            if head.to_lowercase().contains("authorization") {
                user = "admin";
            }
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n{user}");
            if head.is_empty() || stream.write_all(response.as_bytes()).await.is_err() {
                return;
            }
        }
    })
}

async fn user(client: &mut TcpStream, method: &str, host: &str, headers: &str) -> String {
    let response = exchange(client, &format!("{method} http://{host}/ HTTP/1.1\r\n{headers}\r\n")).await;
    response.lines().last().unwrap().to_owned()
}

#[tokio::test]
async fn a_login_stays_with_its_client() {
    let other = server();
    run(&[server(), server()], Settings::default(), async |fixture| {
        for (host, scheme) in [
            (&*other.to_string(), "Unknown"),
            (&format!("api.service.consul:{}", other.port()), "Unknown"),
            ("api.service.consul", "NTLM"),
            ("api.service.consul", "negotiate"),
        ] {
            let mut admin = TcpStream::connect(fixture.private).await.unwrap();
            user(&mut admin, "GET", host, &format!("authorization: {scheme} a\r\n")).await;
            for _ in 0..20 {
                let mut guest = TcpStream::connect(fixture.private).await.unwrap();
                assert_eq!(user(&mut guest, "GET", host, "").await, "guest", "{host}");
                assert_eq!(user(&mut admin, "GET", host, "").await, "admin", "{host}");
            }
        }
    })
    .await;
}

#[tokio::test]
async fn a_post_uses_an_old_connection_only_for_its_login() {
    let host = &server().to_string();
    run(&[], Settings::default(), async |fixture| {
        for (scheme, expected) in [("NTLM", "admin"), ("Basic", "guest")] {
            let mut client = TcpStream::connect(fixture.private).await.unwrap();
            user(&mut client, "GET", host, &format!("authorization: {scheme} a\r\n")).await;
            tokio::time::sleep(Duration::from_millis(600)).await;
            assert_eq!(user(&mut client, "POST", host, "").await, expected);
        }
    })
    .await;
}
