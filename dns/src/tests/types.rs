//! Every form of name with every type: an answer has only records of the type that was asked for, and CNAMEs.

use super::fixture::{ask, catalog, question, written};
use crate::Settings;
use crate::message::Transport;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use lictor_catalog::Store;
use std::time::Duration;

const TEXT: &str = "
    level 15
    node four 10.0.0.1 meta=rack:1
    node six 2001:db8::1
    node named four.node.consul
    service four consul consul 8300
    service four web web 80 tags=v1,eu port=http:80 connect=native
    service six web web 80 tags=v1,eu port=http:80 connect=native
    service four alias alias 80 addr=web.service.consul
    service four chain chain 80 addr=alias.service.consul
    service four mesh mesh 80 addr=web.virtual.consul
    service four external external 80 addr=db.example.com
    query geo web
    query aliased alias
";
const NAMES: &str = "web.service v1.web.service v1.eu.web.service _web._tcp.service _web._v1.service _http._tcp.web.service \
    0a000001.web.service web.service.http.port web.service.dc1 web.service.dc1.dc alias.service chain.service mesh.service \
    external.service four.node six.node named.node web.connect web.virtual geo.query _geo._tcp.query aliased.query \
    0a000009.addr 20010db8000000000000000000000001.addr";
const TYPES: &str = "A AAAA SRV TXT PTR MX NS SOA HTTPS SVCB CAA NAPTR DS DNSKEY";

fn query(store: &Store, name: &str, query_type: &str) -> Message {
    ask(store, &Settings::default(), &question(&format!("{name} {query_type}")), Transport::Tcp).1
}

#[test]
fn an_answer_has_only_the_queried_type() {
    let store = catalog(TEXT);
    let names = NAMES.split_whitespace().map(|name| format!("{name}.consul."));
    for name in names.chain(["1.0.0.10.in-addr.arpa.".to_owned()]) {
        assert!(!query(&store, &name, "ANY").answers.is_empty(), "{name} has no records");
        for query_type in TYPES.split(' ') {
            let response = query(&store, &name, query_type);
            let allowed = [query_type.parse().unwrap(), RecordType::CNAME];
            let has_other_type = response.answers.iter().any(|record| !allowed.contains(&record.record_type()));
            let exists = response.metadata.response_code == ResponseCode::NoError;
            assert!(exists && !has_other_type, "{name} {query_type}: {}", written(&response));
        }
    }
}

#[test]
fn a_cname_leads_to_the_addresses_of_the_queried_family() {
    let store = catalog(TEXT);
    for (query_type, address) in [("A", "10.0.0.1"), ("AAAA", "2001:db8::1")] {
        let answers = query(&store, "chain.service.consul.", query_type).answers;
        let data = Vec::from_iter(answers.iter().map(|record| record.data.to_string()));
        assert_eq!(data, ["alias.service.consul.", "web.service.consul.", address]);
    }
}

#[test]
fn a_virtual_name_has_no_ipv6_address() {
    let store = catalog(TEXT);
    assert_eq!(query(&store, "web.virtual.consul.", "A").answers.len(), 1);
    let response = query(&store, "web.virtual.consul.", "AAAA");
    assert!(response.answers.is_empty() && response.additionals.is_empty());
    assert_eq!(response.authorities[0].record_type(), RecordType::SOA);
}

#[test]
fn a_name_with_an_ip_address_or_for_srv_is_no_alias() {
    let store = catalog(
        "node n1 10.0.0.1
        node tagged db.example.com tagged=lan_ipv4:10.0.0.2
        service n1 a mixed 80 addr=db.example.com
        service n1 b mixed 80
        service n1 c mixed 80 addr=db2.example.com
        service n1 d hosts 80 addr=db.example.com
        service tagged e tagged 80
        query mixed mixed
        query hosts hosts",
    );
    let names = "mixed.service mixed.query tagged.node tagged.service _hosts._tcp.service _db._tcp.hosts.service _hosts._tcp.query";

    for name in names.split(' ') {
        for query_type in TYPES.split(' ').chain(["CNAME", "ANY"]) {
            let response = query(&store, &format!("{name}.consul."), query_type);
            let is_alias = response.answers.iter().any(|record| record.record_type() == RecordType::CNAME);
            assert!(response.metadata.response_code == ResponseCode::NoError && !is_alias, "{name} {query_type}");
        }
    }
}

#[test]
fn the_target_of_a_cname_keeps_a_shorter_ttl() {
    let store = catalog(TEXT);
    let service_ttl = [("*", 30), ("web", 5)].map(|(name, seconds)| (name.to_owned(), Duration::from_secs(seconds)));
    let settings = Settings { service_ttl: service_ttl.into(), ..Settings::default() };

    // Without an address, the last CNAME is a negative answer.
    for (query_type, expected) in [("A", &[30, 30, 5][..]), ("MX", &[30, 0])] {
        let question = question(&format!("chain.service.consul. {query_type}"));
        let answers = ask(&store, &settings, &question, Transport::Tcp).1.answers;
        assert_eq!(Vec::from_iter(answers.iter().map(|record| record.ttl)), expected);
    }
}
