use super::subscription::NAMES_MAX;
use super::*;
use crate::proto::discovery::{DeltaDiscoveryRequest, Status};
use crate::proto::route::RouteConfiguration;
use crate::resources::EncodedResource;
use Kind::{Cluster, Endpoints, Listener, Routes};

/// One listener with routes, and these clusters. The numbers stand for the contents of a cluster and its endpoints.
fn resources(clusters: &[(&str, u8, u8)]) -> Resources {
    let content = |name: String| RouteConfiguration { name, ..Default::default() };
    let mut resources = Resources::default();
    for (name, cluster, endpoints) in clusters {
        resources.add(Cluster, name, EncodedResource::new(&content(cluster.to_string()))).children =
            vec![(*name).to_owned()];
        resources.add(Endpoints, name, EncodedResource::new(&content(endpoints.to_string())));
    }
    resources.add(Listener, "l", EncodedResource::new(&content(String::new()))).children = vec!["r".to_owned()];
    resources.add(Routes, "r", EncodedResource::new(&content(clusters.iter().map(|cluster| cluster.0).collect())));
    resources
}

pub(super) fn request(kind: Kind, names: &[&str]) -> DeltaDiscoveryRequest {
    DeltaDiscoveryRequest {
        type_url: format!("{TYPE_PREFIX}{}", kind.name()),
        resource_names_subscribe: names.iter().map(|name| (*name).to_owned()).collect(),
        ..Default::default()
    }
}

impl Session {
    fn subscribe(&mut self, kind: Kind, names: &[&str]) {
        assert_eq!(self.receive(Request(request(kind, names))), Ok(None));
    }

    fn answer(&mut self, kind: Kind, error: Option<&str>) -> Option<Rejection> {
        let response_nonce = self.subscriptions[kind as usize].nonce();
        let error_detail = error.map(|message| Status { message: message.to_owned() });
        self.receive(Request(DeltaDiscoveryRequest { response_nonce, error_detail, ..request(kind, &[]) })).unwrap()
    }

    fn accept(&mut self, kinds: &[Kind]) {
        kinds.iter().for_each(|kind| assert_eq!(self.answer(*kind, None), None));
    }

    /// All responses that are due, such as `Cluster +a -b`.
    fn sent(&mut self) -> Vec<String> {
        let show = |response: DeltaDiscoveryResponse| {
            let added = response.resources.iter().map(|resource| format!(" +{}", resource.name));
            let removed = response.removed_resources.iter().map(|name| format!(" -{name}"));
            format!("{:?}{}", Kind::of(&response.type_url).unwrap(), added.chain(removed).collect::<String>())
        };
        std::iter::from_fn(|| self.next()).map(show).collect()
    }
}

/// A proxy that has accepted the clusters `a` and `b`.
fn running() -> Session {
    let mut session = Session::default();
    session.subscribe(Cluster, &[]);
    session.subscribe(Listener, &[]);
    assert!(session.sent().is_empty(), "nothing is known yet");
    session.update(resources(&[("a", 1, 1), ("b", 1, 1)]));
    assert_eq!(session.sent(), ["Cluster +a +b"]);
    session.subscribe(Endpoints, &["a", "b"]);
    assert_eq!(session.sent(), ["Endpoints +a +b"]);
    session.accept(&[Cluster, Endpoints]);
    assert_eq!(session.sent(), ["Listener +l"]);
    session.subscribe(Routes, &["r"]);
    assert_eq!(session.sent(), ["Routes +r"]);
    session.accept(&[Listener, Routes]);
    assert!(session.sent().is_empty());
    session
}

#[test]
fn a_change_of_instances_sends_only_their_endpoints_and_one_response_at_a_time() {
    let mut session = running();
    session.update(resources(&[("a", 1, 2), ("b", 1, 1)]));
    assert_eq!(session.sent(), ["Endpoints +a"]);
    session.update(resources(&[("a", 1, 2), ("b", 1, 2)]));
    assert!(session.sent().is_empty());
    session.accept(&[Endpoints]);
    assert_eq!(session.sent(), ["Endpoints +b"]);
}

#[test]
fn endpoints_are_sent_again_for_a_changed_cluster_or_a_repeated_subscription() {
    let mut session = running();
    session.update(resources(&[("a", 2, 1), ("b", 1, 1)]));
    assert_eq!(session.sent(), ["Cluster +a", "Endpoints +a"]);
    session.accept(&[Cluster, Endpoints]);
    session.subscribe(Endpoints, &["b"]);
    assert_eq!(session.sent(), ["Endpoints +b"]);
}

#[test]
fn routes_move_only_to_a_cluster_with_endpoints_and_the_old_one_goes_last() {
    let mut session = running();
    session.update(resources(&[("a", 1, 1), ("c", 1, 1)]));
    assert_eq!(session.sent(), ["Cluster +c"]);
    session.accept(&[Cluster]);
    assert!(session.sent().is_empty());
    session.subscribe(Endpoints, &["c"]);
    assert_eq!(session.sent(), ["Endpoints +c"]);
    session.accept(&[Endpoints]);
    assert_eq!(session.sent(), ["Routes +r"]);
    session.accept(&[Routes]);
    assert_eq!(session.sent(), ["Cluster -b"]);
    session.accept(&[Cluster]);
    assert_eq!(session.sent(), ["Endpoints -b"]);
}

#[test]
fn a_rejected_cluster_does_not_hold_back_listeners() {
    let mut session = running();
    session.update(resources(&[("a", 1, 1), ("b", 1, 1), ("c", 1, 1)]));
    assert_eq!(session.sent(), ["Cluster +c"]);
    assert!(session.answer(Cluster, Some("bad")).is_some());
    assert_eq!(session.sent(), ["Routes +r"]);
}

#[test]
fn a_proxy_that_reconnects_gets_no_unchanged_cluster() {
    let old = running().resources.unwrap();
    let mut session = Session::default();
    session.update(resources(&[("a", 1, 1), ("b", 1, 2)]));
    for (kind, names) in [(Cluster, &[][..]), (Endpoints, &["a", "b"])] {
        let initial_resource_versions =
            old.all(kind).iter().map(|(name, one)| (name.clone(), one.version.clone())).collect();
        let request = DeltaDiscoveryRequest { initial_resource_versions, ..request(kind, names) };
        session.receive(Request(request)).unwrap();
    }
    assert_eq!(session.sent(), ["Cluster", "Endpoints +a +b"]);
}

#[test]
fn subscriptions_are_bounded() {
    let names: Vec<String> = (0..=NAMES_MAX).map(|number| number.to_string()).collect();
    let request = DeltaDiscoveryRequest { resource_names_subscribe: names, ..request(Endpoints, &[]) };
    assert_eq!(Session::default().receive(Request(request)), Err(RequestError::TooManyNames(NAMES_MAX)));
}

#[test]
fn rejected_routes_hold_back_no_removal_and_are_sent_again_with_backoff() {
    let mut session = running();
    session.update(resources(&[("a", 1, 1)]));
    assert_eq!(session.sent(), ["Routes +r"]);
    assert!(session.answer(Routes, Some("bad regex")).unwrap().to_string().ends_with("bad regex"));
    assert_eq!(session.sent(), ["Cluster -b"]);
    session.accept(&[Cluster]);
    assert_eq!(session.sent(), ["Endpoints -b"]);
    session.accept(&[Endpoints]);
    let retries = (1..30).filter(|_| {
        session.tick();
        session.sent() == ["Routes +r"] && session.answer(Routes, Some("bad regex")).is_none()
    });
    assert_eq!(Vec::from_iter(retries), [1, 2, 4, 8, 16, 24]);
}

#[test]
fn provisional_resources_replace_none_from_an_earlier_stream() {
    let mut session = Session::default();
    let mut unknown = resources(&[("a", 1, 0), ("b", 1, 0)]);
    for (kind, names) in [(Cluster, &[][..]), (Endpoints, &["a", "b"])] {
        let initial_resource_versions = [("a".to_owned(), "earlier".to_owned())].into();
        session.receive(Request(DeltaDiscoveryRequest { initial_resource_versions, ..request(kind, names) })).unwrap();
    }
    unknown.mark_provisional("a");
    unknown.mark_provisional("b");
    session.update(unknown);
    assert_eq!(session.sent(), ["Cluster +b", "Endpoints +b"]);
    session.accept(&[Cluster, Endpoints]);
    session.update(resources(&[("a", 1, 0), ("b", 1, 0)]));
    assert_eq!(session.sent(), ["Cluster +a", "Endpoints +a"]);
}

#[test]
fn an_inherited_cluster_without_endpoints_holds_back_no_listener() {
    let mut session = Session::default();
    let mut unknown = resources(&[("a", 1, 0)]);
    let initial_resource_versions = [("a".to_owned(), "by host name".to_owned())].into();
    session.receive(Request(DeltaDiscoveryRequest { initial_resource_versions, ..request(Cluster, &[]) })).unwrap();
    session.subscribe(Listener, &[]);
    unknown.mark_provisional("a");
    session.update(unknown);
    assert_eq!(session.sent(), ["Cluster"]);
    session.accept(&[Cluster]);
    assert_eq!(session.sent(), ["Listener +l"]);
}

#[test]
fn neither_another_mistake_nor_a_retry_interrupts_a_good_service() {
    let mut session = running();
    for count in 1..6 {
        let part =
            |at| RouteConfiguration { name: if at < count { "-" } else { "+" }.to_owned(), ..Default::default() };
        let parts = ["g", "a", "f", "b", "e", "c", "d"].into_iter().zip((0..).map(part));
        let mut next = resources(&[("a", 1, 1), ("b", 1, 1)]);
        *next.get_mut(Routes, "r").unwrap() = EncodedResource::with_parts(&RouteConfiguration::default(), parts);
        session.update(next);
        for _ in 0..2 {
            let mut accepted = Vec::new();
            while let Some(mut response) = session.next() {
                let bytes = response.resources.remove(0).resource.unwrap().value;
                let error = bytes.contains(&b'-').then_some("bad");
                accepted.extend(error.is_none().then(|| String::from_utf8_lossy(&bytes).matches('+').count()));
                session.answer(Routes, error);
            }
            accepted.dedup();
            assert_eq!(accepted, [7 - count]);
            session.tick();
        }
    }
    assert!(session.rejections().next().unwrap().to_string().contains(r#"["a", "b", "e", "f", "g"]"#));
}

#[test]
fn a_filter_follows_its_cluster_which_outlasts_the_requests_that_use_it() {
    let with_filter = |clusters: &[(&str, u8, u8)], is_authorized: bool| {
        let mut resources = resources(clusters);
        let content = RouteConfiguration { name: is_authorized.to_string(), ..Default::default() };
        resources.add(Kind::Filter, "f", EncodedResource::new(&content)).needs_clusters = true;
        if is_authorized {
            resources.add(Cluster, "judge", EncodedResource::new(&content));
            resources.delay_removal("judge");
        }
        resources
    };
    let clusters = [("a", 1, 1), ("b", 1, 1)];
    let mut session = running();
    session.subscribe(Kind::Filter, &["f"]);
    session.update(with_filter(&clusters, true));
    assert_eq!(session.sent(), ["Cluster +judge"]);
    session.accept(&[Cluster]);
    assert_eq!(session.sent(), ["Filter +f"]);
    session.accept(&[Kind::Filter]);
    session.update(with_filter(&clusters, false));
    assert_eq!(session.sent(), ["Filter +f"]);
    session.accept(&[Kind::Filter]);
    for _ in 0..RETIREMENT_TICKS {
        session.update(with_filter(&clusters, false));
        assert_eq!(session.sent(), [""; 0]);
        session.tick();
    }
    assert_eq!(session.sent(), ["Cluster -judge"]);
}
