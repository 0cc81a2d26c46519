//! The parser of targets. `proxy/tests/names.rs` has the traffic.

use super::port::{Port, RegisteredPorts};
use super::target::{Name, Target, TargetParser, protocol, to_origin_form};
use crate::balancer::Address;
use crate::settings::Protocol;
use http::{Request, Version, request};
use lictor_base::rng::Rng;
use std::collections::BTreeSet;

fn head(request: request::Builder) -> request::Parts {
    request.body(()).unwrap().into_parts().0
}

/// The results for an absolute target, CONNECT, `:authority` and `Host`.
fn in_each_form(domain: &str, is_mesh: bool, authority: &str) -> [Result<Target, u16>; 4] {
    let parser = TargetParser::new(&["first".to_owned(), domain.to_owned()], vec![1, 4140], is_mesh).unwrap();
    let url = format!("http://{authority}/a");
    let requests = [
        Request::get(&url).header("host", "other.service.consul"),
        Request::connect(authority),
        Request::get(&url).version(Version::HTTP_2),
        Request::get("/a").header("host", authority),
    ];
    requests.map(|request| parser.parse(&head(request)).map_err(|rejection| rejection.status.as_u16()))
}

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.below(values.len() as u64) as usize]
}

fn label(rng: &mut Rng) -> String {
    let length = pick(rng, &[1, 2, 9, 40]);
    (0..length).map(|_| char::from(pick(rng, b"abz09-"))).collect()
}

#[test]
fn any_spelling_of_a_name_is_that_name_and_only_in_its_domain() {
    for seed in 0..2000 {
        let rng = &mut Rng::new(seed);
        let random = label(rng);
        let service = pick(rng, &[&*random, &random, "a_b", "service", "consul", "node", "port"]).to_owned();
        let tag = Some(Vec::from_iter((0..rng.below(3)).map(|_| label(rng))).join(".")).filter(|tag| !tag.is_empty());
        let datacenter = pick(rng, &[true, false]).then(|| label(rng));
        let domain = pick(rng, &["consul", "corp.internal"]);
        let labels = [tag.as_deref(), Some(&service), Some("service"), datacenter.as_deref(), Some(domain)];
        let host = Vec::from_iter(labels.into_iter().flatten()).join(".") + pick(rng, &["", "."]);
        let spelled: String = host.chars().map(|letter| pick(rng, &[letter, letter.to_ascii_uppercase()])).collect();
        let (suffix, port) = pick(rng, &[("", 80), (":80", 80), (":443", 443), (":4140", 4140), (":8500", 8500)]);
        let authority = spelled + suffix;
        let is_mesh = pick(rng, &[true, false]);

        let name = Name { service, tag, datacenter, port: None };
        let expected = Ok(Target::Service(name, (port != 4140 && !is_mesh).then_some(port)));
        for result in in_each_form(domain, is_mesh, &authority) {
            assert_eq!(result, expected, "{authority}");
        }
        let other = Ok(Target::Host(Address { host, port }));
        assert_eq!(in_each_form("sul", is_mesh, &authority), [other.clone(), other, Err(421), Err(421)]);
    }
}

#[test]
fn other_names_are_other_hosts_and_invalid_ports_are_errors() {
    for host in [
        "api",
        "service.consul",
        "a.node.consul",
        "a.query.consul",
        "a.service.consul.example",
        "a.service.consul@b",
        "[::1]",
    ] {
        assert!(matches!(in_each_form("consul", false, host)[0], Ok(Target::Host(_))), "{host}");
    }
    for authority in ["a.service.consul:0", "a.service.consul:65536", "a:http", ":80"] {
        assert_eq!(in_each_form("consul", false, authority), [400; 4].map(Err), "{authority}");
    }
}

#[test]
fn in_the_mesh_every_name_of_a_service_leads_to_its_proxy() {
    for host in ["a.service.http.port.consul", "a.connect.consul:1234", "a.virtual.consul"] {
        assert_eq!(in_each_form("consul", true, host)[0], Ok(Target::Service(Name::of_upstream("a"), None)));
        assert_eq!(matches!(in_each_form("consul", false, host)[0], Ok(Target::Host(_))), !host.contains(".port."));
    }
}

#[test]
fn an_absolute_target_becomes_its_path() {
    for (url, path) in [("http://u:p@a:1", "/"), ("http://a:1?b", "/?b"), ("http://a:1//b/../%2f?", "//b/../%2f?")] {
        let mut head = head(Request::get(url));
        to_origin_form(&mut head);
        assert_eq!(head.uri.to_string(), path);
        assert_eq!(head.headers["host"], "a:1");
    }
}

#[test]
fn a_tunnel_carries_http_only_after_a_request_line() {
    for line in ["GET /a?b HTTP/1.1\r", "PROPFIND /ä HTTP/1.0\n", "PRI * HTTP/2.0\r"].map(str::as_bytes) {
        assert!((0..line.len()).all(|length| protocol(&line[..length]).is_none()));
        assert_eq!(protocol(line), Some(Protocol::Http));
    }
    let long = "A".repeat(70_000);
    for start in ["\x16", "*1", "SSH-", "AMQP\0", "GET key\r", "OPTIONS * RTSP/1.0\r", "CONNECT a:1 HTTP/1.1\r", &long]
    {
        assert_eq!(protocol(start.as_bytes()), Some(Protocol::Tcp), "{start}");
    }
}

/// The ports at which instances with these registered ports are called.
fn called(registered: &[u16], requested: u16, is_loopback: bool, is_http2: bool) -> Vec<u16> {
    let all = RegisteredPorts { main: registered.iter().copied().collect(), named: BTreeSet::new() };
    match Port::select(requested, &all.main, is_loopback, is_http2) {
        Some(selection) => registered.iter().filter_map(|own| selection.of_instance(*own, &[].into(), &all)).collect(),
        None => registered.to_vec(),
    }
}

#[test]
fn a_standard_port_replaces_only_a_standard_or_missing_one() {
    let registered = [0, 80, 443, 8080];
    for (requested, is_http2, expected) in [
        (80, false, [80, 80, 80, 8080]),
        (80, true, [80, 80, 80, 8080]),
        (443, false, [443, 443, 443, 8080]),
        (443, true, [443, 80, 443, 8080]),
    ] {
        assert_eq!(called(&registered, requested, true, is_http2), expected);
        assert_eq!(registered.map(|alone| called(&[alone], requested, true, is_http2)[0]), expected);
        assert_eq!(called(&registered, requested, false, is_http2), registered);
    }
}

#[test]
fn another_port_leads_to_the_instances_that_have_registered_it_if_any() {
    let registered = [0, 8081, 8082];
    assert_eq!(called(&registered, 8081, true, false), [8081]);
    assert_eq!(called(&registered, 8081, false, false), [8081]);
    assert_eq!(called(&registered, 9000, true, false), [9000; 3]);
    assert!(called(&registered, 9000, false, false).is_empty());
}

#[test]
fn a_port_may_be_the_main_one_of_an_instance_and_a_named_one_of_another() {
    let all = RegisteredPorts { main: [8081, 8082].into(), named: [8081].into() };
    let selection = Port::select(8081, &all.main, true, false).unwrap();
    assert_eq!(selection.of_instance(8082, &[("admin".to_owned(), 8081)].into(), &all), Some(8081));
    assert_eq!(selection.of_instance(8082, &[].into(), &all), None);
    assert_eq!(selection.to_string(), "8081", "the released label of its metrics");
}
