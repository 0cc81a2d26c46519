//! Malformed DNS queries, and answers with arbitrary registered names and addresses.

use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use lictor_base::malformed::{Seeds, Verdict};
use lictor_catalog::model::ServiceAddress;
use lictor_catalog::{Command, Entry, Index, Node, Register, Service, Store};
use lictor_dns::Settings;
use lictor_dns::fixture::{Whole, query};
use lictor_dns::message::{Outcome, Transport, respond};

/// Fuzzes DNS queries over UDP and TCP. Any reply must decode, carry the query's id, and fit the transport and the size
/// that the client accepts. Sent back to the server, it must get no reply.
pub(super) fn message(bytes: &[u8]) -> Verdict {
    let store = super::catalog::small();
    let mut accepted = false;
    for transport in [Transport::Udp, Transport::Tcp] {
        let Some(reply) = asked(bytes, transport, &store) else { continue };
        accepted |= reply_is_sound(bytes, &reply, transport);
    }
    if accepted { Ok(()) } else { Err("dropped, or answered by a code alone".to_owned()) }
}

/// Checks a reply, and returns whether it contains more than a header.
fn reply_is_sound(question: &[u8], reply: &[u8], transport: Transport) -> bool {
    let decoded = Message::from_vec(reply).expect("a reply decodes");
    assert_eq!(reply[..2], question[..2], "the id comes back");
    assert!(reply.len() <= usize::from(u16::MAX), "it fits a length of two bytes");
    if transport == Transport::Udp {
        let taken = decoded.edns.as_ref().map_or(512, |edns| usize::from(edns.max_payload()).max(512));
        assert!(reply.len() <= taken, "{} bytes for a client that takes {taken}", reply.len());
    }
    let again = decoded.to_vec().expect("what decodes encodes");
    let again = Message::from_vec(&again).expect("what was encoded decodes");
    assert_eq!(again.answers, decoded.answers, "encoded and decoded again");
    assert_eq!(asked(reply, transport, &Store::default()), None, "a reply is not answered");
    !decoded.queries.is_empty()
}

fn asked(bytes: &[u8], transport: Transport, store: &Store) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let source = Whole(store.clone());
    match respond(bytes, transport, &Settings::default(), &source, &mut |_| 0, &mut out) {
        Outcome::Dropped => None,
        Outcome::Replied => Some(out),
        Outcome::Waits(..) => panic!("the source has it all"),
    }
}

pub(super) fn messages() -> Seeds {
    let mut seeds: Seeds = [
        ("service", "web.service.consul.", RecordType::A, None),
        ("service_srv", "_web._tcp.service.consul.", RecordType::SRV, Some(4096)),
        ("service_tag_dc", "a.web.service.dc1.consul.", RecordType::ANY, None),
        ("node", "n1.node.consul.", RecordType::TXT, Some(512)),
        ("node_aaaa", "n1.node.consul.", RecordType::AAAA, None),
        ("address", "0a000001.addr.consul.", RecordType::A, None),
        ("reverse", "1.0.0.10.in-addr.arpa.", RecordType::PTR, None),
        ("soa", "consul.", RecordType::SOA, None),
        ("ns", "consul.", RecordType::NS, Some(1232)),
        ("outside", "example.com.", RecordType::A, None),
        ("query", "geo-web.query.consul.", RecordType::SRV, Some(1232)),
        ("virtual", "web.virtual.consul.", RecordType::A, None),
    ]
    .into_iter()
    .map(|(label, name, kind, edns)| (label, question(name, kind, edns).expect("a sound question")))
    .collect();
    seeds.sort();
    seeds
}

fn question(name: &str, kind: RecordType, size: Option<u16>) -> Option<Vec<u8>> {
    query(name, kind, size)?.to_vec().ok()
}

/// Fuzzes DNS answers about a registration, which must always decode. The input's lines are the service, node, node
/// address, service address, tag, metadata key and metadata value.
pub(super) fn catalog(bytes: &[u8]) -> Verdict {
    let text = str::from_utf8(bytes).map_err(|error| error.to_string())?;
    let mut lines = text.split('\n').map(str::to_owned);
    let mut line = || lines.next().unwrap_or_default();
    let service = line();
    let node = line();
    let address = line();
    let service_address = line();
    let tag = line();
    let key = line();
    let value = line();
    if service.is_empty() || node.is_empty() {
        return Err("a service and a node have names".to_owned());
    }

    let node = Node {
        name: node.as_str().into(),
        address,
        tagged_addresses: [("lan".to_owned(), service_address.clone())].into(),
        meta: [(key.clone(), value.clone())].into(),
        ..Node::default()
    };
    let service = Service {
        node: node.name.clone(),
        id: service.as_str().into(),
        name: service.as_str().into(),
        port: 80,
        address: service_address.clone(),
        tags: vec![tag.clone()],
        tagged_addresses: [("lan".to_owned(), ServiceAddress { address: service_address, port: 1 })].into(),
        meta: [(key, value)].into(),
        ..Service::default()
    };

    let mut store = super::catalog::small();
    let asked_for = [
        format!("{}.service.consul.", &*service.name),
        format!("{tag}.{}.service.consul.", &*service.name),
        format!("{}.node.consul.", &*node.name),
        format!("geo-{}.query.consul.", &*service.name),
        "1.0.0.10.in-addr.arpa.".to_owned(),
        "consul.".to_owned(),
    ];
    let register = Register { node, service: Some(service), ..Register::default() };
    store.apply(Index(9), &Entry { time_ms: 1, id: 1, command: Command::Register(Box::new(register)) });

    let mut accepted = false;
    for name in &asked_for {
        for kind in [RecordType::A, RecordType::AAAA, RecordType::SRV, RecordType::TXT, RecordType::ANY, RecordType::NS]
        {
            let Some(question) = question(name, kind, Some(1232)) else { continue };
            for transport in [Transport::Udp, Transport::Tcp] {
                let reply = asked(&question, transport, &store).expect("a question is answered");
                accepted |= reply_is_sound(&question, &reply, transport);
            }
        }
    }
    if accepted { Ok(()) } else { Err("no name that DNS can ask for".to_owned()) }
}

/// Fuzzes a recursor's response to a fixed query, which has the id 7 and asks for the A record of `a.`.
pub(super) fn recursor(bytes: &[u8]) -> Verdict {
    let request = Message::from_vec(b"\0\x07\x01\0\0\x01\0\0\0\0\0\0\x01a\0\0\x01\0\x01").expect("a query");
    let relayed = lictor_dns::server::relayed(bytes, &request).ok_or("no response to the query")?;
    assert!(bytes.starts_with(&[0, 7]) && relayed.starts_with(&[0, 7]), "the id of the query");
    Ok(())
}
