use super::Settings;
use super::cluster::ClusterId;
use super::instances::Registration;
use super::mirror::{Mirror, Row};
use super::objects::{Node, Slice, decode};
use super::source::{ALL, Source};
use lictor_base::rng::Rng;
use lictor_cloud::Error;
use lictor_cloud::k8s::{Event, Key};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A sync, and a catalog that refuses the service `denied`.
#[derive(Default)]
struct Fixture {
    settings: Settings,
    source: Source,
    mirror: Mirror,
    services: BTreeMap<String, Value>,
    checks: BTreeMap<String, Value>,
}

fn key(name: &str) -> Key {
    ("shop".to_owned(), name.to_owned())
}

fn service(kind: &str, annotations: &[(&str, &str)]) -> Value {
    let annotations = annotations.iter().map(|(key, value)| (format!("consul.hashicorp.com/service-{key}"), value));
    let ports = json!([{"name": "http", "port": 80, "nodePort": 30080}, {"name": "admin", "port": 90}]);
    json!({"metadata": {"annotations": BTreeMap::from_iter(annotations)}, "spec": {"type": kind, "ports": ports},
           "status": {"loadBalancer": {"ingress": [{"hostname": "lb.example"}]}}})
}

fn slice(service: &str, pods: &[(u64, bool)]) -> Value {
    let endpoint = |(host, serving): &(u64, bool)| {
        json!({"addresses": [format!("10.0.0.{host}")], "conditions": {"ready": true, "serving": serving},
               "nodeName": "n1", "zone": "a", "targetRef": {"kind": "Pod", "name": format!("pod{host}")}})
    };
    json!({"metadata": {"labels": {"kubernetes.io/service-name": service}}, "addressType": "IPv4",
           "ports": [{"name": "admin", "port": 9090}, {"name": "http", "port": 8080}],
           "endpoints": Vec::from_iter(pods.iter().map(endpoint))})
}

impl Fixture {
    fn listed() -> Self {
        let settings = Settings { tag: "k8s".into(), ..Settings::default() };
        let mut fixture = Self { settings, source: Source::new(vec![ALL.to_owned()], false), ..Self::default() };
        fixture.source.apply_service(ALL, Event::Listed(BTreeMap::new()));
        fixture.source.apply_slice(ALL, Event::Listed(BTreeMap::new()));
        fixture
    }

    fn with_web() -> Self {
        let mut fixture = Self::listed();
        fixture.service("web", &service("ClusterIP", &[]));
        fixture.slice("web-1", &slice("web", &[(1, true), (2, true)]));
        assert_eq!(fixture.write(), [4]);
        fixture
    }

    /// Null deletes it.
    fn service(&mut self, name: &str, json: &Value) {
        self.source.apply_service(ALL, Event::Changed(key(name), json.is_object().then(|| decode(&json.to_string()))));
    }

    fn slice(&mut self, name: &str, json: &Value) {
        self.source
            .apply_slice(ALL, Event::Changed(key(name), json.is_object().then(|| Slice::decode(&json.to_string()))));
    }

    fn refresh(&mut self) {
        let row = |(id, service): (&String, &Value)| {
            let mut row = Row::from(decode::<Registration>(&service.to_string()).unwrap());
            let state = |check: &Value| (check["CheckID"].as_str().unwrap().to_owned(), check["Status"] == "passing");
            row.checks.extend(self.checks.get(id).map(state));
            (id.clone(), row)
        };
        self.mirror.set_stored(self.services.iter().map(row).collect());
    }

    /// The sizes of the applied transactions.
    fn write(&mut self) -> Vec<usize> {
        let mut sizes = Vec::new();
        while self.source.update(&self.settings, &mut self.mirror) {
            let batch = self.mirror.next_batch();
            let all: Vec<Value> =
                batch.iter().flat_map(|one| &one.operations).map(|one| decode(one).unwrap()).collect();
            let denied = (0..all.len()).filter(|at| all[*at]["Service"]["Service"]["Service"] == "denied");
            let errors: BTreeMap<_, _> = denied.map(|at| (at, "Permission denied".to_owned())).collect();
            if all.is_empty() {
                break;
            } else if errors.is_empty() {
                all.iter().for_each(|operation| self.apply(operation));
                sizes.push(all.len());
            }
            self.mirror.complete(batch, &errors);
        }
        sizes
    }

    fn apply(&mut self, operation: &Value) {
        let service = &operation["Service"]["Service"];
        let check = &operation["Check"]["Check"];
        let id =
            service["ID"].as_str().or_else(|| check["CheckID"].as_str()?.strip_prefix("shop/")).unwrap().to_lowercase();
        match (operation["Service"]["Verb"].as_str(), operation["Check"]["Verb"].as_str()) {
            (Some("set"), _) => _ = self.services.insert(id, service.clone()),
            (Some(_), _) => _ = (self.services.remove(&id).unwrap(), self.checks.remove(&id)),
            (_, Some("set")) => _ = self.checks.insert(id, check.clone()),
            _ => _ = self.checks.remove(&id).unwrap(),
        }
    }

    fn instances(&mut self) -> Vec<String> {
        self.write();
        let show = |(id, row): (_, &Value)| {
            let status = self.checks.get(id).map_or("unchecked", |check| check["Status"].as_str().unwrap());
            format!("{}:{} {status}", row["Address"].as_str().unwrap(), row["Port"])
        };
        let mut all: Vec<_> = self.services.iter().map(show).collect();
        all.sort();
        all
    }
}

#[test]
fn an_instance_has_the_names_of_consul_k8s() {
    let mut sync = Fixture::listed();
    let annotations = [("name", "api"), ("port", "admin"), ("tags", r"a\,b, c,"), ("meta-team", "x"), ("weight", "7")];
    sync.service("web", &service("ClusterIP", &annotations));
    sync.slice("web-1", &slice("web", &[(1, true)]));
    sync.write();
    let node = Node::decode(r#"{"metadata": {"labels": {"topology.kubernetes.io/region": "west"}}}"#);
    sync.source.apply_node(Event::Changed((String::new(), "n1".to_owned()), Some(node)));
    sync.write();
    let meta = json!({
        "external-source": "kubernetes", "external-k8s-ns": "shop", "external-k8s-service": "web", "team": "x",
        "external-k8s-ref-kind": "Pod", "external-k8s-ref-name": "pod1", "external-k8s-node-name": "n1",
        "external-k8s-topology-zone": "a", "port-http": "80", "port-admin": "90",
    });
    let expected = json!({"ID": "api-3f61a08756e5", "Service": "api", "Address": "10.0.0.1", "Port": 9090, "Meta": meta,
        "Ports": [{"Name": "http", "Port": 8080, "Default": false}, {"Name": "admin", "Port": 9090, "Default": true}],
        "Tags": ["k8s", "a,b", "c"], "Weights": {"Passing": 7, "Warning": 1}, "Locality": {"Region": "west", "Zone": "a"}});
    assert_eq!(Vec::from_iter(sync.services.into_values()), [expected]);
}

#[test]
fn the_type_of_a_service_decides_its_addresses() {
    let mut sync = Fixture::with_web();
    sync.slice("web-2", &slice("web", &[(2, false), (3, false)]));
    let pods = ["10.0.0.1:8080 passing", "10.0.0.2:8080 passing", "10.0.0.3:8080 critical"];
    assert_eq!(sync.instances(), pods);
    sync.service("web", &service("NodePort", &[]));
    assert_eq!(sync.instances(), pods, "until the nodes are listed");
    let addresses =
        json!([{"type": "InternalIP", "address": "10.1.0.1"}, {"type": "ExternalIP", "address": "192.0.2.1"}]);
    let node = Node::decode(&json!({"status": {"addresses": addresses}}).to_string());
    sync.source.apply_node(Event::Listed([((String::new(), "n1".to_owned()), node)].into()));
    assert_eq!(sync.instances(), ["192.0.2.1:30080 unchecked"]);
    sync.source.apply_node(Event::Failed(Error::NoMatch));
    assert_eq!(sync.instances(), ["192.0.2.1:30080 unchecked"]);
    assert!(sync.mirror.problems()[0].contains("the nodes are unknown"));
    let mut balancer = service("LoadBalancer", &[]);
    sync.service("web", &balancer);
    assert_eq!(sync.instances(), ["lb.example:80 passing"]);
    sync.slice("web-1", &slice("web", &[(1, false)]));
    assert_eq!(sync.instances(), ["lb.example:80 critical"]);
    balancer["spec"]["externalIPs"] = json!(["192.0.2.7"]);
    sync.service("web", &balancer);
    assert_eq!(sync.instances(), ["192.0.2.7:80 critical"]);
    sync.slice("web-1", &Value::Null);
    sync.slice("web-2", &Value::Null);
    assert_eq!(sync.instances(), ["192.0.2.7:80 unchecked"]);
    sync.service("web", &service("ClusterIP", &[("sync", "false"), ("port", "invalid")]));
    assert!(sync.instances().is_empty() && sync.mirror.problems().is_empty());
}

#[test]
fn a_pod_or_node_is_one_instance_in_the_families_of_its_service() {
    let mut sync = Fixture::with_web();
    let mut six = slice("web", &[(1, true)]);
    six["addressType"] = "IPv6".into();
    six["endpoints"][0]["addresses"] = json!(["fd00::1"]);
    sync.slice("web-6", &six);
    let addresses =
        json!([{"type": "ExternalIP", "address": "192.0.2.1"}, {"type": "InternalIP", "address": "fd01::1"}]);
    let node = Node::decode(&json!({"status": {"addresses": addresses}}).to_string());
    sync.source.apply_node(Event::Listed([((String::new(), "n1".to_owned()), node)].into()));

    for (kind, families, external_ips, instances, second) in [
        ("ClusterIP", "IPv4 IPv6", "", "10.0.0.1:8080 passing, 10.0.0.2:8080 passing", "lan_ipv6 fd00::1"),
        ("ClusterIP", "IPv6 IPv4", "", "10.0.0.2:8080 passing, fd00::1:8080 passing", "lan_ipv4 10.0.0.1"),
        ("NodePort", "IPv4 IPv6", "", "192.0.2.1:30080 unchecked", "lan_ipv6 fd01::1"),
        ("NodePort", "IPv6", "", "fd01::1:30080 unchecked", ""),
        ("NodePort", "IPv4", "", "192.0.2.1:30080 unchecked", ""),
        ("ClusterIP", "IPv6", "192.0.2.7 fd02::7", "fd02::7:80 passing", ""),
    ] {
        let mut web = service(kind, &[]);
        web["spec"]["ipFamilies"] = families.split_whitespace().collect();
        web["spec"]["externalIPs"] = external_ips.split_whitespace().collect();
        sync.service("web", &web);
        assert_eq!(sync.instances().join(", "), instances, "{kind} {families}");

        let tagged = sync.services.values().filter_map(|row| row["TaggedAddresses"].as_object()).flatten();
        let tagged = Vec::from_iter(tagged.map(|(tag, value)| format!("{tag} {}", value["Address"].as_str().unwrap())));
        assert_eq!(tagged.join(", "), second, "{kind} {families}");
        sync.refresh();
        assert!(sync.write().is_empty(), "{kind} {families}");
    }
}

#[test]
fn a_renamed_port_waits_for_its_slices() {
    let mut sync = Fixture::with_web();
    let mut renamed = service("ClusterIP", &[]);
    renamed["spec"]["ports"][0]["name"] = "main".into();
    sync.service("web", &renamed);
    assert!(sync.write().is_empty() && sync.mirror.problems()[0].contains("main"));
}

#[test]
fn nothing_is_deleted_until_every_list_is_complete() {
    let source = Source::new(vec![ALL.to_owned()], false);
    let mut sync = Fixture { source, mirror: Mirror::default(), ..Fixture::with_web() };
    sync.refresh();
    sync.source.apply_service(ALL, Event::Listed(BTreeMap::new()));
    assert_eq!(sync.instances().len(), 2);
    sync.source.apply_slice(ALL, Event::Failed(Error::NoMatch));
    assert_eq!(sync.instances().len(), 2);
    sync.source.apply_slice(ALL, Event::Listed(BTreeMap::new()));
    assert_eq!(sync.instances().len(), 0);
}

#[test]
fn a_namespace_that_cannot_be_read_keeps_its_instances_and_stops_no_other() {
    let source = Source::new(vec!["other".to_owned(), "shop".to_owned()], false);
    let mut sync = Fixture { source, mirror: Mirror::default(), ..Fixture::with_web() };
    sync.refresh();
    for scope in ["other", "shop"] {
        sync.source.apply_service(scope, Event::Listed(BTreeMap::new()));
    }
    sync.source.apply_slice("other", Event::Listed(BTreeMap::new()));
    sync.source.apply_slice("shop", Event::Failed(Error::NoMatch));
    assert!(sync.instances().len() == 2 && sync.source.error().is_none());
    assert!(sync.mirror.problems()[0].starts_with("namespace shop: cannot watch endpointslices"));
    sync.source.apply_slice("shop", Event::Listed(BTreeMap::new()));
    assert!(sync.instances().is_empty() && sync.mirror.problems().is_empty());
}

#[test]
fn a_cluster_is_known_by_its_namespace_or_else_by_its_service() {
    let id = |(namespace, service): (Option<&str>, Option<&str>)| {
        let meta = [("external-k8s-cluster-uid", namespace), ("external-k8s-cluster", service)];
        ClusterId::from_meta(
            &meta.into_iter().filter_map(|(key, uid)| Some((key.to_owned(), uid?.to_owned()))).collect(),
        )
    };
    let (a, b) = (Some("a"), Some("b"));
    for (own, owner, expected) in [
        ((a, b), (a, a), Some(true)),
        ((a, a), (b, a), Some(false)),
        ((a, a), (None, a), Some(true)),
        ((a, b), (None, a), Some(false)),
        ((None, None), (None, None), Some(true)),
        ((None, None), (a, a), None),
    ] {
        assert_eq!(id(own).matches(&id(owner)), expected, "{own:?} {owner:?}");
    }
}

#[test]
fn a_wrong_annotation_is_reported_and_its_default_applies() {
    for annotation in [("port", "none"), ("weight", "0"), ("name", "a b"), ("name", "Consul"), ("sync", "no")] {
        let mut sync = Fixture::with_web();
        sync.service("web", &service("ClusterIP", &[annotation]));
        assert!(sync.write().is_empty() && sync.mirror.problems()[0].contains(annotation.0));
        sync.slice("web-1", &slice("web", &[(3, true)]));
        assert_eq!(sync.instances(), ["10.0.0.3:8080 passing"]);
        sync.slice("web-1", &json!({"metadata": slice("web", &[])["metadata"], "endpoints": 1}));
        assert_eq!(sync.instances().len(), 1);
        sync.service("web", &Value::Null);
        assert!(sync.instances().is_empty() && sync.mirror.problems().is_empty());
    }
}

#[test]
fn a_default_name_that_is_shared_or_too_long_is_reported_and_stays_in_use() {
    let mut sync = Fixture::listed();
    let other = |sync: &mut Fixture, json: Value| {
        let key = ("v2-shop".to_owned(), "web".to_owned());
        sync.source.apply_service(ALL, Event::Changed(key, json.is_object().then(|| decode(&json.to_string()))));
        sync.write();
        sync.mirror.problems().concat()
    };
    sync.service("web-v2", &service("LoadBalancer", &[]));
    let shared = "Service shop/web-v2: it shares the name web-v2-shop with v2-shop/web";
    assert!(other(&mut sync, service("ClusterIP", &[])).starts_with(shared));
    for remedy in [
        service("ExternalName", &[]),
        service("ClusterIP", &[("name", "web-v2-shop")]),
        service("ClusterIP", &[("sync", "false")]),
        Value::Null,
    ] {
        other(&mut sync, service("ClusterIP", &[]));
        assert_eq!(other(&mut sync, remedy), "");
    }
    sync.service(&"a".repeat(58), &service("LoadBalancer", &[]));
    assert_eq!(other(&mut sync, Value::Null), "");
    sync.service(&"a".repeat(59), &service("LoadBalancer", &[]));
    assert!(other(&mut sync, Value::Null).contains("too long for DNS"));
    assert_eq!(sync.instances().len(), 3);
}

#[test]
fn a_refused_service_stops_no_other_and_one_change_is_one_operation() {
    let mut sync = Fixture::listed();
    let mut pods = Vec::from_iter((0..200).map(|host| (host, true)));
    for name in ["denied", "web"] {
        sync.service(name, &service("ClusterIP", &[("name", name)]));
        sync.slice(name, &slice(name, &pods));
    }
    assert_eq!(sync.write(), [128, 128, 128, 16]);
    assert_eq!(sync.mirror.problems(), ["Service shop/denied: Permission denied"]);
    pods[7].1 = false;
    sync.slice("web", &slice("web", &pods));
    assert_eq!(sync.write(), [1]);
}

#[test]
fn any_history_ends_as_a_fresh_start_does_and_a_restart_writes_nothing() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let mut sync = Fixture::listed();
        let mut fresh = Fixture::listed();
        let names = ["a", "b", "c", "denied"];
        for _ in 0..40 {
            let [name, other] = [(); 2].map(|()| names[rng.below(4) as usize]);
            let pods = Vec::from_iter((0..rng.below(4)).map(|_| (rng.below(4), rng.below(3) > 0)));
            let action = rng.below(8);
            let port = ["http", "admin"][rng.below(2) as usize];
            for one in [&mut sync, &mut fresh] {
                match action {
                    0 => one.service(name, &Value::Null),
                    1 => one.slice(name, &Value::Null),
                    2 => one.service(name, &service("LoadBalancer", &[])),
                    3 | 4 => one.service(name, &service("ClusterIP", &[("name", other), ("port", port)])),
                    _ => one.slice(name, &slice(other, &pods)),
                }
            }
            match rng.below(4) {
                // A transaction is lost.
                0 if sync.source.update(&sync.settings, &mut sync.mirror) => {
                    sync.mirror.next_batch();
                    sync.refresh();
                }
                1 => {}
                _ => {
                    let _ = sync.write();
                }
            }
        }
        sync.write();
        fresh.services = sync.services;
        fresh.checks = sync.checks;
        fresh.refresh();
        assert!(fresh.write().is_empty(), "seed {seed}");
        assert_eq!(fresh.mirror.problems(), sync.mirror.problems(), "seed {seed}");
    }
}
