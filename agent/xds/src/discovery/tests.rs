use super::resources::{ENDPOINTS_MAX, listener};
use super::session::{NAME_MAX, NAMES_MAX};
use super::{Endpoints, Session};
use crate::proto::TYPE_PREFIX;
use crate::proto::discovery::{ClientNode, DiscoveryRequest, DiscoveryResponse, Metadata, Status as Detail, Text};
use crate::resources::Kind;
use crate::{RequestError, frame};
use lictor_base::rng::Rng;
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::model::{Check, CheckId, Locality, Node, Service, ServicePort, Status, Weights};
use lictor_catalog::query::Instance;
use lictor_catalog::{AllowAll, Authorizer};
use lictor_dns::{Near, Settings, Target, Unhealthy};
use prost::Message as _;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

fn zone(name: &str) -> Locality {
    Locality { region: name.to_owned(), zone: name.to_owned() }
}

fn near(name: &str) -> Settings {
    Settings { near: Near::Zone(zone(name)), ..Settings::default() }
}

fn instance(address: &str, port: u16, weight: u16, place: &str) -> Instance {
    let weights = Weights { passing: weight, warning: 1 };
    let mut service = Service { address: address.to_owned(), port, weights, ..Service::default() };
    service.extension.locality = (!place.is_empty()).then(|| zone(place));
    let node = Node { address: "10.0.0.1".to_owned(), ..Node::default() };
    Instance { node: node.into(), service: service.into(), checks: Vec::new() }
}

fn endpoints(name: &str, instances: &[Instance], settings: &Settings) -> Endpoints {
    Endpoints::of(&Target::parse(name, settings).unwrap(), instances, settings, &AllowAll)
}

/// The port, weight and priority of each endpoint, after checking all that some client would reject or skip.
fn accepted(endpoints: Endpoints) -> Vec<(u32, u32, u32)> {
    let mut all = Vec::new();
    let mut addresses = BTreeSet::new();
    let mut localities = BTreeSet::new();
    for group in &endpoints.groups {
        assert!(localities.insert(group.locality.as_ref().unwrap().encode_to_vec()));
        assert!(group.priority == 0 || endpoints.groups.iter().any(|other| other.priority + 1 == group.priority));
        assert_eq!(group.load_balancing_weight, group.lb_endpoints.iter().map(|one| one.load_balancing_weight).sum());
        for one in &group.lb_endpoints {
            let socket = one.endpoint.clone().unwrap().address.unwrap().socket_address.unwrap();
            let port = socket.port_value.unwrap();
            let weight = one.load_balancing_weight.unwrap();
            assert!(addresses.insert((socket.address.parse::<IpAddr>().unwrap().to_canonical(), port)));
            assert!(port > 0 && weight > 0);
            all.push((port, weight, group.priority));
        }
    }
    assert!(all.iter().map(|one| u64::from(one.1)).sum::<u64>() < 1 << 31);
    assert!(endpoints.pack("web").value.len() < 4_000_000);
    all.sort_unstable();
    all
}

#[test]
fn no_registration_is_rejected() {
    fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
        all[rng.below(all.len() as u64) as usize]
    }
    let hosts = ["", "10.0.0.1", "::ffff:10.0.0.1", "::1", "[0::1]", "fe80::1%eth0", "db.example", "::", "010.0.0.1"];
    for seed in 0..2000 {
        let rng = &mut Rng::new(seed);
        let draw = |_| {
            instance(
                pick(rng, &hosts),
                pick(rng, &[0, 1, 2]),
                pick(rng, &[0, 1, 9, u16::MAX]),
                pick(rng, &["", "a-", "a\0", "b"]),
            )
        };
        let instances: Vec<_> = (0..seed % 12).map(draw).collect();
        accepted(endpoints("web", &instances, &near("a-")));
    }
    let many: Vec<_> = (1..=10_005).map(|port| instance("", port, u16::MAX, &format!("{port:x<999}"))).collect();
    let many = endpoints("web", &many, &Settings::default());
    assert_eq!((many.omitted(), accepted(many).len()), (5, ENDPOINTS_MAX));
}

#[test]
fn targets_are_services_or_their_names_in_dns() {
    for (name, expected) in [
        ("web:443", Some(("web", None))),
        ("consul", Some(("consul", None))),
        ("shop.Cart", Some(("shop.Cart", None))),
        ("v1.Web.service.dc2.consul.:80", Some(("Web", Some("dc2")))),
        ("_web._tcp.service.dc1.consul", Some(("web", None))),
        ("web.connect.consul", None),
        ("", None),
    ] {
        let target = Target::parse(name, &Settings::default());
        assert_eq!(target.as_ref().map(|target| (target.service(), target.datacenter())), expected, "{name}");
    }
}

#[test]
fn instances_are_chosen_as_in_dns() {
    let mut all = [1, 2, 3, 4].map(|port| instance("", port, 9, ""));
    let check = |id, status| vec![Arc::new(Check { id, status, ..Check::default() })];
    all[1].checks = check("c".into(), Status::Warning);
    all[2].checks = check("c".into(), Status::Critical);
    all[3].checks = check(CheckId::maintenance_of("web"), Status::Critical);
    let first = Arc::make_mut(&mut all[0].service);
    first.tags.push("V1".to_owned());
    first.meta.insert("port-grpc".to_owned(), "90".to_owned());
    first.extension.ports.push(ServicePort { name: "grpc".to_owned(), port: 7, default: false });
    let mut settings = Settings::default();
    assert_eq!(accepted(endpoints("web", &all, &settings)), [(1, 9, 0), (2, 1, 0)]);
    assert_eq!(accepted(endpoints("v1.web.service.consul", &all, &settings)), [(1, 9, 0)]);
    assert_eq!(accepted(endpoints("web.service.grpc.port.consul", &all, &settings)), [(7, 9, 0)]);
    assert_eq!(accepted(endpoints("web:7", &all, &settings)), [(2, 1, 0), (7, 9, 0)]);
    assert_eq!(accepted(endpoints("web:90", &all, &settings)), [(2, 1, 0), (7, 9, 0)]);
    assert_eq!(accepted(endpoints("web:443", &all, &settings)), [(1, 9, 0), (2, 1, 0)]);
    assert_eq!(accepted(endpoints("web", &all[2..], &settings)), []);
    settings.only_passing = true;
    settings.unhealthy.insert("*".to_owned(), Unhealthy::All);
    assert_eq!(accepted(endpoints("web", &all, &settings)), [(1, 9, 0)]);
    assert_eq!(accepted(endpoints("web", &all[2..], &settings)), [(3, 1, 0)]);
}

#[test]
fn the_own_zone_comes_first_unless_it_is_too_small() {
    let with =
        |own, other| accepted(endpoints("web", &[instance("", 1, own, "a"), instance("", 2, other, "b")], &near("a")));
    assert_eq!(with(1, 1), [(1, 1, 0), (2, 1, 1)]);
    assert_eq!(with(1, 9), [(1, 1, 0), (2, 9, 0)]);
    assert_eq!(with(0, 1), [(2, 1, 0)]);
    assert_eq!(with(0, 0), [(1, 1, 0), (2, 1, 1)]);
    let mut all = [instance("", 1, 1, "a"), instance("", 2, 1, "a")];
    for (one, region) in all.iter_mut().zip(["", "other"]) {
        Arc::make_mut(&mut one.service).extension.locality = Some(Locality { region: region.to_owned(), ..zone("a") });
    }
    assert_eq!(accepted(endpoints("web", &all, &near("a"))), [(1, 1, 0), (2, 1, 1)]);
}

#[test]
fn the_service_and_the_node_must_be_readable() {
    struct Only(Resource);
    impl Authorizer for Only {
        fn allows(&self, _: Access, resource: Resource, _: &str) -> bool {
            resource == self.0
        }
    }
    for may in [Only(Resource::Service), Only(Resource::Node)] {
        assert_eq!(
            accepted(Endpoints::of(&Target::default(), &[instance("", 1, 1, "")], &Settings::default(), &may)),
            []
        );
    }
}

fn request(kind: Kind, names: &[&str]) -> DiscoveryRequest {
    let resource_names = names.iter().map(|&name| name.to_owned()).collect();
    DiscoveryRequest { type_url: format!("{TYPE_PREFIX}{}", kind.name()), resource_names, ..Default::default() }
}

/// The number of resources in each response.
fn exchange(session: &mut Session, request: &DiscoveryRequest) -> Vec<usize> {
    session.receive(&frame(request)).unwrap();
    std::iter::from_fn(|| session.response())
        .map(|bytes| DiscoveryResponse::decode(&bytes[5..]).unwrap().resources.len())
        .collect()
}

#[test]
fn listeners_and_clusters_are_sent_whole_when_their_names_change() {
    let session = &mut Session::default();
    for kind in [Kind::Listener, Kind::Cluster] {
        assert_eq!(exchange(session, &request(kind, &["a"])), [1]);
        assert_eq!(exchange(session, &request(kind, &["a", "b"])), [2]);
        assert!(exchange(session, &request(kind, &["b", "a", "a"])).is_empty());
        assert!(exchange(session, &request(kind, &[])).is_empty());
        assert_eq!(exchange(session, &request(kind, &["a"])), [1]);
    }
    assert!(exchange(session, &request(Kind::Secret, &["a"])).is_empty());
}

#[test]
fn endpoints_are_sent_once_they_are_known_and_again_only_if_they_change() {
    let session = &mut Session::default();
    let ack = request(Kind::Endpoints, &["a", "b"]);
    let at = |port| Some(endpoints("a", &[instance("", port, 1, "")], &Settings::default()));
    assert!(exchange(session, &ack).is_empty());
    session.update("a", at(1));
    session.update("b", at(1));
    assert_eq!(exchange(session, &ack), [1, 1]);
    session.update("a", at(1));
    session.update("b", None);
    let error_detail = Some(Detail { message: "no".to_owned() });
    let nack = DiscoveryRequest { response_nonce: "1".to_owned(), error_detail, ..ack };
    assert!(exchange(session, &nack).is_empty());
    assert!(session.rejections().eq([("a", "no")]));
    session.update("a", at(2));
    assert_eq!(exchange(session, &nack), [1]);
    assert_eq!(session.rejections().count(), 0, "the nonce is old");
}

#[test]
fn a_repeated_request_of_envoy_gets_the_endpoints_again() {
    for (agent, is_sent_again) in [("envoy", true), ("gRPC Go", false)] {
        let session = &mut Session::default();
        let node = Some(ClientNode { user_agent_name: agent.to_owned(), ..Default::default() });
        exchange(session, &DiscoveryRequest { node, ..request(Kind::Endpoints, &["a", "b"]) });
        for name in ["a", "b"] {
            session.update(name, Some(Endpoints::default()));
            assert!(session.response().is_some());
        }
        let ack = frame(&DiscoveryRequest { response_nonce: "2".to_owned(), ..request(Kind::Endpoints, &["a", "b"]) });
        assert_eq!([(); 3].map(|()| session.receive(&ack)), [Ok(false), Ok(false), Ok(is_sent_again)]);
        session.update("a", Some(Endpoints::default()));
        assert_eq!(session.response().is_some(), is_sent_again);
    }
}

#[test]
fn only_the_first_names_of_a_client_with_a_version_are_resumed() {
    for version in ["", "7"] {
        let session = &mut Session::default();
        for names in [&["a"][..], &["a", "b"]] {
            exchange(
                session,
                &DiscoveryRequest { version_info: version.to_owned(), ..request(Kind::Endpoints, names) },
            );
        }
        assert_eq!([session.is_resumed("a"), session.is_resumed("b")], [!version.is_empty(), false]);
    }
}

#[test]
fn bad_requests_are_refused() {
    let error = |request| Session::default().receive(&frame(&request)).unwrap_err();
    assert_eq!(error(request(Kind::Endpoints, &["a"; NAMES_MAX + 1])), RequestError::TooManyNames(NAMES_MAX));
    assert_eq!(error(request(Kind::Listener, &[&"a".repeat(NAME_MAX + 1)])), RequestError::LongName(NAME_MAX));
    let metadata = Some(Metadata { fields: [("token".to_owned(), Text::default())].into() });
    assert_eq!(
        error(DiscoveryRequest {
            node: Some(ClientNode { metadata, ..Default::default() }),
            ..request(Kind::Listener, &[])
        }),
        RequestError::TokenType
    );
}

#[test]
fn the_listener_of_java_is_closed_while_it_has_no_endpoints() {
    let session = &mut Session::default();
    let node = Some(ClientNode { user_agent_name: "gRPC Java".to_owned(), ..Default::default() });
    exchange(session, &DiscoveryRequest { node, ..request(Kind::Listener, &["a"]) });
    exchange(session, &request(Kind::Endpoints, &["a"]));
    for instances in [vec![], vec![instance("", 1, 1, "")]] {
        session.update("a", Some(endpoints("a", &instances, &Settings::default())));
        let second = std::iter::from_fn(|| session.response()).nth(1).unwrap();
        assert_eq!(DiscoveryResponse::decode(&second[5..]).unwrap().resources, [listener("a", instances.is_empty())]);
        session.update("a", None);
        assert_eq!(session.response(), None);
    }
}

#[test]
fn java_keeps_its_listener_after_a_reconnection_until_the_endpoints_are_known() {
    let session = &mut Session::default();
    let node = Some(ClientNode { user_agent_name: "gRPC Java".to_owned(), ..Default::default() });
    assert!(
        exchange(session, &DiscoveryRequest { node, version_info: "7".to_owned(), ..request(Kind::Listener, &["a"]) })
            .is_empty()
    );
    assert!(exchange(session, &request(Kind::Endpoints, &["a"])).is_empty());
    session.update("a", Some(Endpoints::default()));
    assert_eq!(std::iter::from_fn(|| session.response()).count(), 2);
}
