//! What resources mean, as Envoy would evaluate them. Real Envoys run in `agent/tests/whole/mesh/envoy/`.

use crate::proto::cluster::{Cluster, ClusterLoadAssignment};
use crate::proto::core::StringMatcher;
use crate::proto::listener::Listener;
use crate::proto::rbac::{NetworkRbac, Permission, Principal, Rules};
use crate::proto::route::RouteConfiguration;
use crate::rbac;
use crate::resources::{Kind, Resources};
use lictor_catalog::mesh::{Intention, Upstream, UpstreamConfig};
use lictor_mesh::{
    Health, Inbound, Instance, Intentions, LinkedService, Outbound, Redirection, Role, Roots, Sidecar, Snapshot,
};
use prost::Message;
use regex_lite::Regex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::sync::Arc;

fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn roots() -> Roots {
    parse(json!({"TrustDomain": "t.consul", "Roots": [{"RootCert": "root"}]}))
}

fn matches(matcher: &StringMatcher, text: &str) -> bool {
    match matcher {
        StringMatcher { prefix: Some(prefix), .. } => text.starts_with(prefix),
        StringMatcher { safe_regex: Some(one), .. } => {
            // Only RE2 has a class of all bytes.
            Regex::new(&format!("^(?:{})$", one.regex.replace(r"\C", "."))).unwrap().is_match(text)
        }
        other => panic!("{other:?}"),
    }
}

fn is_principal(principal: &Principal, uri: &str) -> bool {
    match principal {
        Principal { and_ids: Some(set), .. } => set.ids.iter().all(|one| is_principal(one, uri)),
        Principal { not_id: Some(other), .. } => !is_principal(other, uri),
        Principal { authenticated, .. } => {
            matches(authenticated.as_ref().unwrap().principal_name.as_ref().unwrap(), uri)
        }
    }
}

fn is_permitted(permission: &Permission, path: &str) -> bool {
    match permission {
        Permission { and_rules: Some(set), .. } => set.rules.iter().all(|one| is_permitted(one, path)),
        Permission { or_rules: Some(set), .. } => set.rules.iter().any(|rule| is_permitted(rule, path)),
        Permission { not_rule: Some(other), .. } => !is_permitted(other, path),
        Permission { url_path: Some(matcher), .. } => matches(matcher.path.as_ref().unwrap(), path),
        Permission { any, .. } => any.unwrap(),
    }
}

fn allows(rules: &Rules, uri: &str, path: &str) -> bool {
    rules.policies.values().any(|policy| {
        policy.principals.iter().any(|one| is_principal(one, uri))
            && policy.permissions.iter().any(|one| is_permitted(one, path))
    })
}

#[test]
fn rbac_decides_as_the_first_matching_intention_and_permission() {
    let rule = |action, prefix| json!({"Action": action, "HTTP": {"PathPrefix": prefix}});
    let choices = [
        None,
        Some(json!({"Action": "allow"})),
        Some(json!({"Action": "deny"})),
        Some(json!({"Permissions": [rule("deny", "/a/b"), rule("allow", "/a")]})),
        Some(json!({"Permissions": [rule("allow", "/a/b"), rule("deny", "/a")]})),
    ];
    let intention = |choice: &Option<Value>, source: &str, precedence| {
        choice.clone().map(|choice| Intention { source_name: source.to_owned(), precedence, ..parse(choice) })
    };
    for (named, wildcard) in choices.iter().flat_map(|named| choices.iter().map(move |wildcard| (named, wildcard))) {
        for (by_default, is_http) in [(true, true), (true, false), (false, true), (false, false)] {
            let list = [intention(named, "w.b +", 9), intention(wildcard, "*", 8)].into_iter().flatten().collect();
            let intentions = Intentions::new(list, by_default);
            let rules = rbac::rules(&intentions, &roots(), is_http);
            for (source, path) in
                ["w.b +", "wxb +", "w.b +2"].into_iter().flat_map(|one| ["/", "/a", "/a/b"].map(|path| (one, path)))
            {
                let expected = match intentions.of(source) {
                    Some(intention) if is_http && !intention.permissions.is_empty() => {
                        let mut permissions = intention.permissions.iter();
                        let first = permissions.find(|one| path.starts_with(&one.http.as_ref().unwrap().path_prefix));
                        first.map_or(by_default, |permission| permission.action == "allow")
                    }
                    _ => intentions.allows_connection(source),
                };
                let uri = roots().spiffe_id("dc2", source);
                assert_eq!(allows(&rules, &uri, path), expected, "{source} {path} {is_http} {intentions:?}");
            }
            assert!(!allows(&rules, "spiffe://t.consul/agent/client/dc/dc1/id/n", "/"), "an agent is no service");
        }
    }
}

#[test]
fn an_intention_with_an_invalid_regex_denies() {
    let allowed = |regex| {
        let intention = json!({"SourceName": "web", "Permissions": [{"Action": "deny", "HTTP": {"PathRegex": regex}}]});
        let rules = rbac::rules(&Intentions::new(vec![parse(intention)], true), &roots(), true);
        ["web", "db"].map(|source| allows(&rules, &roots().spiffe_id("dc1", source), "/"))
    };
    assert_eq!((allowed("/(a)"), allowed("/(a")), ([true, true], [false, true]));
}

/// The proxy of `web`, whose upstream `api` has a router, a splitter and failover.
fn snapshot(config: &Value, upstream: Value, instances: &[Instance]) -> Snapshot {
    snapshot_failing_over_to("dc1", config, upstream, instances)
}

fn snapshot_failing_over_to(datacenter: &str, config: &Value, upstream: Value, instances: &[Instance]) -> Snapshot {
    let target = |name, datacenter| json!({"Service": name, "Datacenter": datacenter, "Name": name, "SNI": name, "Subset": {"OnlyPassing": name == "v2"}});
    let retried =
        json!({"RequestTimeout": "-1s", "NumRetries": 2, "RetryOnConnectFailure": true, "RetryOnStatusCodes": [503]});
    let chain = json!({
        "Protocol": "http", "Datacenter": "dc1", "StartNode": "router", "CustomizationHash": "h",
        "Nodes": {
            "router": {"Routes": [
                {"Definition": {"Match": {"HTTP": {"PathExact": "/new"}}, "Destination": retried}, "NextNode": "v2"},
                {"NextNode": "splitter"},
            ]},
            "splitter": {"Splits": [{"Weight": 99.5, "NextNode": "v1"}, {"Weight": 0.5, "NextNode": "v2"}]},
            "v1": {"Resolver": {"Target": "v1", "Failover": {"Targets": ["v2"]}}},
            "v2": {"Resolver": {"Target": "v2"}},
        },
        "Targets": {"v1": target("v1", "dc1"), "v2": target("v2", datacenter)},
    });
    let instances = ["v1", "v2"].map(|id| (id.to_owned(), instances.into())).into();
    let definition = Upstream { destination_name: "api".to_owned(), local_bind_port: 5000, ..Upstream::default() };
    let upstream = (
        definition,
        parse::<UpstreamConfig>(upstream),
        Outbound { chain: parse(chain), instances, direct: [].into(), unknown: [].into() },
    );
    let leaf = parse(json!({"CertPEM": "c", "PrivateKeyPEM": "k", "ServiceURI": roots().spiffe_id("dc1", "web")}));
    let inbound = Inbound { leaf, intentions: Arc::new(Intentions::new(Vec::new(), true)) };
    Snapshot {
        registration: parse(json!({"Kind": "connect-proxy", "Port": 21000, "Proxy": {"Config": config}})),
        roots: Arc::new(roots()),
        mesh: Arc::default(),
        role: Role::Sidecar(Sidecar {
            inbound,
            upstreams: [upstream].into(),
            exposed: Arc::default(),
            redirection: None,
        }),
        warnings: Arc::default(),
    }
}

impl Resources {
    fn names(&self, kind: Kind) -> Vec<&str> {
        self.all(kind).keys().map(String::as_str).collect()
    }

    fn decode<M: Message + Default>(&self, kind: Kind, name: &str) -> M {
        M::decode(&self.all(kind)[name].message.value[..]).unwrap()
    }
}

#[test]
fn a_chain_becomes_routes_to_its_clusters() {
    let resources = Resources::of(&snapshot(&json!({}), json!({"Limits": {"MaxConnections": 7}}), &[]));
    let clusters = ["failover-target~0~h~v1", "failover-target~1~h~v1", "h~v1", "h~v2", "local_app"];
    assert_eq!(resources.names(Kind::Cluster), clusters);
    assert_eq!(resources.names(Kind::Endpoints), [clusters[0], clusters[1], clusters[3]]);
    assert_eq!(resources.names(Kind::Listener), ["api:127.0.0.1:5000", "public_listener:0.0.0.0:21000"]);
    let limits = resources.decode::<Cluster>(Kind::Cluster, "h~v2").circuit_breakers.unwrap();
    assert_eq!(limits.thresholds[0].max_connections, Some(7));

    let routes = resources.decode::<RouteConfiguration>(Kind::Routes, "api").virtual_hosts.remove(0).routes;
    let [first, rest] = [0, 1].map(|at| routes[at].route.clone().unwrap());
    assert_eq!((first.cluster.as_deref(), first.timeout.map(|off| off.seconds)), (Some("h~v2"), Some(0)));
    assert_eq!(first.retry_policy.unwrap().retry_on, "connect-failure,retriable-status-codes");
    let weights: Vec<_> =
        rest.weighted_clusters.unwrap().clusters.into_iter().map(|one| (one.name, one.weight)).collect();
    assert_eq!(weights, [("h~v1".to_owned(), Some(9950)), ("h~v2".to_owned(), Some(50))]);
}

fn instance(host: &str, health: Health, weight: u16) -> Instance {
    Instance {
        host: host.to_owned(),
        port: 1,
        health,
        named_ports: Default::default(),
        is_retained: false,
        is_outdated: false,
        weight,
        zone: String::new(),
        meta: [].into(),
    }
}

#[test]
fn the_last_instance_is_ejected_briefly_and_only_while_another_datacenter_can_serve() {
    let ejection = |datacenter, health, upstream| {
        let snapshot = snapshot_failing_over_to(datacenter, &json!({}), upstream, &[instance("10.0.0.1", health, 1)]);
        let cluster = Resources::of(&snapshot).decode::<Cluster>(Kind::Cluster, "failover-target~0~h~v1");
        let detection = cluster.outlier_detection.unwrap();
        (detection.max_ejection_percent, detection.base_ejection_time.map(|time| time.seconds))
    };
    assert_eq!(ejection("dc2", Health::Passing, json!({})), (Some(100), Some(2)));
    assert_eq!(ejection("dc2", Health::Critical, json!({})), (Some(50), None));
    assert_eq!(ejection("dc1", Health::Passing, json!({})), (Some(50), None));
    let own_rule = json!({"PassiveHealthCheck": {"MaxEjectionPercent": 30}});
    assert_eq!(ejection("dc2", Health::Passing, own_rule), (Some(30), None));
}

#[test]
fn a_remote_target_is_ejected_for_long_and_checked_while_its_servers_are_silent() {
    let protection = |outdated: &[&str]| {
        let mut snapshot = snapshot(&json!({}), json!({}), &[instance("10.0.0.1", Health::Passing, 1)]);
        let Role::Sidecar(sidecar) = &mut snapshot.role else { panic!("no sidecar") };
        let outbound = &mut Arc::make_mut(&mut sidecar.upstreams)[0].2;
        "dc2".clone_into(&mut Arc::make_mut(&mut outbound.chain).targets.get_mut("v1").unwrap().datacenter);
        for target in outdated {
            Arc::make_mut(outbound.instances.get_mut(*target).unwrap())[0].is_outdated = true;
        }
        let cluster = Resources::of(&snapshot).decode::<Cluster>(Kind::Cluster, "failover-target~0~h~v1");
        let detection = cluster.outlier_detection.unwrap();
        assert!(
            cluster.health_checks.is_empty() || detection.successful_active_health_check_uneject_host == Some(false)
        );
        (detection.base_ejection_time.map(|time| time.seconds), cluster.health_checks.len())
    };
    assert_eq!(protection(&[]), (None, 0));
    assert_eq!(protection(&["v1"]), (None, 1));
    assert_eq!(protection(&["v2"]), (Some(2), 0));
}

#[test]
fn drained_instances_stay_listed_and_host_names_are_left_out() {
    let instances = [
        instance("10.0.0.1", Health::Passing, 300),
        instance("10.0.0.2", Health::Warning, 2),
        instance("10.0.0.3", Health::Warning, 0),
        instance("10.0.0.4", Health::Maintenance, 1),
        Instance { is_retained: true, ..instance("10.0.0.5", Health::Critical, 5) },
        instance("api.example", Health::Passing, 1),
    ];
    let resources = Resources::of(&snapshot(&json!({}), json!({}), &instances));
    let states = |name| {
        let list = resources.decode::<ClusterLoadAssignment>(Kind::Endpoints, name).endpoints.remove(0).lb_endpoints;
        list.iter().map(|one| (one.health_status == 1, one.load_balancing_weight.unwrap())).collect::<Vec<_>>()
    };
    assert_eq!(states("failover-target~0~h~v1"), [(true, 300), (true, 2), (false, 1), (false, 1), (true, 5)]);
    assert_eq!(states("h~v2"), [(true, 300), (false, 2), (false, 1), (false, 1), (true, 5)]);
    assert!(resources.warnings().iter().any(|warning| warning.contains("api.example")));
}

#[test]
fn settings_that_are_not_applied_deny() {
    let is_open = |resources: &Resources| {
        let mut listener = resources.decode::<Listener>(Kind::Listener, "public_listener:0.0.0.0:21000");
        let filter = listener.filter_chains.remove(0).filters.remove(0).typed_config.unwrap();
        allows(&NetworkRbac::decode(filter.value).unwrap().rules.unwrap(), &roots().spiffe_id("dc1", "db"), "")
    };
    assert!(is_open(&Resources::of(&snapshot(&json!({}), json!({}), &[]))));
    let custom =
        Resources::of(&snapshot(&json!({"envoy_public_listener_json": "{}"}), json!({"EnvoyListenerJSON": "{}"}), &[]));
    assert_eq!((custom.names(Kind::Listener).len(), custom.denials().len()), (0, 2));
    // As in Consul, a chain replaces a custom cluster.
    let routed = Resources::of(&snapshot(&json!({}), json!({"EnvoyClusterJSON": "{}"}), &[]));
    assert_eq!((routed.names(Kind::Listener).len(), routed.denials().len()), (2, 0));
    assert!(routed.warnings().iter().any(|warning| warning.contains("envoy_cluster_json")));
    let invalid = Resources::of(&snapshot(&json!({"max_inbound_connections": "few"}), json!({}), &[]));
    assert!(invalid.names(Kind::Listener).is_empty());
    assert!(invalid.warnings().first().unwrap().contains("max_inbound_connections"));
}

#[test]
fn an_upstream_without_a_port_gets_no_listener() {
    let mut snapshot = snapshot(&json!({}), json!({}), &[]);
    let Role::Sidecar(sidecar) = &mut snapshot.role else { panic!("no sidecar") };
    Arc::make_mut(&mut sidecar.upstreams)[0].0.local_bind_port = 0;
    let resources = Resources::of(&snapshot);
    assert_eq!(resources.names(Kind::Listener), ["public_listener:0.0.0.0:21000"]);
    assert!(resources.warnings().first().unwrap().contains("set its LocalBindPort"));
}

const OUTBOUND_LISTENER: &str = "outbound_listener:127.0.0.1:15001";

fn transparent(port: u16, health: Health, passes_through: bool) -> Snapshot {
    let mut snapshot = snapshot(&json!({}), json!({}), &[instance("10.0.0.1", health, 1)]);
    let Role::Sidecar(sidecar) = &mut snapshot.role else { panic!("no sidecar") };
    Arc::make_mut(&mut sidecar.upstreams)[0].0.local_bind_port = port;
    let addresses = parse(json!({"api": "240.0.0.1", "pending": "240.0.0.2"}));
    sidecar.redirection = Some(Redirection { addresses, passes_through });
    snapshot
}

#[test]
fn a_transparent_proxy_closes_unknown_virtual_addresses_and_its_own() {
    for (port, listeners) in [(0, 2), (5000, 3)] {
        let resources = Resources::of(&transparent(port, Health::Passing, true));
        let listener = resources.decode::<Listener>(Kind::Listener, OUTBOUND_LISTENER);
        assert_eq!(listener.enable_reuse_port, Some(false));
        let chains = listener.filter_chains.into_iter().map(|chain| {
            let range = &chain.filter_chain_match.unwrap().prefix_ranges[0];
            format!("{}/{}: {}", range.address_prefix, range.prefix_len.unwrap(), chain.filters.len())
        });
        assert_eq!(Vec::from_iter(chains), ["240.0.0.0/4: 0", "127.0.0.1/32: 0", "240.0.0.1/32: 1"]);
        assert_eq!((resources.names(Kind::Listener).len(), resources.warnings().len()), (listeners, 0));
    }
}

#[test]
fn what_passes_through_is_authorized_or_closed() {
    let filters = |passes_through, server: Option<&str>| {
        let mut snapshot = transparent(0, Health::Passing, passes_through);
        Arc::make_mut(&mut snapshot.registration).proxy.envoy_extensions = Vec::from_iter(server.map(|server| {
            let config = json!({server: {"Target": {"URI": "127.0.0.1:1"}}});
            parse(json!({"Name": "builtin/ext-authz", "Arguments": {"ListenerType": "outbound", "Config": config}}))
        }));
        let listener = Resources::of(&snapshot).decode::<Listener>(Kind::Listener, OUTBOUND_LISTENER);
        listener.default_filter_chain.map(|chain| chain.filters.len())
    };
    assert_eq!((filters(true, None), filters(false, None)), (Some(1), None));
    assert_eq!((filters(true, Some("GrpcService")), filters(true, Some("HttpService"))), (Some(2), None));
}

#[test]
fn what_passes_through_meets_no_limit() {
    let resources = Resources::of(&transparent(0, Health::Passing, true));
    let cluster = resources.decode::<Cluster>(Kind::Cluster, "original-destination");
    let limits = &cluster.circuit_breakers.unwrap().thresholds[0];
    assert_eq!([limits.max_connections, limits.max_pending_requests], [Some(u32::MAX); 2]);
    let chain = resources.decode::<Listener>(Kind::Listener, OUTBOUND_LISTENER).default_filter_chain.unwrap();
    let proxy = crate::proto::listener::TcpProxy::decode(&*chain.filters[0].typed_config.as_ref().unwrap().value);
    assert_eq!(proxy.unwrap().idle_timeout, Some(std::time::Duration::ZERO.into()));
}

#[test]
fn health_changes_only_endpoints() {
    let [before, after] =
        [Health::Passing, Health::Critical].map(|health| Resources::of(&transparent(0, health, true)));
    let has_changed =
        |kind: &Kind| before.all(*kind).iter().any(|(name, old)| after.all(*kind)[name].version != old.version);
    assert_eq!(Vec::from_iter(Kind::ALL.into_iter().filter(has_changed)), [Kind::Endpoints]);
}

/// A terminating gateway for these services and subsets.
fn terminating(protocol: &str, services: [(&str, &[&str]); 2]) -> Resources {
    let sidecar = snapshot(&json!({}), json!({}), &[]);
    let Role::Sidecar(Sidecar { inbound, .. }) = &sidecar.role else { panic!("no sidecar") };
    let linked = |(name, subsets): (&str, &[&str])| LinkedService {
        link: parse(json!({"Service": {"Name": name}})),
        inbound: inbound.clone(),
        protocol: protocol.to_owned(),
        resolver: Arc::default(),
        instances: subsets.iter().map(|subset| ((*subset).to_owned(), Arc::default())).collect(),
    };
    Resources::of(&Snapshot { role: Role::Terminating(services.map(linked).into()), ..sidecar })
}

#[test]
fn services_with_one_name_in_metrics_have_their_own_intentions() {
    assert_eq!(terminating("http", [("db:ro", &[""]), ("db_ro", &[""])]).names(Kind::Filter).len(), 2);
}

#[test]
fn a_terminating_gateway_matches_each_sni_once() {
    let resources = terminating("tcp", [("db", &["", "v1"]), ("V1.db", &[""])]);
    let chains = resources.decode::<Listener>(Kind::Listener, "default:0.0.0.0:21000").filter_chains;
    let names = chains.into_iter().filter_map(|chain| chain.filter_chain_match).flat_map(|one| one.server_names);
    assert_eq!(names.collect::<Vec<_>>(), ["db.default.dc1.internal.t.consul", "v1.db.default.dc1.internal.t.consul"]);
    assert!(resources.warnings().first().unwrap().contains("names both a service and a subset"));
}
