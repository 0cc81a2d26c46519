//! Addresses that are names in the domain, answered from partial stores.

use super::fixture::{ask, catalog, question, written};
use crate::message::{Needs, Outcome, Transport, resolve, respond};
use crate::{Settings, Source, Unavailable};
use hickory_proto::op::Message;
use lictor_catalog::{Scope, Store};

const CATALOG: &str = "
    node n1 10.0.0.1
    node n2 n1.node.consul
    service n1 postgres postgres 5432
    service n1 db db 1 addr=postgres.service.consul
    service n1 store store 2 addr=db.service.consul
    service n2 web web 80
    service n2 consul consul 8300
    service n1 ping ping 3 addr=pong.service.consul
    service n1 pong pong 4 addr=ping.service.consul
    service n1 lost lost 5 addr=missing.service.consul
    service n1 mixed-1 mixed 6 addr=db.service.consul
    service n1 mixed-2 mixed 7 addr=10.0.0.7
    query geo db
    service n1 nearest nearest 8 addr=geo.query.consul";

/// Serves one partial store for each scope, as a client agent does.
struct Partial {
    store: Store,
    cached: bool,
    unavailable: Option<Scope>,
}

impl Source for Partial {
    type Held = Box<Store>;

    fn load(&self, scope: &Scope) -> Result<Option<Box<Store>>, Unavailable> {
        Ok(self.cached.then(|| Box::new(self.store.part(scope))))
    }

    async fn fetch(&self, scope: Scope) -> Result<Box<Store>, Unavailable> {
        if scope == Scope::Service("silent".to_owned()) {
            return std::future::pending().await;
        }
        if self.unavailable.as_ref() == Some(&scope) { Err(Unavailable) } else { Ok(Box::new(self.store.part(&scope))) }
    }

    fn now_unix(&self) -> u32 {
        1000
    }
}

async fn response(source: &Partial, query: &str) -> String {
    let settings = Settings::default();
    let mut out = Vec::new();
    let query = question(query).to_vec().unwrap();
    let outcome = respond(&query, Transport::Tcp, &settings, source, &mut |_| 0, &mut out);
    if let Outcome::Waits(mut question, Needs::Part(scope)) = outcome {
        assert!(!source.cached, "cached rows need no task");
        resolve(&mut question, scope, &settings, source, async {}, &mut |_| 0, &mut out).await.unwrap();
    }
    written(&Message::from_vec(&out).unwrap())
}

#[tokio::test]
async fn partial_stores_give_the_answers_of_the_whole_catalog() {
    let store = catalog(CATALOG);
    let services = ["db", "store", "web", "ping", "lost", "nearest"];
    let queries = services.iter().flat_map(|name| ["A", "SRV"].map(|kind| format!("{name}.service.consul. {kind}")));
    let others = ["mixed.service.consul. A", "n2.node.consul. A", "geo.query.consul. A", "consul. NS", "consul. SOA"];
    for query in queries.chain(others.map(str::to_owned)) {
        let expected = written(&ask(&store, &Settings::default(), &question(&query), Transport::Tcp).1);
        for cached in [true, false] {
            let source = Partial { store: store.clone(), cached, unavailable: None };
            assert_eq!(response(&source, &query).await, expected, "{query}, cached: {cached}");
        }
    }
}

#[tokio::test]
async fn an_unavailable_target_fails_an_address_query_and_is_no_srv_target() {
    let unavailable = Some(Scope::Service("postgres".to_owned()));
    let source = Partial { store: catalog(CATALOG), cached: false, unavailable };
    assert_eq!(response(&source, "store.service.consul. A").await, "SERVFAIL aa");
    assert_eq!(response(&source, "db.service.consul. SRV").await, "SERVFAIL aa");
    let source = Partial { unavailable: Some(Scope::Service("db".to_owned())), ..source };
    let mixed = response(&source, "mixed.service.consul. SRV").await;
    let by_port = response(&source, "_a._tcp.mixed.service.consul. SRV").await;
    assert!(by_port.contains("SRV 1 1 7 ") && !by_port.contains("SRV 1 1 6 "), "{by_port}");
    assert!(mixed.contains("SRV 1 1 7 0a000007.addr") && !mixed.contains("db.service"), "{mixed}");
}

#[tokio::test]
async fn an_srv_answer_does_not_wait_for_a_target_beyond_the_timeout() {
    let store = catalog("node n1 10.0.0.1\n service n1 db db 1 addr=silent.service.consul");
    let source = Partial { store, cached: false, unavailable: None };
    assert_eq!(
        response(&source, "db.service.consul. SRV").await,
        "NOERROR aa\ndb.service.consul. 0 SRV 1 1 1 silent.service.consul."
    );
}
