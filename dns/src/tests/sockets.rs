//! The server on the loopback: both transports, both paths, and its end.

use super::fixture::{NameServer, Whole, catalog, question, reply, written};
use crate::server::{Server, TCP_MAX, bind};
use crate::source::{Source, Unavailable};
use crate::{Recursors, Settings};
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use lictor_catalog::Store;
use lictor_catalog::store::Scope;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

pub(super) const TEXT: &str = "node n1 10.0.0.1\nservice n1 web web 80\nservice n1 consul consul 8300";

/// A source that must fetch every part.
struct Remote(Store);

impl Source for Remote {
    type Held = Box<Store>;
    fn load(&self, _: &Scope) -> Result<Option<Box<Store>>, Unavailable> {
        Ok(None)
    }
    async fn fetch(&self, scope: Scope) -> Result<Box<Store>, Unavailable> {
        if scope == Scope::Service("gone".to_owned()) { Err(Unavailable) } else { Ok(Box::new(self.0.part(&scope))) }
    }
    fn now_unix(&self) -> u32 {
        1000
    }
}

pub(super) fn over_udp(server: SocketAddr, question: &[u8]) -> Vec<u8> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("binds");
    socket.set_read_timeout(Some(Duration::from_secs(10))).expect("sets");
    socket.send_to(question, server).expect("sends");
    let mut buffer = [0; 4096];
    let (length, from) = socket.recv_from(&mut buffer).expect("answers");
    assert_eq!(from, server);
    buffer[..length].to_vec()
}

pub(super) fn over_tcp(stream: &mut TcpStream, question: &[u8]) -> Vec<u8> {
    stream.write_all(&framed(question)).expect("sends");
    receive(stream)
}

pub(super) fn framed(message: &[u8]) -> Vec<u8> {
    [&(message.len() as u16).to_be_bytes(), message].concat()
}

pub(super) fn receive(stream: &mut TcpStream) -> Vec<u8> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).expect("answers");
    let mut reply = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut reply).expect("answers");
    reply
}

/// Serves this source while `client` runs, then stops the server. Returns the result of `client`.
pub(super) fn served<T>(settings: Settings, source: impl Source, client: impl FnOnce(SocketAddr) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("starts");
    let (udp, tcp) = bind((Ipv4Addr::LOCALHOST, 0).into(), 2).expect("binds");
    let address = tcp.local_addr().expect("bound");
    assert!(udp.iter().all(|socket| socket.local_addr().is_ok_and(|own| own == address)));
    let settings = Arc::new(settings);
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let stopped = async { stopped.await.unwrap_or_default() };
    let server = Server::new(move || Arc::clone(&settings), Arc::new(source));
    let admit = |stream| std::future::ready(Some(stream));
    let server = runtime.spawn(async move { server.serve((udp, tcp), admit, stopped).await });
    let given = client(address);
    stop.send(()).expect("still serving");
    runtime.block_on(server).expect("does not panic").expect("ends in order");
    assert!(UdpSocket::bind(address).is_ok(), "the port is free again");
    given
}

pub(super) fn connect(server: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect(server).expect("connects");
    stream.set_read_timeout(Some(Duration::from_secs(10))).expect("sets");
    stream
}

/// Asks the same over both transports, on one TCP connection. Returns the answers.
fn check(source: impl Source, questions: &[&str]) -> Vec<String> {
    served(Settings::default(), source, |address| {
        let mut stream = connect(address);
        let replies = questions.iter().map(|text| {
            let bytes = question(text).to_vec().expect("encodes");
            let udp = over_udp(address, &bytes);
            let tcp = over_tcp(&mut stream, &bytes);
            let udp = Message::from_vec(&udp).expect("decodes");
            let tcp = Message::from_vec(&tcp).expect("decodes");
            assert_eq!(udp, tcp, "{text}");
            written(&udp)
        });
        replies.collect()
    })
}

#[test]
fn one_tcp_client_too_many_is_hung_up_on_until_another_one_goes() {
    served(Settings::default(), Whole(catalog(TEXT)), |address| {
        let bytes = question("n1.node.consul. A").to_vec().expect("encodes");
        let mut clients: Vec<TcpStream> = (0..TCP_MAX).map(|_| connect(address)).collect();
        for client in &mut clients {
            over_tcp(client, &bytes);
        }
        let is_let_in = || {
            let mut client = connect(address);
            // Both of these may fail when the server has closed the connection.
            client.write_all(&framed(&bytes)).and_then(|()| client.read_exact(&mut [0; 2])).is_ok()
        };
        assert!(!is_let_in());
        for client in &mut clients {
            over_tcp(client, &bytes);
        }
        let mut leaving = clients.pop().expect("there are some");
        leaving.shutdown(Shutdown::Write).expect("hangs up");
        assert_eq!(leaving.read(&mut [0]).expect("is hung up on"), 0);
        // The server has closed the connection, but may not have counted that yet.
        assert!((0..1000).any(|_| is_let_in()), "the place was never given to another one");
    });
}

#[test]
fn questions_that_come_together_are_answered_in_their_order() {
    served(Settings::default(), Remote(catalog(TEXT)), |address| {
        let ids = 0..2000_u16;
        let questions = ids.clone().flat_map(|id| {
            let mut question = question("web.service.consul. SRV");
            question.metadata.id = id;
            framed(&question.to_vec().expect("encodes"))
        });
        let questions: Vec<u8> = questions.collect();
        let mut stream = connect(address);
        let mut writer = stream.try_clone().expect("cloned");
        let writing = std::thread::spawn(move || writer.write_all(&questions));
        for id in ids {
            assert_eq!(Message::from_vec(&receive(&mut stream)).expect("decodes").metadata.id, id);
        }
        writing.join().expect("ends").expect("sends");
    });
}

pub(super) const QUESTIONS: [&str; 7] = [
    "web.service.consul. SRV",
    "web.service.consul. A 1232",
    "n1.node.consul. A",
    "consul. SOA",
    "1.0.0.10.in-addr.arpa. PTR",
    "nope.service.consul. A",
    "example.com. A",
];

#[test]
fn both_transports_agree_whether_the_catalog_is_near_or_far() {
    let near = check(Whole(catalog(TEXT)), &QUESTIONS);
    let far = check(Remote(catalog(TEXT)), &QUESTIONS);
    assert_eq!(near, far);
    assert!(near[0].starts_with("NOERROR aa\nweb.service.consul. 0 SRV 1 1 80 n1.node.dc1.consul."), "{}", near[0]);
    assert_eq!(check(Remote(catalog(TEXT)), &["gone.service.consul. A"]), ["SERVFAIL aa"]);
}

#[test]
fn a_taken_port_is_named_with_what_to_do() {
    let (_udp, tcp) = bind((Ipv4Addr::LOCALHOST, 0).into(), 2).expect("binds");
    let address = tcp.local_addr().expect("bound");
    let error = bind(address, 2).expect_err("taken");
    assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
    let text = error.to_string();
    assert!(text.contains(&address.to_string()) && text.contains("ports.dns"), "{text}");
}

#[test]
fn recursors_are_asked_for_what_is_outside_the_domain() {
    let broken = NameServer::start(|_, question| Some(reply(question, ResponseCode::ServFail, Vec::new())));
    let works = NameServer::start(|_, question| {
        let query = &question.queries[0];
        let name = |text| Name::from_ascii(text).expect("a name");
        let data = match (query.name().to_ascii().as_str(), query.query_type()) {
            ("www.example.com." | "db.example.com.", RecordType::A) => RData::A(A::new(192, 0, 2, 1)),
            ("9.2.0.192.in-addr.arpa.", RecordType::PTR) => RData::PTR(PTR(name("mail.example.com."))),
            _ => return Some(reply(question, ResponseCode::NXDomain, Vec::new())),
        };
        Some(reply(question, ResponseCode::NoError, vec![(300, data)]))
    });
    let servers = vec![broken.address, works.address];
    let recursors = Recursors { servers, random: false, timeout: Duration::from_secs(5) };
    let service_ttl = [("db".to_owned(), Duration::from_secs(7))].into();
    let settings = Settings { recursors, service_ttl, ..Settings::default() };
    let text = "node n1 10.0.0.1\nservice n1 db db 5432 addr=db.example.com";
    for far in [false, true] {
        let asked = |address| {
            let ask = |text| {
                let question = question(text);
                let answer = over_udp(address, &question.to_vec().expect("encodes"));
                let answer = Message::from_vec(&answer).expect("decodes");
                assert_eq!((answer.metadata.id, &answer.queries), (question.metadata.id, &question.queries));
                assert!(answer.metadata.recursion_available || !answer.metadata.authoritative, "{text}");
                written(&answer)
            };
            [
                ("www.example.com. A", "NOERROR\nwww.example.com. 300 A 192.0.2.1"),
                ("nope.example.com. A", "NXDOMAIN"),
                ("9.2.0.192.in-addr.arpa. PTR", "NOERROR\n9.2.0.192.in-addr.arpa. 300 PTR mail.example.com."),
                ("1.0.0.10.in-addr.arpa. PTR", "NOERROR aa\n1.0.0.10.in-addr.arpa. 0 PTR n1.node.dc1.consul."),
                (
                    "db.service.consul. SRV",
                    "NOERROR aa\ndb.service.consul. 7 SRV 1 1 5432 db.example.com.\nad db.example.com. 7 A 192.0.2.1",
                ),
                ("db.service.consul. AAAA", "NOERROR aa\ndb.service.consul. 0 CNAME db.example.com."),
                ("db.service.consul. MX", "NOERROR aa\ndb.service.consul. 0 CNAME db.example.com."),
                (
                    "db.service.consul. A",
                    "NOERROR aa\ndb.service.consul. 7 CNAME db.example.com.\ndb.example.com. 7 A 192.0.2.1",
                ),
            ]
            .map(|(text, expected)| assert_eq!(ask(text), expected, "{text}"))
        };
        if far {
            served(settings.clone(), Remote(catalog(text)), asked);
        } else {
            served(settings.clone(), Whole(catalog(text)), asked);
        }
    }
    assert!(broken.stop() > 0 && works.stop() > 0);
}

#[test]
fn a_host_name_is_resolved_in_the_family_of_the_query() {
    let recursor = NameServer::start(|_, question| {
        let query = &question.queries[0];
        let answers = match (query.name().to_ascii().as_str(), query.query_type()) {
            ("both.example.", RecordType::A) => vec![(300, RData::A(A::new(192, 0, 2, 1)))],
            (_, RecordType::AAAA) => vec![(300, RData::AAAA(AAAA::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)))],
            _ => Vec::new(),
        };
        Some(reply(question, ResponseCode::NoError, answers))
    });
    let recursors = Recursors { servers: vec![recursor.address], random: false, timeout: Duration::from_secs(5) };
    let store =
        catalog("node n1 six.example\nservice n1 a six 80 addr=six.example\nservice n1 b both 80 addr=both.example");
    served(Settings { recursors, ..Settings::default() }, Whole(store), |address| {
        for (name, kind, records) in [
            ("six.service", "AAAA", "CNAME six.example.\nsix.example. 0 AAAA 2001:db8::1"),
            ("six.service", "SRV", "SRV 1 1 80 six.example.\nad six.example. 0 AAAA 2001:db8::1"),
            ("six.service", "A", "CNAME six.example."),
            ("n1.node", "AAAA", "CNAME six.example.\nsix.example. 300 AAAA 2001:db8::1"),
            ("both.service", "AAAA", "CNAME both.example.\nboth.example. 0 AAAA 2001:db8::1"),
            ("both.service", "SRV", "SRV 1 1 80 both.example.\nad both.example. 0 A 192.0.2.1"),
        ] {
            let response = over_udp(address, &question(&format!("{name}.consul. {kind}")).to_vec().unwrap());
            assert_eq!(
                written(&Message::from_vec(&response).unwrap()),
                format!("NOERROR aa\n{name}.consul. 0 {records}")
            );
        }
    });
    recursor.stop();
}

#[test]
fn no_record_of_a_host_outlives_its_own_ttl() {
    let recursor = NameServer::start(|_, question| {
        let (code, answers) = match question.queries[0].name().to_ascii().as_str() {
            "short.example." => (ResponseCode::NoError, vec![(5, RData::A(A::new(192, 0, 2, 1)))]),
            "absent.example." => (ResponseCode::NXDomain, Vec::new()),
            _ => return Some(reply(question, ResponseCode::ServFail, Vec::new())),
        };
        let mut reply = reply(question, code, answers);
        let soa = SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, 9);
        reply.authorities.push(Record::from_rdata(Name::root(), 60, RData::SOA(soa)));
        Some(reply)
    });
    let recursors = Recursors { servers: vec![recursor.address], random: false, timeout: Duration::from_secs(5) };
    let service_ttl = [("*".to_owned(), Duration::from_secs(30))].into();
    let services =
        ["short", "absent", "failing"].map(|name| format!("service n1 {name} {name} 80 addr={name}.example"));
    let store = catalog(&format!("node n1 10.0.0.1\n{}", services.join("\n")));

    served(Settings { recursors, service_ttl, ..Settings::default() }, Whole(store), |address| {
        for (name, expected) in [("short", &[30, 5][..]), ("absent", &[9]), ("failing", &[0])] {
            let response = over_udp(address, &question(&format!("{name}.service.consul. A")).to_vec().unwrap());
            let answers = Message::from_vec(&response).unwrap().answers;
            assert_eq!(Vec::from_iter(answers.iter().map(|record| record.ttl)), expected, "{name}");
        }
    });
    recursor.stop();
}

#[test]
fn a_waiting_question_delays_no_other_and_is_answered_after_a_half_close() {
    let (release, gate) = std::sync::mpsc::channel();
    let recursor = NameServer::start(move |_, question| {
        gate.recv().ok().map(|()| reply(question, ResponseCode::NXDomain, Vec::new()))
    });
    let recursors = Recursors { servers: vec![recursor.address], random: false, timeout: Duration::from_secs(60) };
    // The recursor is asked over TCP for an outside name, but over UDP for a host.
    let store = catalog(&format!("{TEXT}\nservice n1 slow slow 80 addr=slow.example"));

    served(Settings { recursors, ..Settings::default() }, Whole(store), move |address| {
        let [slow, quick] = ["slow.service.consul. A", "web.service.consul. A"].map(question);
        let mut stream = connect(address);
        stream.write_all(&[&slow, &quick].map(|question| framed(&question.to_vec().unwrap())).concat()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();

        assert_eq!(Message::from_vec(&receive(&mut stream)).unwrap().queries, quick.queries);
        release.send(()).unwrap();
        assert_eq!(Message::from_vec(&receive(&mut stream)).unwrap().queries, slow.queries);
        assert_eq!(stream.read(&mut [0]).unwrap(), 0);
    });
    recursor.stop();
}
