//! The server's side of one delta ADS stream.
//!
//! Updates make before they break: clusters, their endpoints, listeners and their routes are sent in this order, and a
//! cluster is removed only after the proxy has accepted listeners and routes without it.
//!
//! A proxy that rejects an inbound listener would go on with its old intentions. That listener is therefore sent again
//! alone, then without access logs, and finally removed.

use crate::proto::TYPE_PREFIX;
use crate::proto::discovery::{DeltaDiscoveryResponse, Resource};
use crate::request::{BadRequest, Request, frame};
use crate::resources::{Kind, Resources};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Bounds the memory of a stream, together with [`NAME_MAX`].
const NAMES_MAX: usize = 4096;
/// In bytes. Longer names and versions are ignored: no resource has one.
const NAME_MAX: usize = 1024;

/// The proxy has refused a response.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("Envoy rejected an update of {kind}, and {effect}: {reason}")]
pub struct Rejection {
    kind: &'static str,
    effect: &'static str,
    reason: String,
}

/// A response that the proxy has not answered yet.
struct InFlight {
    nonce: String,
    names: Vec<String>,
    removed: Vec<String>,
    retry: Option<Retry>,
}

/// What is sent next for an inbound listener that was in a rejected response.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Retry {
    Alone,
    WithoutLogs,
    Removal,
}

/// What the proxy wants and has of one type.
#[derive(Default)]
struct Subscription {
    is_started: bool,
    is_wildcard: bool,
    /// Envoy waits for a first response to a wildcard, even an empty one.
    is_answered: bool,
    names: BTreeSet<String>,
    /// The version that was last sent of each resource; empty if it must be sent again.
    versions: BTreeMap<String, String>,
    in_flight: Option<InFlight>,
    /// The resources of rejected responses. They are sent again with the next update.
    rejected: Vec<String>,
}

impl Subscription {
    fn wants(&self, name: &str) -> bool {
        self.is_wildcard || self.names.contains(name)
    }

    fn send_again(&mut self, name: &str) {
        if let Some(version) = self.versions.get_mut(name) {
            version.clear();
        }
    }
}

/// The state of one stream.
#[derive(Default)]
pub struct Session {
    subscriptions: [Subscription; 4],
    /// Nothing is sent before the first update, so that a proxy that reconnects keeps what it has.
    resources: Option<Resources>,
    /// By listener.
    retries: BTreeMap<String, Retry>,
    responses: u64,
}

impl Session {
    /// Applies a request of the proxy. Those for other types, such as secrets, are ignored.
    pub fn receive(&mut self, Request(request): Request) -> Result<Option<Rejection>, BadRequest> {
        let Some(kind) = Kind::of(&request.type_url) else { return Ok(None) };
        let answered = self.subscriptions[kind as usize].in_flight.take_if(|sent| sent.nonce == request.response_nonce);
        let rejection = answered.zip(request.error_detail).map(|(sent, error)| Rejection {
            kind: kind.name(),
            effect: self.reject(kind, sent),
            reason: error.message.chars().take(NAME_MAX).collect(),
        });
        let subscription = &mut self.subscriptions[kind as usize];
        let is_first = !std::mem::replace(&mut subscription.is_started, true);
        subscription.is_wildcard |= is_first && kind.child().is_some() && request.resource_names_subscribe.is_empty();
        for name in request.resource_names_unsubscribe {
            subscription.is_wildcard &= name != "*";
            subscription.names.remove(&name);
            subscription.versions.remove(&name);
        }
        for name in request.resource_names_subscribe.into_iter().filter(|name| name.len() <= NAME_MAX) {
            subscription.is_wildcard |= name == "*";
            subscription.send_again(&name);
            subscription.names.insert(name);
        }
        if is_first {
            subscription.versions = request.initial_resource_versions;
            subscription.versions.retain(|name, version| name.len().max(version.len()) <= NAME_MAX);
        }
        if subscription.names.len() > NAMES_MAX || (is_first && subscription.versions.len() > NAMES_MAX) {
            return Err(BadRequest::TooManyNames(NAMES_MAX));
        }
        Ok(rejection)
    }

    /// Notes a rejected response, and returns what follows from it.
    fn reject(&mut self, kind: Kind, sent: InFlight) -> &'static str {
        let mut effect = "keeps its previous configuration";
        let inbound = self.resources.as_ref().filter(|_| kind == Kind::Listener).map(|resources| &resources.inbound);
        for (name, variant) in sent.names.iter().filter_map(|name| inbound?.get_key_value(name)) {
            let retry;
            (retry, effect) = match sent.retry {
                None => (Retry::Alone, effect),
                Some(Retry::Alone) if variant.is_some() => {
                    (Retry::WithoutLogs, "gets the listener without access logs")
                }
                Some(_) => (Retry::Removal, "the listener is closed, as its intentions would be outdated"),
            };
            self.retries.insert(name.clone(), retry);
        }
        let subscription = &mut self.subscriptions[kind as usize];
        // The removals may have been rejected with the rest, and are repeated without it.
        if !sent.names.is_empty() {
            subscription.versions.extend(sent.removed.into_iter().map(|name| (name, String::new())));
        }
        subscription.rejected.extend(sent.names);
        effect
    }

    /// Sets the configuration that the proxy should have.
    pub fn update(&mut self, resources: Resources) {
        self.resources = Some(resources);
        for subscription in &mut self.subscriptions {
            for name in std::mem::take(&mut subscription.rejected) {
                subscription.send_again(&name);
            }
        }
    }

    /// The next response in gRPC's framing. Call it after each request and update until it returns `None`.
    pub fn response(&mut self) -> Option<Bytes> {
        self.next().as_ref().map(frame)
    }

    fn next(&mut self) -> Option<DeltaDiscoveryResponse> {
        if let Some(response) = self.retry() {
            return Some(response);
        }
        // Envoy acknowledges a cluster only once it has its endpoints, so these must not wait for that.
        if let Some(response) = self.send(Kind::Cluster, false).or_else(|| self.send(Kind::Endpoints, false)) {
            return Some(response);
        }
        if !self.is_settled(Kind::Cluster) {
            return None;
        }
        // A listener is removed at once, since a new one may need its port.
        if let Some(response) = self.send(Kind::Listener, true).or_else(|| self.send(Kind::Routes, true)) {
            return Some(response);
        }
        let [.., listeners, routes] = &self.subscriptions;
        let is_accepted = listeners.is_started && listeners.rejected.is_empty() && routes.rejected.is_empty();
        if !is_accepted || !self.is_settled(Kind::Listener) {
            return None;
        }
        self.send(Kind::Cluster, true).or_else(|| self.send(Kind::Endpoints, true))
    }

    fn retry(&mut self) -> Option<DeltaDiscoveryResponse> {
        let (resources, kind) = (self.resources.as_ref()?, Kind::Listener);
        if self.subscriptions[kind as usize].in_flight.is_some() {
            return None;
        }
        let (name, retry) = self.retries.pop_first()?;
        let current = resources.all(kind).get(&name);
        let encoded = match retry {
            Retry::Alone => current,
            Retry::WithoutLogs => resources.inbound.get(&name).and_then(Option::as_ref).or(current),
            Retry::Removal => None,
        };
        let resources = Vec::from_iter(encoded.map(|encoded| encoded.resource(&name)));
        let removed = Vec::from_iter(encoded.is_none().then_some(name));
        Some(self.respond(kind, resources, removed, Some(retry)))
    }

    fn respond(
        &mut self,
        kind: Kind,
        resources: Vec<Resource>,
        removed: Vec<String>,
        retry: Option<Retry>,
    ) -> DeltaDiscoveryResponse {
        self.responses += 1;
        let nonce = self.responses.to_string();
        let names = resources.iter().map(|resource| resource.name.clone()).collect();
        self.subscriptions[kind as usize].in_flight =
            Some(InFlight { nonce: nonce.clone(), names, removed: removed.clone(), retry });
        let type_url = format!("{TYPE_PREFIX}{}", kind.name());
        DeltaDiscoveryResponse { resources, type_url, nonce, removed_resources: removed }
    }

    /// Whether the proxy has answered everything about these resources and their children.
    fn is_settled(&self, kind: Kind) -> bool {
        let (Some(resources), Some(child)) = (&self.resources, kind.child()) else { return false };
        let (parents, children) = (&self.subscriptions[kind as usize], &self.subscriptions[child as usize]);
        let wanted = resources.all(kind).iter().filter(|(name, _)| parents.wants(name));
        // The children of a rejected resource are never requested.
        let mut needed = wanted.filter(|(name, _)| !parents.rejected.contains(name)).flat_map(|(_, one)| &one.children);
        parents.in_flight.is_none() && children.in_flight.is_none() && needed.all(|name| children.wants(name))
    }

    /// The differences of one type, if there are any and the previous response has been answered.
    fn send(&mut self, kind: Kind, with_removals: bool) -> Option<DeltaDiscoveryResponse> {
        let current = self.resources.as_ref()?.all(kind);
        let subscription = &mut self.subscriptions[kind as usize];
        if subscription.in_flight.is_some() {
            return None;
        }
        let changed: Vec<_> = current
            .iter()
            .filter(|(name, one)| subscription.wants(name) && subscription.versions.get(*name) != Some(&one.version))
            .collect();
        let removed = subscription.versions.keys().filter(|name| with_removals && !current.contains_key(*name));
        let removed_resources: Vec<String> = removed.cloned().collect();
        if changed.is_empty() && removed_resources.is_empty() && (subscription.is_answered || !subscription.is_wildcard)
        {
            return None;
        }
        subscription.is_answered = true;
        for name in &removed_resources {
            subscription.versions.remove(name);
        }
        let mut resources = Vec::new();
        for (name, encoded) in changed {
            self.subscriptions[kind as usize].versions.insert(name.clone(), encoded.version.clone());
            // Envoy creates a changed resource anew, and waits for its children without requesting them.
            if let Some(child) = kind.child() {
                encoded.children.iter().for_each(|name| self.subscriptions[child as usize].send_again(name));
            }
            resources.push(encoded.resource(name));
        }
        Some(self.respond(kind, resources, removed_resources, None))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::discovery::{DeltaDiscoveryRequest, Status};
    use crate::proto::route::RouteConfiguration;
    use Kind::{Cluster, Endpoints, Listener, Routes};

    /// One listener with routes, and these clusters. The numbers stand for the contents of a cluster and its endpoints.
    fn resources(clusters: &[(&str, u8, u8)]) -> Resources {
        let content = |name: String| RouteConfiguration { name, ..Default::default() };
        let mut resources = Resources::default();
        for (name, cluster, endpoints) in clusters {
            resources.add(Cluster, name, &content(cluster.to_string()), vec![(*name).to_owned()]);
            resources.add(Endpoints, name, &content(endpoints.to_string()), Vec::new());
        }
        resources.add(Listener, "l", &content(String::new()), vec!["r".to_owned()]);
        resources.add(Routes, "r", &content(clusters.iter().map(|cluster| cluster.0).collect()), Vec::new());
        resources
    }

    fn request(kind: Kind, names: &[&str]) -> DeltaDiscoveryRequest {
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
            let response_nonce = self.subscriptions[kind as usize].in_flight.as_ref().unwrap().nonce.clone();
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
    fn rejected_routes_keep_their_clusters_and_wait_for_the_next_update() {
        let mut session = running();
        session.update(resources(&[("a", 1, 1)]));
        assert_eq!(session.sent(), ["Routes +r"]);
        assert!(session.answer(Routes, Some("bad regex")).unwrap().to_string().ends_with("bad regex"));
        assert!(session.sent().is_empty());
        session.update(resources(&[("a", 1, 1)]));
        assert_eq!(session.sent(), ["Routes +r"]);
    }

    #[test]
    fn a_rejected_inbound_listener_is_sent_alone_then_without_logs_and_then_removed() {
        let (mut session, mut next) = (running(), resources(&[("a", 1, 1), ("b", 1, 1)]));
        for name in ["in", "out"] {
            next.add(Listener, name, &RouteConfiguration::default(), Vec::new());
        }
        next.inbound.insert("in".to_owned(), next.all(Listener).get("l").cloned());
        session.update(next.clone());
        for expected in ["Listener +in +out", "Listener +in", "Listener +in"] {
            assert_eq!(session.sent(), [expected]);
            assert!(session.answer(Listener, Some("bad")).is_some());
        }
        assert_eq!(session.sent(), ["Listener -in"]);
        session.accept(&[Listener]);
        assert!(session.sent().is_empty());

        // The fault of another listener does not close it.
        session.update(next);
        assert_eq!(session.sent(), ["Listener +in +out"]);
        assert!(session.answer(Listener, Some("address in use")).is_some());
        assert_eq!(session.sent(), ["Listener +in"]);
        session.accept(&[Listener]);
        assert!(session.sent().is_empty());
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
    fn a_proxy_that_reconnects_gets_only_what_has_changed() {
        let (old, mut session) = (running(), Session::default());
        session.update(resources(&[("a", 1, 1), ("b", 1, 2)]));
        for (kind, names) in [(Cluster, &[][..]), (Endpoints, &["a", "b"])] {
            let initial_resource_versions = old.subscriptions[kind as usize].versions.clone();
            let request = DeltaDiscoveryRequest { initial_resource_versions, ..request(kind, names) };
            session.receive(Request(request)).unwrap();
        }
        assert_eq!(session.sent(), ["Cluster", "Endpoints +b"]);
    }

    #[test]
    fn subscriptions_are_bounded() {
        let names: Vec<String> = (0..=NAMES_MAX).map(|number| number.to_string()).collect();
        let request = DeltaDiscoveryRequest { resource_names_subscribe: names, ..request(Endpoints, &[]) };
        assert_eq!(Session::default().receive(Request(request)), Err(BadRequest::TooManyNames(NAMES_MAX)));
    }
}
