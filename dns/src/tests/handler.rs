//! The request handler, on our connections and under hickory's server.

use super::fixture::{NameServer, Whole, ask, catalog, question, reply};
use super::sockets::{QUESTIONS, TEXT, connect, framed, over_tcp, over_udp, receive, served};
use crate::message::{self, Outcome, Transport};
use crate::server::{Server, bind};
use crate::{Recursors, Settings};
use hickory_proto::op::{Message, OpCode, ResponseCode};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

fn encoded(text: &str) -> Vec<u8> {
    question(text).to_vec().expect("encodes")
}

fn decoded(response: &[u8]) -> Message {
    Message::from_vec(response).expect("decodes")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn hickorys_server_gives_the_same_responses() {
    let (mut udp, tcp) = bind((Ipv4Addr::LOCALHOST, 0).into(), 1).unwrap();
    let udp = udp.remove(0);
    let address = tcp.local_addr().unwrap();
    udp.set_nonblocking(true).and_then(|()| tcp.set_nonblocking(true)).unwrap();
    let store = catalog(TEXT);
    let handler = Server::new(Arc::<Settings>::default, Arc::new(Whole(store.clone()))).handler();
    let mut server = trust_dns_server::Server::new(handler);
    server.register_socket(udp.try_into().unwrap());
    server.register_listener(tcp.try_into().unwrap(), Duration::from_secs(10), 32);

    let [mut notify, mut empty, mut future] = ["consul. SOA 1232"; 3].map(question);
    notify.metadata.op_code = OpCode::Notify;
    empty.queries.clear();
    future.edns.as_mut().unwrap().set_version(1);
    let mut stream = connect(address);
    for query in QUESTIONS.map(question).into_iter().chain([notify, empty, future]) {
        let expected = |transport| ask(&store, &Settings::default(), &query, transport).1;
        let bytes = query.to_vec().unwrap();
        assert_eq!(decoded(&over_tcp(&mut stream, &bytes)), expected(Transport::Tcp));
        assert_eq!(decoded(&over_udp(address, &bytes)), expected(Transport::Udp));
    }
    server.shutdown_gracefully().await.unwrap();
}

#[test]
fn damaged_queries_get_the_same_bytes_as_without_the_handler() {
    let source = Whole(catalog(TEXT));
    served(Settings::default(), Whole(catalog(TEXT)), |address| {
        let mut stream = connect(address);
        let mut expected = Vec::new();
        stream.set_nodelay(true).unwrap();
        for valid in QUESTIONS.map(encoded) {
            let prefixes = (0..=valid.len()).map(|len| valid[..len].to_vec());
            let bit_flips = (0..valid.len() * 8).map(|bit| {
                let mut query = valid.clone();
                query[bit / 8] ^= 1 << (bit % 8);
                query
            });
            for query in bit_flips.chain(prefixes) {
                stream.write_all(&framed(&query)).unwrap();
                match message::respond(&query, Transport::Tcp, &Settings::default(), &source, &mut |_| 0, &mut expected)
                {
                    // A response to it would fail the next comparison.
                    Outcome::Dropped => {}
                    _ => assert_eq!(receive(&mut stream), expected, "{query:02x?}"),
                }
            }
        }
    });
}

#[test]
fn a_thousand_instances_fit_into_one_response() {
    let rows = (0..1000).map(|n| format!("node n{n} 10.0.{}.{}\nservice n{n} web web 80", n / 250, n % 250));
    served(Settings::default(), Whole(catalog(&rows.collect::<Vec<_>>().join("\n"))), |address| {
        let response = decoded(&over_tcp(&mut connect(address), &encoded("web.service.consul. SRV")));
        assert_eq!((response.answers.len(), response.additionals.len()), (1000, 1000));
        assert!(!response.metadata.truncation);
    });
}

#[test]
fn a_response_does_not_wait_for_a_later_query() {
    let (release, gate) = std::sync::mpsc::channel();
    let recursor = NameServer::start(move |_, query| Some(reply(query, gate.recv().ok()?, Vec::new())));
    let recursors = Recursors { servers: vec![recursor.address], random: false, timeout: Duration::from_secs(60) };
    let store = catalog("node n1 10.0.0.1\nservice n1 db db 5432 addr=db.example.com");
    served(Settings { recursors, ..Settings::default() }, Whole(store), |address| {
        let queries = ["n1.node.consul. A", "db.service.consul. A"];
        let mut stream = connect(address);
        stream.write_all(&queries.map(|text| framed(&encoded(text))).concat()).unwrap();
        assert_eq!(decoded(&receive(&mut stream)).queries, question(queries[0]).queries);
        release.send(ResponseCode::NXDomain).unwrap();
        assert_eq!(decoded(&receive(&mut stream)).queries, question(queries[1]).queries);
    });
    assert_eq!(recursor.stop(), 1);
}
