//! The labels before a service's name, and the targets of SRV records.

use super::fixture::{ask, catalog, question};
use crate::message::Transport;
use crate::{Settings, Target};
use lictor_catalog::{Command, Entry, Index, Node, Register, Service, Store, query};

const CATALOG: &str = "
    node n1 10.0.0.1
    node n2 10.0.0.2
    node n3 10.0.0.3 tagged=lan_ipv6:2001:db8::3
    service n1 db db 1 tags=a,b port=main:1 port=admin:11
    service n2 db db 2 tags=a,v1,2
    service n3 db db 3 tags=v1.2 check=critical
    service n1 odd odd 4 tags=_admin._tcp
    service n2 odd odd 5
    service n1 job job 0
    service n3 dual dual 6
    service n1 mirror mirror 443
    service n2 mirror mirror 443 port=https:443
    service n1 far far 7 addr=n2.node.consul";

/// The code, and the data of the answers.
fn answers(store: &Store, query: &str) -> String {
    let (_, reply) = ask(store, &Settings::default(), &question(query), Transport::Tcp);
    let data = reply.answers.iter().map(|record| record.data.to_string().replacen("1 1 ", "", 1));
    Vec::from_iter([format!("{:?}", reply.metadata.response_code)].into_iter().chain(data)).join(", ")
}

#[test]
fn labels_select_a_port_and_tags_unless_they_are_one_tag() {
    let store = catalog(CATALOG);
    for (query, expected) in [
        (
            "_admin._tcp.db.service.consul. SRV",
            "NoError, 11 0a000001.db.service.consul., 2 0a000002.db.service.consul.",
        ),
        ("_ADMIN._udp.b.db.service.dc1.consul. SRV", "NoError, 11 0a000001.db.service.dc1.consul."),
        ("_admin._tcp.db.service.consul. A", "NoError, 10.0.0.1, 10.0.0.2"),
        ("_admin._tcp.odd.service.consul. SRV", "NoError, 4 n1.node.dc1.consul."),
        ("_admin._tcp.none.service.consul. SRV", "NXDomain"),
        ("_admin._tcp.job.service.consul. SRV", "NXDomain"),
        ("_http._tcp.mirror.service.consul. SRV", "NXDomain"),
        ("_HTTPS._tcp.mirror.service.consul. SRV", "NoError, 443 0a000002.mirror.service.consul."),
        ("2.2.db.service.consul. A", "NXDomain"),
        ("_tcp.db.service.consul. A", "NoError"),
        ("_tcp.b.db.service.consul. A", "NoError"),
        ("_tcp.c.db.service.consul. A", "NXDomain"),
        ("b.a.db.service.consul. A", "NoError, 10.0.0.1"),
        ("a.v1.db.service.consul. A", "NoError, 10.0.0.2"),
        ("b.v1.db.service.consul. A", "NXDomain"),
        // Its instance fails, which must not send its clients to one with the tags `v1` and `2`.
        ("v1.2.db.service.consul. A", "NXDomain"),
        ("0a000009.db.service.consul. A", "NXDomain"),
        ("20010db8000000000000000000000003.db.service.consul. A", "NoError, 10.0.0.3"),
    ] {
        assert_eq!(answers(&store, query), expected, "{query}");
    }
}

#[test]
fn every_target_below_a_service_resolves() {
    let store = catalog(CATALOG);
    for (service, address) in [("db", "10.0.0.2"), ("dual", "10.0.0.3"), ("far", "10.0.0.2")] {
        let srv = answers(&store, &format!("_mongodb._tcp.{service}.service.consul. SRV"));
        let target = srv.rsplit(' ').next().unwrap();
        assert!(target.ends_with(&format!(".{service}.service.consul.")), "{srv}");
        assert!(answers(&store, &format!("{target} A")).ends_with(address), "{target}");
    }
}

#[test]
fn a_shortened_srv_answer_has_the_tc_flag() {
    let store = catalog(CATALOG);
    let settings = Settings { udp_answer_limit: 1, ..Settings::default() };
    for (prefix, is_set) in [("_mongodb._tcp", true), ("_mongodb._tcp.b", false), ("a", true)] {
        let (_, reply) = ask(&store, &settings, &question(&format!("{prefix}.db.service.consul. SRV")), Transport::Udp);
        assert_eq!((reply.answers.len(), reply.metadata.truncation), (1, is_set), "{prefix}");
    }
}

#[test]
fn grpc_targets_select_as_dns_does() {
    let store = catalog(CATALOG);
    let settings = Settings::default();
    let target = Target::parse("_admin._tcp.a.b.db.service.consul", &settings).unwrap();
    let selected = target.select(query::instances(&store, "db"), &settings);
    assert_eq!(Vec::from_iter(selected.iter().map(|(_, port)| *port)), [11]);
}

#[test]
fn a_node_whose_name_clients_refuse_is_named_by_its_address() {
    let long = "x".repeat(70);
    let too_long = ["x".repeat(60).as_str(); 4].join(".");
    for name in ["my node", "nöde", "-a", "a..b", "a.", "_tcp", &long, &too_long] {
        let node = Node { name: name.into(), address: "10.0.0.1".to_owned(), ..Node::default() };
        let service = Some(Service { name: "web".into(), port: 80, ..Service::default() });
        let command = Command::Register(Box::new(Register { node, service, ..Register::default() }));
        let mut store = Store::default();
        store.apply(Index(1), &Entry { time_ms: 0, id: 0, command });
        assert_eq!(answers(&store, "web.service.consul. SRV"), "NoError, 80 0a000001.addr.dc1.consul.", "{name}");
        assert_eq!(answers(&store, "1.0.0.10.in-addr.arpa. PTR"), "NoError, 0a000001.addr.dc1.consul.", "{name}");
    }
}
