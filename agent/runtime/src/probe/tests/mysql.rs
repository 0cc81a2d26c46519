//! The test plays the server, one login at a time.

use super::*;
use futures_util::FutureExt as _;
use tokio::net::TcpStream;

const DENIED: &[u8] = b"\xff\x15\x04#28000Access denied";
const OFFLINE: &[u8] = b"\xff\x00\x19#HY000offline mode";
/// For runs whose login gets no response.
const SHORT: Duration = Duration::from_millis(200);

struct Fixture {
    prober: Prober,
    listener: TcpListener,
}

impl Fixture {
    async fn new() -> Self {
        Self { prober: Prober::new(None, None), listener: TcpListener::bind("127.0.0.1:0").await.unwrap() }
    }

    fn probe(&self, user: &str, timeout: Duration) -> Probe {
        Probe::Tcp {
            address: format!("mysql://{user}@{}", self.listener.local_addr().unwrap()),
            tls: None,
            timeout,
            expect: None,
            login: None,
        }
    }

    async fn run(&self, user: &str, timeout: Duration) -> Outcome {
        run_with(&self.prober, self.probe(user, timeout)).await
    }

    /// Greets a client, and returns its user.
    async fn accept(&self) -> (TcpStream, String) {
        let (mut stream, _) = timeout(LIMIT, self.listener.accept()).await.unwrap().unwrap();
        send(&mut stream, b"\x0a9.6.0\0").await;

        let mut login = vec![0; stream.read_u32_le().await.unwrap() as usize & 0xffff];
        stream.read_exact(&mut login).await.unwrap();
        let user = login[32..].split(|byte| *byte == 0).next().unwrap();
        (stream, String::from_utf8_lossy(user).into_owned())
    }

    /// Responds to the next login with these packets, and returns its user.
    async fn respond(&self, packets: &[&[u8]]) -> String {
        let (mut stream, user) = self.accept().await;
        for packet in packets {
            send(&mut stream, packet).await;
        }
        stream.read_to_end(&mut Vec::new()).await.unwrap();
        user
    }
}

async fn send(stream: &mut TcpStream, body: &[u8]) {
    stream.write_all(&[&(body.len() as u32).to_le_bytes(), body].concat()).await.unwrap();
}

#[tokio::test]
async fn a_named_user_is_tried_until_its_first_denial() {
    let fixture = Fixture::new().await;
    let session: &[&[u8]] = &[b"\0", b"\0"];

    for (packets, expected_user, expected_outcome) in [
        (session, "app", "Connected"),
        (&[OFFLINE], "app", "Failed"),
        (&[DENIED], "app", "Denied"),
        (&[DENIED], "lictor", "Denied"),
        (session, "lictor", "Connected"),
        (&[OFFLINE], "lictor", "Failed"),
    ] {
        let (outcome, user) = tokio::join!(fixture.run("app", LIMIT), fixture.respond(packets));
        assert_eq!(user, expected_user);
        assert!(format!("{outcome:?}").starts_with(expected_outcome), "{outcome:?}");
    }
}

#[tokio::test]
async fn a_delayed_login_stays_the_only_one_and_its_end_is_noticed() {
    let fixture = Fixture::new().await;
    let (denied, _) = tokio::join!(fixture.run("lictor", LIMIT), fixture.respond(&[DENIED]));

    let delayed = async {
        let (stream, _) = fixture.accept().await;
        for _ in 0..3 {
            assert_eq!(fixture.run("lictor", SHORT).await, denied);
        }
        assert!(fixture.listener.accept().now_or_never().is_none());
        drop(stream);
    };
    let (outcome, ()) = tokio::join!(fixture.run("lictor", LIMIT), delayed);
    assert!(matches!(outcome, Outcome::Failed(_)), "{outcome:?}");
}

#[tokio::test]
async fn a_delay_fails_once_the_user_was_accepted() {
    let fixture = Fixture::new().await;
    tokio::join!(fixture.run("lictor", LIMIT), fixture.respond(&[b"\0", b"\0"]));

    let delayed = async {
        let _open = fixture.accept().await;
        fixture.run("lictor", SHORT).await
    };
    let (_, outcome) = tokio::join!(fixture.run("lictor", LIMIT), delayed);
    assert!(matches!(&outcome, Outcome::Failed(cause) if cause.contains("timed out")), "{outcome:?}");
}

#[tokio::test]
async fn a_monitor_does_not_try_the_user_of_the_url() {
    let fixture = Fixture::new().await;
    let config = MonitorConfig::new(&[&fixture.listener.local_addr().unwrap().to_string()], String::new().into());

    let run = fixture.prober.monitor(fixture.probe("app", LIMIT), Arc::new(config));
    assert_eq!(tokio::join!(run, fixture.respond(&[DENIED])).1, "lictor");
}
