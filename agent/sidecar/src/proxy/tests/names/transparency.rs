//! The same seeded exchanges with another host, directly and through the proxy, look the same at both ends.

use super::*;
use lictor_base::rng::Rng;
use tokio::io::{AsyncBufReadExt as _, BufReader};

const SEEDS: u64 = 100;
const EXCHANGES_PER_CONNECTION: usize = 6;

/// By name in lower case. The values of one name keep their order.
type Fields = Vec<(String, String)>;

/// What a lenient peer reads, whatever the spelling and the sizes of the chunks.
#[derive(Debug, PartialEq)]
struct Message {
    line: String,
    headers: Fields,
    body: String,
    trailers: Fields,
}

struct Script {
    method: &'static str,
    /// From the path on.
    request: String,
    response: String,
    response_has_body: bool,
}

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.below(values.len() as u64) as usize]
}

fn lines(rng: &mut Rng, choices: &[&str]) -> String {
    (0..rng.below(5)).map(|_| format!("{}\r\n", pick(rng, choices))).collect()
}

/// The headers that frame a body, and that body.
fn body(rng: &mut Rng, announces_trailers: bool) -> (String, String) {
    // Data may look like a last chunk.
    let chunks = Vec::from_iter(
        (0..rng.below(4)).map(|_| pick(rng, &["abc", "0\r\n\r\n"]).repeat(pick(rng, &[1, 1, 500, 40_000]))),
    );
    if pick(rng, &[true, false]) {
        return (format!("Content-Length: {}\r\n", chunks.concat().len()), chunks.concat());
    }
    let announcement = if announces_trailers { "Trailer: Digest, Server-Timing\r\n" } else { "" };
    let data: String = chunks.iter().map(|chunk| format!("{:x}\r\n{chunk}\r\n", chunk.len())).collect();
    let trailers = lines(rng, &["Digest: a=1", "Server-Timing: db", "Server-Timing: total"]);
    (format!("Transfer-Encoding: chunked\r\n{announcement}"), format!("{data}0\r\n{trailers}\r\n"))
}

fn script(rng: &mut Rng) -> Script {
    let method = pick(rng, &["GET", "GET", "HEAD", "POST", "PUT", "DELETE", "OPTIONS", "PROPFIND"]);
    let path = pick(rng, &["/", "/?", "//a/../b", "/%2f%zz;x?a=b&c=%20", "/a?b[]={c}|d", "/http://e/"]);
    let headers = lines(
        rng,
        &[
            "Cookie: a=1",
            "cookie: b=2",
            "Accept-Encoding: gzip",
            "X_Empty:",
            "TE: trailers",
            "Via: 1.1 a",
            "X-Name: Zoë",
        ],
    );
    let (framing, data) = if method.starts_with('P') { body(rng, true) } else { Default::default() };
    // The login keeps the connection in use, however slow this machine is.
    let request = format!("{path} HTTP/1.1\r\nHost: virtual\r\nAuthorization: NTLM a\r\n{headers}{framing}\r\n{data}");

    let status = pick(
        rng,
        &["200 OK", "200 Fine", "204 No Content", "302 Found", "304 Same", "401 Who", "503 Later", "799 Odd"],
    );
    let headers = lines(
        rng,
        &[
            "Set-Cookie: a=1",
            "Set-Cookie: b=2",
            "Folded: a\r\n b\r\n\tc",
            "Spaced : d",
            "Tight:e",
            "Bare: f\nFeed: g",
            "X-Name: Zoë",
        ],
    );
    let announces_trailers = pick(rng, &[true, false]);
    let has_content = !status.starts_with("204") && !status.starts_with("304");
    let (framing, data) = match (has_content, method) {
        (false, _) => Default::default(),
        (true, "HEAD") => ("Content-Length: 12\r\n".to_owned(), String::new()),
        (true, _) => body(rng, announces_trailers),
    };
    let response = format!("HTTP/1.1 {status}\r\n{headers}{framing}\r\n{data}");
    Script { method, request, response, response_has_body: method != "HEAD" }
}

struct Peer(BufReader<TcpStream>);

impl Peer {
    async fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.0.read_line(&mut line).await.unwrap(), 0, "the connection has ended");
        line.trim_end().to_owned()
    }

    async fn data(&mut self, length: usize) -> String {
        let mut data = vec![0; length];
        self.0.read_exact(&mut data).await.unwrap();
        String::from_utf8(data).unwrap()
    }

    async fn fields(&mut self) -> Fields {
        let mut fields = Fields::new();
        loop {
            let line = self.line().await;
            if line.is_empty() {
                fields.sort_by(|left, right| left.0.cmp(&right.0));
                return fields;
            }
            match line.split_once(':') {
                Some((name, value)) => fields.push((name.trim().to_lowercase(), value.trim().to_owned())),
                None => fields.last_mut().unwrap().1 += &format!(" {}", line.trim()),
            }
        }
    }

    async fn message(&mut self, has_body: bool) -> Message {
        let mut message = Message {
            line: self.line().await,
            headers: self.fields().await,
            body: String::new(),
            trailers: Fields::new(),
        };
        // The proxy adds the first, and merges repetitions of the second.
        message.headers.retain(|(name, _)| name != "lictor-hops");
        message.headers.dedup_by(|left, right| left == right && left.0 == "te");
        let header = |wanted| message.headers.iter().find(|(name, _)| name == wanted).map(|(_, value)| value);
        if has_body && let Some(length) = header("content-length") {
            message.body = self.data(length.parse().unwrap()).await;
        } else if header("transfer-encoding").is_some() {
            while let length @ 1.. = usize::from_str_radix(&self.line().await, 16).unwrap() {
                message.body += &self.data(length).await;
                assert_eq!(self.line().await, "");
            }
            message.trailers = self.fields().await;
        }
        message
    }
}

/// The requests that the host reads on its one connection, and the responses that the client reads.
async fn observe(scripts: &[Script], proxy: Option<SocketAddr>) -> Vec<Message> {
    let (listener, host) = loopback();
    let server = async {
        let mut peer = Peer(BufReader::new(listener.accept().await.unwrap().0));
        let mut requests = Vec::new();
        for script in scripts {
            requests.push(peer.message(true).await);
            peer.0.write_all(script.response.as_bytes()).await.unwrap();
        }
        assert_eq!(peer.0.read(&mut [0]).await.unwrap(), 0, "it closes with the client's connection");
        requests
    };
    let client = async {
        let mut peer = Peer(BufReader::new(TcpStream::connect(proxy.unwrap_or(host)).await.unwrap()));
        let origin = if proxy.is_some() { format!("http://{host}") } else { String::new() };
        let mut responses = Vec::new();
        for Script { method, request, response_has_body, .. } in scripts {
            peer.0.write_all(format!("{method} {origin}{request}").as_bytes()).await.unwrap();
            responses.push(peer.message(*response_has_body).await);
        }
        responses
    };
    let (requests, responses) = tokio::join!(server, client);
    requests.into_iter().chain(responses).collect()
}

async fn compare(proxy: SocketAddr) {
    for seed in 0..SEEDS {
        let mut rng = Rng::new(seed);
        let scripts = [(); EXCHANGES_PER_CONNECTION].map(|()| script(&mut rng));
        let proxied = tokio::time::timeout(Duration::from_secs(30), observe(&scripts, Some(proxy))).await;
        let proxied = proxied.unwrap_or_else(|_| panic!("seed {seed} hangs"));
        for (proxied, direct) in proxied.iter().zip(observe(&scripts, None).await) {
            assert_eq!(*proxied, direct, "seed {seed}");
        }
    }
}

#[tokio::test]
async fn both_ends_see_what_they_would_without_the_proxy() {
    run(&[], Settings::default(), async |fixture| compare(fixture.private).await).await;
}

#[tokio::test]
async fn pipelined_responses_of_a_service_keep_their_own_trailers() {
    const FIRST: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n0\r\nsum: 1\r\n\r\n";
    const PLAIN: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n";
    const LAST: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n0\r\nsum: 2\r\n\r\n";
    let (api, _) = scripted(&[FIRST, PLAIN, LAST]);
    run(&[api], Settings::default(), async |fixture| {
        let mut client = tunnel(fixture.private, "api.service.consul:80", &GET.repeat(3)).await;
        assert_eq!(read_until(&mut client, "sum: 2\r\n\r\n").await, [FIRST, PLAIN, LAST].concat());
    })
    .await;
}
