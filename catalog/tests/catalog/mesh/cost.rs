//! What is refused before the log, and what an earlier release has left in it. [`Mesh::put`] applies without admission.

use super::*;
use lictor_catalog::mesh::{Intention, IntentionChange};
use lictor_catalog::query::SummaryQuery;
use lictor_catalog::{Check, store::Damaged};

impl Mesh {
    fn with(entries: impl IntoIterator<Item = Value>) -> Self {
        let mut mesh = Self::new();
        [http()].into_iter().chain(entries).for_each(|entry| mesh.put(&entry).expect("valid"));
        mesh
    }

    fn admits(&self, command: MeshCommand) -> bool {
        self.0.check_cost(&Command::Mesh(command)).is_ok()
    }

    fn is_too_large(&self, query: MeshQuery) -> bool {
        matches!(Query::Mesh(query).run(&self.0, &AllowAll).1, Rows::Mesh(MeshRows::TooLarge))
    }
}

fn put(entry: &Value) -> MeshCommand {
    MeshCommand::Put { entry: Arc::new(ConfigEntry::decode(entry).expect("an entry")), cas: None }
}

fn delete(kind: Kind, name: &str) -> MeshCommand {
    MeshCommand::Delete { kind, name: name.to_owned(), cas: None }
}

fn names(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("n{number}"))
}

fn failover(name: &str, service: &str, datacenters: impl Iterator<Item = String>) -> Value {
    let failover = json!({"*": {"Service": service, "Datacenters": Vec::from_iter(datacenters)}});
    json!({"Kind": "service-resolver", "Name": name, "Failover": failover})
}

fn redirect(name: &str, to: &str) -> Value {
    json!({"Kind": "service-resolver", "Name": name, "Redirect": {"Service": to}})
}

fn intentions(name: &str, meta_pairs: usize) -> Value {
    let sources = Value::from_iter(names(10_000).map(|name| json!({"Name": name, "Action": "allow"})));
    let meta = Value::from_iter(names(meta_pairs).map(|key| (key, "m".repeat(512))));
    json!({"Kind": "service-intentions", "Name": name, "Sources": sources, "Meta": meta})
}

#[test]
fn a_chain_that_repeats_too_much_is_refused_but_still_applied_from_the_log() {
    let long = "x".repeat(100_000);
    let subsets = Value::from_iter(names(1000).map(|name| (name, json!({}))));
    let balancer = json!({"Policy": "maglev", "HashPolicies": [{"Field": "header", "FieldValue": long}]});
    let routes = Value::from_iter(names(1000).map(|name| json!({"Destination": {"ServiceSubset": name}})));
    for (earlier, entry) in [
        (json!({"Kind": "service-defaults", "Name": "b", "ExternalSNI": long}), failover("a", "b", names(1000))),
        (
            json!({"Kind": "service-resolver", "Name": "b", "DefaultSubset": "v", "Subsets": {"v": {"Filter": long}}}),
            failover("a", "b", names(1000)),
        ),
        (
            json!({"Kind": "service-resolver", "Name": "a", "Subsets": subsets, "LoadBalancer": balancer}),
            json!({"Kind": "service-router", "Name": "a", "Routes": routes}),
        ),
        (
            splitter(&long, &[("b", 100.0)]),
            json!({"Kind": "service-router", "Name": long, "Routes": vec![json!({}); 1000]}),
        ),
        (http(), failover(&long, "", std::iter::repeat_n("dc1".to_owned(), 1000))),
    ] {
        let mut mesh = Mesh::with([earlier]);
        assert!(!mesh.admits(put(&entry)));
        mesh.put(&entry).unwrap();
        assert!(mesh.restored() == mesh.0);
        let entry = ConfigEntry::decode(&entry).unwrap();
        assert!(mesh.chain(entry.name()).map(drop).unwrap_err().contains("too large"));
        assert!(mesh.admits(delete(entry.kind(), entry.name())));
    }
}

#[test]
fn dependent_chains_share_the_budget_of_a_write_or_a_deletion() {
    let large = failover("api", "", names(15_000));
    assert!(Mesh::new().admits(put(&large)));
    let defaults = json!({"Kind": "service-defaults", "Name": "api"});
    let mut mesh = Mesh::with(names(8).map(|name| redirect(&name, "api")).chain([defaults]));
    assert!(!mesh.admits(put(&large)));
    mesh.put(&large).unwrap();
    assert!(!mesh.admits(delete(Kind::ServiceDefaults, "api")));
    assert!(mesh.admits(delete(Kind::ServiceResolver, "api")));
}

#[test]
fn oversized_chains_that_refer_to_each_other_can_be_deleted() {
    let [a, b] = ["a", "b"].map(|name| name.repeat(1000));
    let mesh = Mesh::with([failover(&a, &b, names(4000)), failover(&b, &a, names(4000))]);
    assert!(!mesh.admits(put(&failover(&a, &b, names(1)))), "the other chain is too large");
    assert!(mesh.admits(delete(Kind::ServiceResolver, &a)));
}

#[test]
fn the_defaults_of_a_large_ordinary_mesh_can_be_written() {
    let services = Value::from_iter(names(20_000).map(|name| json!({"Name": name})));
    let listeners = json!([{"Port": 80, "Protocol": "http", "Services": services}]);
    let mesh = Mesh::with([json!({"Kind": "ingress-gateway", "Name": "in", "Listeners": listeners})]);
    let mut defaults = http();
    defaults["Config"]["other"] = json!(1);
    assert!(mesh.admits(put(&defaults)));
}

#[test]
fn an_oversized_entry_can_shrink_but_not_grow() {
    let mut mesh = Mesh::new();
    assert!(mesh.admits(put(&intentions("db", 0))) && !mesh.admits(put(&intentions("db", 64))));
    mesh.put(&intentions("db", 64)).unwrap();
    let longer = json!({"SourceName": "n1", "DestinationName": "db", "Action": "allow", "Description": "more"});
    let longer: Box<Intention> = serde_json::from_value(longer).unwrap();
    assert!(!mesh.admits(MeshCommand::Intention(IntentionChange::Put(longer))));
    let removal = IntentionChange::Delete { source: "n1".to_owned(), destination: "db".to_owned() };
    assert!(mesh.admits(MeshCommand::Intention(removal)));
}

#[test]
fn reads_of_intentions_are_bounded() {
    let mesh = Mesh::with([intentions("*", 0), intentions("db", 64)]);
    assert!(!mesh.is_too_large(MeshQuery::Matches(Side::Destination, names(2).collect())));
    assert!(!mesh.is_too_large(MeshQuery::Decision("n1".to_owned(), "db".to_owned())));
    for query in [
        MeshQuery::Matches(Side::Destination, names(256).collect()),
        MeshQuery::Intentions,
        MeshQuery::Summary(SummaryQuery { subject: Some("db".to_owned()), allows_by_default: false }),
    ] {
        assert!(Query::Mesh(query.clone()).estimate_size(&mesh.0) >= 32 << 20);
        assert!(mesh.is_too_large(query));
    }
}

#[test]
fn reads_that_repeat_an_entry_for_each_service_are_bounded() {
    let long = "x".repeat(1 << 20);
    let mut mesh = Mesh::with([
        json!({"Kind": "terminating-gateway", "Name": "out", "Services": [{"Name": "*", "SNI": long}]}),
        json!({"Kind": "service-defaults", "Name": "web", "UpstreamConfig": {"Defaults": {"EnvoyClusterJSON": long}}}),
    ]);
    names(40).for_each(|name| mesh.register(ServiceKind::Typical, &name, &Value::Null));
    assert!(mesh.is_too_large(MeshQuery::GatewayServices("out".to_owned())));
    let upstreams = Value::from_iter(names(40).map(|name| json!({"DestinationName": name})));
    mesh.register(
        ServiceKind::ConnectProxy,
        "proxy",
        &json!({"DestinationServiceName": "web", "Upstreams": upstreams}),
    );
    assert!(mesh.is_too_large(MeshQuery::Merged(Box::new(endpoints_query("web", Origin::Mesh)))));
}

#[test]
fn large_tags_are_not_copied_to_many_checks_in_either_order() {
    let register = |tag_len: Option<usize>, checks| {
        let service =
            |len| Service { id: "a".into(), name: "a".into(), tags: vec!["t".repeat(len)], ..Service::default() };
        let check = |id: String| Check { id: id.into(), service_id: "a".into(), ..Check::default() };
        let node = Node { name: "n1".into(), address: "192.0.2.1".to_owned(), ..Node::default() };
        let checks = names(checks).map(check).collect();
        Command::Register(Box::new(Register { node, service: tag_len.map(service), checks, ..Register::default() }))
    };
    let large = register(Some(1 << 20), 0);
    for (first, second) in [
        (register(Some(1), 100), large.clone()),
        (large, register(None, 100)),
        (register(Some(1 << 20), 7), register(None, 9)),
        (register(Some(0), 0), register(None, 20_000)),
    ] {
        let mut mesh = Mesh::new();
        assert!(mesh.0.check_cost(&first).is_ok());
        assert_eq!(mesh.apply(first), Outcome::Done);
        assert!(mesh.0.check_cost(&second).is_err());
    }
}

#[test]
fn no_frame_that_can_be_written_is_too_long_to_read() {
    let prologue = Store::default().chunks().next().unwrap();
    let head = [u32::MAX.to_le_bytes(), [0; 4]].concat();
    let bytes = [&prologue[..], &head, &crc32c::crc32c(&head).to_le_bytes()].concat();
    assert_eq!(Restore::whole(&bytes), Err(Damaged::Truncated));
}
