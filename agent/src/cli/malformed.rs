//! Malformed arguments, and malformed answers of an agent: see [`crate::malformed`].

pub(crate) use super::apply::malformed as apply_document;
pub(crate) use super::kv::import::data as import;
use super::verb::{Environment, Output};
use super::{VERBS, argv, dispatch, explain, parse, root, spelled_out};
use lictor_base::malformed::Verdict;
use lictor_base::sync::lock;
use lictor_config::flags;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Mutex, OnceLock};

/// Parses arbitrary bytes as a command line with one argument per line.
pub(crate) fn arguments(bytes: &[u8]) -> Verdict {
    let text = str::from_utf8(bytes).map_err(|error| error.to_string())?;
    let words = spelled_out(text.split('\n').map(str::to_owned).collect());
    let root = root(|name| words.iter().any(|word| word == name));
    let argv = argv::normalise(&root, words);
    match parse(&root, &argv) {
        Ok(matches) => match matches.subcommand() {
            Some(("agent", matches)) => flags::read(matches).map(drop).map_err(|error| error.to_string()),
            _ => Ok(()),
        },
        Err(error) => {
            let Output { stderr, code, .. } = explain(&root, &argv, &error);
            if code == 0 { Ok(()) } else { Err(stderr.lines().next().unwrap_or_default().to_owned()) }
        }
    }
}

/// Command lines that print an agent's response: at least one for each shape of response.
const LINES: &[&str] = &[
    "catalog datacenters",
    "catalog nodes -detailed",
    "catalog nodes -service=web",
    "catalog services -tags",
    "catalog services -node=n1",
    "info",
    "kv export k",
    "kv get -detailed k",
    "kv get -recurse k",
    "kv get -keys k",
    "kv put k v",
    "members",
    "members -detailed",
    "operator raft list-peers",
];

/// Runs each command against an agent that responds 200 with this body. Accepts the body if any command does.
pub(crate) fn answer(bytes: &[u8]) -> Verdict {
    static AGENT: OnceLock<Agent> = OnceLock::new();
    let agent = AGENT.get_or_init(Agent::start);
    let _one_at_a_time = lock(&agent.turn);
    *lock(agent.body) = bytes.to_vec();

    let environment = Environment { env: |_| None, bold: false, consul: false, saw_filtered: Default::default() };
    let root = root(|name| LINES.iter().any(|line| line.split(' ').any(|word| word == name)));

    let mut verdict = Err(String::new());
    for line in LINES {
        let address = format!("-http-addr={}", agent.address);
        let (verb, rest) = line.split_at(line.find(" -").or_else(|| line.find(" k")).unwrap_or(line.len()));
        let words = verb.split(' ').chain([address.as_str()]).chain(rest.split_whitespace()).map(str::to_owned);
        let matches = parse(&root, &argv::normalise(&root, words)).expect("a sound line");
        match dispatch(VERBS, &matches, &environment) {
            Ok(output) => {
                assert!(output.code <= 2, "{line}: code {}", output.code);
                verdict = Ok(());
            }
            Err(failure) => verdict = verdict.map_err(|_other| failure.to_string()),
        }
    }
    verdict
}

/// A server that answers every request with the same body.
struct Agent {
    address: SocketAddr,
    turn: Mutex<()>,
    body: &'static Mutex<Vec<u8>>,
}

impl Agent {
    fn start() -> Self {
        static BODY: Mutex<Vec<u8>> = Mutex::new(Vec::new());
        let listener = TcpListener::bind("127.0.0.1:0").expect("loopback has a free port");
        let address = listener.local_addr().expect("it is bound");
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _ = reply(stream, &lock(&BODY));
            }
        });
        Self { address, turn: Mutex::new(()), body: &BODY }
    }
}

fn reply(mut stream: TcpStream, body: &[u8]) -> std::io::Result<()> {
    let mut head = Vec::new();
    let mut chunk = [0; 4096];
    while !head.windows(4).any(|bytes| bytes == b"\r\n\r\n") {
        match stream.read(&mut chunk)? {
            0 => return Ok(()),
            length => head.extend_from_slice(&chunk[..length]),
        }
    }
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len())?;
    stream.write_all(body)
}
