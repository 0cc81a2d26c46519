//! A catalog written down as text, and replies written out as text.

use crate::Settings;
pub(crate) use crate::fixture::Whole;
use crate::message::{Outcome, Transport, respond};
use hickory_proto::op::{Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::{RData, Record};
use lictor_catalog::model::{Connect, Extension, Locality, ServicePort, ServiceQuery, Template, Ttl, Weights};
use lictor_catalog::{
    Check, Command, Entry, Index, Node, Outcome as Applied, PreparedCommand, PreparedQuery, Register, Service, Status,
    Store,
};
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::thread::JoinHandle;
use std::time::Duration;
use uuid::Uuid;

/// Lines: `level FEATURE_LEVEL`, `node NAME ADDRESS [meta=KEY:VALUE]… [tagged=NETWORK:ADDRESS]…`, `check NODE STATUS`, and
/// `service NODE ID NAME PORT [addr=…] [tags=a,b] [check=STATUS] [weights=PASSING/WARNING]
/// [zone=ZONE] [port=NAME:PORT]… [connect=native]`, and
/// `query NAME SERVICE [tags=a,!b] [near=NODE] [ttl=SECONDS] [template=REGEXP]`.
pub(crate) fn catalog(text: &str) -> Store {
    let mut store = Store::default();
    for (at, line) in text.lines().map(str::trim).filter(|line| !line.is_empty()).enumerate() {
        let words: Vec<&str> = line.split_whitespace().collect();
        let index = Index(at as u64 + 1);
        let command = match &words[..] {
            ["query", name, service, ..] => {
                Command::Prepared(PreparedCommand::Create(Box::new(query(index, name, service, &words))))
            }
            ["level", level] => Command::FeatureLevel(level.parse().expect("a level")),
            words => Command::Register(Box::new(register(words))),
        };
        let applied = store.apply(index, &Entry { time_ms: 0, id: 0, command });
        assert!(matches!(applied.outcome, Applied::Done | Applied::Made(_)), "{line}: {:?}", applied.outcome);
    }
    store
}

fn options(words: &[&str], name: &str) -> Vec<String> {
    let start = format!("{name}=");
    words.iter().filter_map(|word| word.strip_prefix(&start)).map(str::to_owned).collect()
}

fn tags(words: &[&str]) -> Vec<String> {
    let tags = options(words, "tags").into_iter().next().unwrap_or_default();
    tags.split(',').filter(|tag| !tag.is_empty()).map(str::to_owned).collect()
}

/// Its id is the index of its line.
fn query(index: Index, name: &str, service: &str, words: &[&str]) -> PreparedQuery {
    let option = |name: &str| options(words, name).into_iter().next();
    let ttl = option("ttl").map(|text| Ttl { span: Duration::from_secs(text.parse().expect("seconds")), text });
    let template = option("template")
        .map(|regexp| Template { prefix_match: true, regexp, remove_empty_tags: true })
        .unwrap_or_default();
    let near = option("near").unwrap_or_default();
    PreparedQuery {
        id: Uuid::from_u128(index.0.into()),
        name: name.to_owned(),
        template,
        service: ServiceQuery { service: service.to_owned(), tags: tags(words), near, ..ServiceQuery::default() },
        dns_ttl: ttl.unwrap_or_default(),
        ..PreparedQuery::default()
    }
}

fn register(words: &[&str]) -> Register {
    let options = |name: &str| options(words, name);
    let option = |name: &str| options(name).into_iter().next().unwrap_or_default();
    let status = |word: &str| Status::parse(word).expect("a status");
    let pair = |text: &str, by: char| text.split_once(by).map(|(a, b)| (a.to_owned(), b.to_owned())).expect("a pair");
    let known = |name: &str| Node { name: name.into(), ..Node::default() };
    match words {
        ["node", name, address, ..] => {
            let meta = options("meta").iter().map(|text| pair(text, ':')).collect();
            let tagged_addresses = options("tagged").iter().map(|text| pair(text, ':')).collect();
            let node = Node { address: (*address).into(), meta, tagged_addresses, ..known(name) };
            Register { node, ..Register::default() }
        }
        ["check", node, word] => {
            let check = Check { node: (*node).into(), id: "node".into(), status: status(word), ..Check::default() };
            Register { node: known(node), skip_node_update: true, checks: vec![check], ..Register::default() }
        }
        ["service", node, id, name, port, ..] => {
            let weights = Some(option("weights")).filter(|text| !text.is_empty()).map(|text| {
                let (passing, warning) = pair(&text, '/');
                Weights { passing: passing.parse().expect("a weight"), warning: warning.parse().expect("a weight") }
            });
            let weights = weights.unwrap_or_default();
            let zone = Some(option("zone")).filter(|zone| !zone.is_empty());
            let locality = zone.map(|zone| Locality { region: "r".to_owned(), zone });
            let ports = options("port").into_iter().map(|text| {
                let (name, number) = pair(&text, ':');
                ServicePort { name, port: number.parse().expect("a port"), default: number == *port }
            });
            let service = Service {
                node: (*node).into(),
                id: (*id).into(),
                name: (*name).into(),
                port: port.parse().expect("a port"),
                address: option("addr"),
                tags: tags(words),
                weights,
                connect: Connect { native: option("connect") == "native" },
                extension: Extension { locality, ports: ports.collect() },
                ..Service::default()
            };
            let checks = options("check").into_iter().map(|word| Check {
                node: (*node).into(),
                id: format!("service:{id}").into(),
                service_id: (*id).into(),
                service_name: (*name).into(),
                status: status(&word),
                ..Check::default()
            });
            let checks = checks.collect();
            Register { node: known(node), skip_node_update: true, service: Some(service), checks }
        }
        _ => panic!("no such line: {words:?}"),
    }
}

/// `NAME TYPE [size]`: with a size, the client speaks EDNS.
pub(crate) fn question(text: &str) -> Message {
    let words: Vec<&str> = text.split_whitespace().collect();
    let size = words.get(2).map(|size| size.parse().expect("a size"));
    crate::fixture::query(words[0], words[1].parse().expect("a type"), size).expect("a name")
}

/// The bytes of the reply, and the decoded reply. The RNG always returns 0.
pub(crate) fn ask(store: &Store, settings: &Settings, question: &Message, transport: Transport) -> (Vec<u8>, Message) {
    let bytes = question.to_vec().expect("encodes");
    let mut out = Vec::new();
    let outcome = respond(&bytes, transport, settings, &Whole(store.clone()), &mut |_| 0, &mut out);
    assert!(matches!(outcome, Outcome::Replied), "{outcome:?}");
    let reply = Message::from_vec(&out).expect("decodes");
    assert_eq!(reply.metadata.id, question.metadata.id);
    assert_eq!(reply.metadata.message_type, MessageType::Response);
    assert!(reply.metadata.recursion_desired && !reply.metadata.recursion_available);
    (out, reply)
}

/// The reply as text: its code and flags, then its records by section.
pub(crate) fn written(reply: &Message) -> String {
    let code = match reply.metadata.response_code {
        ResponseCode::NoError => "NOERROR",
        ResponseCode::NXDomain => "NXDOMAIN",
        ResponseCode::ServFail => "SERVFAIL",
        ResponseCode::Refused => "REFUSED",
        ResponseCode::NotImp => "NOTIMP",
        ResponseCode::FormErr => "FORMERR",
        _ => "OTHER",
    };
    let mut lines = vec![code.to_owned()];
    if reply.metadata.authoritative {
        lines[0].push_str(" aa");
    }
    if reply.metadata.truncation {
        lines[0].push_str(" tc");
    }
    let sections = [("", &reply.answers), ("ns ", &reply.authorities), ("ad ", &reply.additionals)];
    for (section, records) in sections {
        lines.extend(records.iter().map(|record| format!("{section}{}", line(record))));
    }
    lines.join("\n")
}

fn line(record: &Record) -> String {
    format!("{} {} {} {}", record.name, record.ttl, record.record_type(), record.data)
}

/// A name server on the loopback, over UDP.
pub(crate) struct NameServer {
    pub(crate) address: SocketAddr,
    thread: JoinHandle<usize>,
}

impl NameServer {
    /// `reply` gets each question and how many came before; `None` is silence.
    pub(crate) fn start(reply: impl Fn(usize, &Message) -> Option<Message> + Send + 'static) -> Self {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("binds");
        let address = socket.local_addr().expect("bound");
        let thread = std::thread::spawn(move || {
            for asked in 0.. {
                let mut buffer = [0; 512];
                let (length, from) = socket.recv_from(&mut buffer).expect("a datagram");
                if length == 0 {
                    return asked;
                }
                let question = Message::from_vec(&buffer[..length]).expect("decodes");
                if let Some(reply) = reply(asked, &question) {
                    socket.send_to(&reply.to_vec().expect("encodes"), from).expect("sent");
                }
            }
            0
        });
        Self { address, thread }
    }

    /// Ends it, and returns how many questions came.
    pub(crate) fn stop(self) -> usize {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("binds");
        socket.send_to(&[], self.address).expect("sent");
        self.thread.join().expect("ends in order")
    }
}

/// A reply of a name server.
pub(crate) fn reply(question: &Message, code: ResponseCode, answers: Vec<(u32, RData)>) -> Message {
    let mut reply = Message::new(question.metadata.id, MessageType::Response, OpCode::Query);
    reply.metadata.response_code = code;
    reply.queries.clone_from(&question.queries);
    let name = question.queries[0].name();
    reply.answers = answers.into_iter().map(|(ttl, data)| Record::from_rdata(name.clone(), ttl, data)).collect();
    reply
}
