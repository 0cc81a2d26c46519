//! Which instances are given, how often first, and for how long an answer may be cached.

use super::fixture::{Whole, ask, catalog, question, written};
use crate::message::{Client, Outcome, Transport, respond};
use crate::{Ages, Near, Settings, Unhealthy};
use hickory_proto::op::Message;
use lictor_catalog::model::Locality;
use lictor_catalog::{Index, SplitMix64, Store};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// How often each address comes first in 10,000 answers, in percent.
fn firsts(store: &Store, settings: &Settings, text: &str) -> HashMap<String, u32> {
    let source = Whole(store.clone());
    let mut rng = SplitMix64::new(7);
    let question = question(text).to_vec().expect("encodes");
    let mut counts: HashMap<String, u32> = HashMap::new();
    for _ in 0..10_000 {
        let mut out = Vec::new();
        let outcome = respond(&question, Transport::Udp, settings, &source, &mut |below| rng.below(below), &mut out);
        assert!(matches!(outcome, Outcome::Replied), "{outcome:?}");
        let reply = Message::from_vec(&out).expect("decodes");
        *counts.entry(reply.answers[0].data.to_string()).or_default() += 1;
    }
    counts.into_iter().map(|(address, count)| (address, (count + 50) / 100)).collect()
}

#[track_caller]
fn check(counts: &HashMap<String, u32>, address: &str, percent: u32) {
    let count = counts.get(address).copied().unwrap_or_default();
    assert!(count.abs_diff(percent) <= 2, "{address}: {count} % instead of {percent}: {counts:?}");
}

#[test]
fn instances_come_first_as_often_as_their_weights_say() {
    let store = catalog(
        "node n1 10.0.0.1
         node n2 10.0.0.2
         node n3 10.0.0.3
         node n4 10.0.0.4
         service n1 web web 80 weights=90/1
         service n2 web web 80 weights=10/1
         service n1 db db 80
         service n2 db db 80
         service n3 db db 80
         service n4 db db 80
         service n1 mixed mixed 80 weights=1/9 check=warning
         service n2 mixed mixed 80 weights=1/9 check=passing
         query heavy web",
    );
    for name in ["web.service.consul. A", "heavy.query.consul. A"] {
        let counts = firsts(&store, &Settings::default(), name);
        check(&counts, "10.0.0.1", 90);
        check(&counts, "10.0.0.2", 10);
    }
    let counts = firsts(&store, &Settings::default(), "db.service.consul. A");
    (1..5).for_each(|node| check(&counts, &format!("10.0.0.{node}"), 25));
    check(&firsts(&store, &Settings::default(), "mixed.service.consul. A"), "10.0.0.1", 90);
}

#[test]
fn the_own_zone_comes_first_as_long_as_it_can_bear_its_clients() {
    let own = Locality { region: "r".to_owned(), zone: "a".to_owned() };
    let settings = Settings { near: Near::Zone(own), ..Settings::default() };
    for (zones, percent) in [("ab", 100), ("aabb", 50), ("abbb", 25), ("aabbb", 20), ("aaabbbb", 33), ("bb", 50)] {
        let instances = (1..).zip(zones.chars());
        let lines = instances.map(|(n, zone)| format!("node n{n} 10.0.0.{n}\nservice n{n} web web 80 zone={zone}\n"));
        let counts = firsts(&catalog(&lines.collect::<String>()), &settings, "web.service.consul. A");
        check(&counts, "10.0.0.1", percent);
    }
}

const CRITICAL: &str = "
    node n1 10.0.0.1
    service n1 web web 80 check=critical
    service n1 db db 80
";

#[test]
fn the_operator_says_what_is_answered_without_healthy_instances() {
    let store = catalog(CRITICAL);
    let answer = |unhealthy, text| {
        let settings = Settings { unhealthy: [("w*".to_owned(), unhealthy)].into(), ..Settings::default() };
        let (_, reply) = ask(&store, &settings, &question(text), Transport::Udp);
        let told = reply.edns.as_ref().map(|edns| format!("{:?}", edns.options().as_ref())).unwrap_or_default();
        (
            written(&reply).lines().next().unwrap_or_default().to_owned(),
            reply.answers.len(),
            told.contains("Unknown(15)"),
        )
    };
    let text = "web.service.consul. A 1232";
    assert_eq!(answer(Unhealthy::Absent, text), ("NXDOMAIN aa".to_owned(), 0, false));
    assert_eq!(answer(Unhealthy::Empty, text), ("NOERROR aa".to_owned(), 0, false));
    assert_eq!(answer(Unhealthy::All, text), ("NOERROR aa".to_owned(), 1, true));
    assert_eq!(answer(Unhealthy::All, "wob.service.consul. A"), ("NXDOMAIN aa".to_owned(), 0, false));
    assert_eq!(answer(Unhealthy::All, "x.web.service.consul. A"), ("NXDOMAIN aa".to_owned(), 0, false));
}

#[test]
fn answers_are_cached_for_no_longer_than_nothing_has_changed() {
    let ages = Ages::default();
    let age = |index, now| ages.of("web", Index(index), now);
    assert_eq!([age(5, 100), age(5, 107), age(6, 130), age(6, 131), age(6, 190)], [0, 7, 0, 1, 60]);
    let settings = Settings {
        service_ttl: [("*".to_owned(), Duration::from_secs(30))].into(),
        adaptive_ttl: true,
        ages: Arc::new(ages),
        ..Settings::default()
    };
    let (_, reply) = ask(&catalog(CRITICAL), &settings, &question("db.service.consul. A"), Transport::Udp);
    assert_eq!(reply.answers[0].ttl, 0, "it is new");
}

#[test]
fn a_limited_client_is_sent_to_tcp_unless_a_cookie_proves_its_address() {
    use hickory_proto::rr::rdata::opt::{EdnsCode, EdnsOption};
    let text: String = (1..=50).map(|n| format!("node n{n} 10.0.0.{n}\nservice n{n} web web 80\n")).collect();
    let source = Whole(catalog(&text));
    let settings = Settings::default();
    let ask = |question: &Message, answer_max| {
        let client = Client { transport: Transport::Udp, address: None, answer_max };
        let mut out = Vec::new();
        let bytes = question.to_vec().expect("encodes");
        respond(&bytes, client, &settings, &source, &mut |_| 0, &mut out);
        (out.len(), Message::from_vec(&out).expect("decodes"))
    };
    let mut question = question("web.service.consul. A 1232");
    let cookie = |bytes: Vec<u8>| EdnsOption::Unknown(10, bytes);
    question.edns.as_mut().expect("speaks it").options_mut().insert(cookie(vec![7; 8]));
    let length = question.to_vec().expect("encodes").len();
    let (size, reply) = ask(&question, Some(10 * length));
    assert!(size <= 10 * length && !reply.answers.is_empty() && reply.answers.len() < 50);
    let (_, reply) = ask(&question, Some(length));
    assert!(reply.metadata.truncation && reply.answers.is_empty());
    let given = reply.edns.expect("echoed").option(EdnsCode::Cookie).cloned().expect("a cookie");
    let options = question.edns.as_mut().expect("speaks it").options_mut();
    options.remove(EdnsCode::Cookie);
    options.insert(given);
    assert_eq!(ask(&question, Some(length)).1.answers.len(), 50);
}
