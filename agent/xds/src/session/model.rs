//! Tests the session against a model of Envoy, with seeded delays, rejections and reconnections.
//!
//! A changed cluster or listener warms until its endpoints or routes (its child) arrive, without a timeout, and no
//! request for clusters is sent meanwhile. If a response has a bad resource, any of its other resources may apply.

use super::tests::request;
use super::*;
use crate::proto::discovery::{DeltaDiscoveryRequest, Resource, Status};
use crate::proto::route::{RouteConfiguration, VirtualHost};
use crate::resources::{EncodedResource, Variant};
use lictor_base::rng::Rng;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const PARENTS: [Kind; 2] = [Kind::Cluster, Kind::Listener];
const SERVICES: [&str; 5] = ["v", "w", "x", "y", "z"];
const BAD: &str = "0";

/// A random configuration. Each parent has its child's name. Contents have few values, so that changes undo each other.
fn configuration(rng: &mut Rng) -> Resources {
    let mut resources = Resources::default();
    for (parent, name) in PARENTS.into_iter().flat_map(|kind| ["a", "b", "c"].map(|name| (kind, name))) {
        let [own, child, parts @ ..] = [(); 7].map(|()| RouteConfiguration {
            virtual_hosts: vec![VirtualHost::for_any_domain(&rng.below(4).to_string(), Vec::new())],
            ..Default::default()
        });
        if rng.below(4) > 0 {
            let encoded = resources.add(parent, name, EncodedResource::new(&own));
            encoded.children = vec![name.to_owned()];
            encoded.restricts = parent == Kind::Listener;
            resources.add(
                parent.child().unwrap(),
                name,
                EncodedResource::with_parts(&child, SERVICES.into_iter().zip(parts)),
            );
        }
    }
    resources
}

#[derive(Default)]
struct Model {
    session: Session,
    responses: VecDeque<DeltaDiscoveryResponse>,
    requests: VecDeque<DeltaDiscoveryRequest>,
    paused: Vec<DeltaDiscoveryRequest>,
    versions: [BTreeMap<String, String>; 4],
    /// The clusters and listeners that wait for their endpoints or routes, indexed by the `Kind` that they wait for.
    warming: [BTreeSet<String>; 4],
    /// Whether Envoy now accepts the resources that it rejected, as when a missing file has appeared.
    accepts_all: bool,
}

impl Model {
    fn accepts(&self, resource: &Resource) -> bool {
        let content = RouteConfiguration::decode(&resource.resource.as_ref().unwrap().value[..]).unwrap();
        self.accepts_all || content.virtual_hosts.iter().all(|host| host.name != BAD)
    }

    fn send(&mut self, request: DeltaDiscoveryRequest) {
        if Kind::of(&request.type_url) == Some(Kind::Cluster) {
            self.paused.push(request)
        } else {
            self.requests.push_back(request)
        }
        if self.warming[Kind::Endpoints as usize].is_empty() {
            self.requests.extend(self.paused.drain(..));
        }
    }

    fn connect(&mut self) {
        self.session = Session { resources: self.session.resources.take(), ..Session::default() };
        (self.requests, self.responses, self.paused) = Default::default();
        for parent in PARENTS {
            let children = self.versions[parent as usize].keys().cloned().collect();
            for (kind, resource_names_subscribe) in [(parent, Vec::new()), (parent.child().unwrap(), children)] {
                let initial_resource_versions = self.versions[kind as usize].clone();
                self.send(DeltaDiscoveryRequest {
                    resource_names_subscribe,
                    initial_resource_versions,
                    ..request(kind, &[])
                });
            }
        }
    }

    fn apply(&mut self, response: DeltaDiscoveryResponse, rng: &mut Rng) {
        let kind = Kind::of(&response.type_url).unwrap();
        let is_accepted = response.resources.iter().all(|resource| self.accepts(resource));
        for name in response.removed_resources.into_iter().filter(|_| is_accepted || rng.below(2) == 0) {
            self.warming[kind.child().unwrap_or(kind) as usize].remove(&name);
            if let Some(child) = kind.child().filter(|_| self.versions[kind as usize].remove(&name).is_some()) {
                self.versions[child as usize].remove(&name);
                self.send(DeltaDiscoveryRequest { resource_names_unsubscribe: vec![name], ..request(child, &[]) });
            }
        }
        for resource in &response.resources {
            let Resource { name, version, .. } = resource;
            self.warming[kind as usize].remove(name);
            let is_watched = kind.child().is_some() || self.versions[kind as usize - 1].contains_key(name);
            if !is_watched || !self.accepts(resource) || (!is_accepted && rng.below(2) == 0) {
                continue;
            }
            let old = self.versions[kind as usize].insert(name.clone(), version.clone());
            if let Some(child) = kind.child().filter(|_| old.as_ref() != Some(version)) {
                self.warming[child as usize].insert(name.clone());
                if old.is_none() {
                    self.send(request(child, &[name]));
                }
            }
        }
        let error_detail = (!is_accepted).then(Status::default);
        self.send(DeltaDiscoveryRequest { response_nonce: response.nonce, error_detail, ..request(kind, &[]) });
    }

    /// Delivers at most one message, and returns whether any was on its way.
    fn step(&mut self, rng: &mut Rng) -> bool {
        self.responses.extend(std::iter::from_fn(|| self.session.next()));
        let is_busy = !self.responses.is_empty() || !self.requests.is_empty();
        if rng.below(2) == 0 {
            self.requests
                .pop_front()
                .into_iter()
                .for_each(|request| drop(self.session.receive(Request(request)).unwrap()));
        } else if let Some(response) = self.responses.pop_front() {
            self.apply(response, rng);
        }
        is_busy
    }

    /// Runs until idle, then asserts that nothing warms, nothing removed remains, and only rejected parts are missing.
    fn settle(&mut self, rng: &mut Rng, seed: u64) {
        assert!((0..10_000).any(|_| !self.step(rng)), "seed {seed}: no end");
        assert!(self.warming.iter().all(BTreeSet::is_empty), "seed {seed}: {:?} warm", self.warming);
        let resources = self.session.resources.as_ref().unwrap();
        let mut rejected = 0;
        for (kind, versions) in Kind::ALL.into_iter().zip(&self.versions) {
            assert!(
                versions.keys().all(|name| resources.all(kind).contains_key(name)),
                "seed {seed}: {kind:?} remains"
            );
            for (name, encoded) in resources.all(kind) {
                if kind.child().is_none() && !self.versions[kind as usize - 1].contains_key(name) {
                    continue;
                }
                let hosts = RouteConfiguration::decode(&encoded.message.value[..]).unwrap().virtual_hosts;
                let bad = SERVICES.into_iter().zip(&hosts[1..]).filter(|(_, host)| host.name == BAD);
                let best = [Variant::Whole, Variant::Without(bad.map(|(service, _)| service.to_owned()).collect())]
                    .into_iter()
                    .map(|variant| encoded.resource(name, &variant))
                    .find(|resource| self.accepts(resource))
                    .map(|resource| resource.version);
                rejected += usize::from(best.as_ref() != Some(&encoded.version));
                if best.is_some() || encoded.restricts {
                    assert_eq!(versions.get(name), best.as_ref(), "seed {seed}: {kind:?} {name}");
                }
            }
        }
        assert_eq!(self.session.rejections().count(), rejected, "seed {seed}");
    }
}

#[test]
fn envoy_ends_with_all_that_it_accepts() {
    for seed in 0..500 {
        let mut model = Model::default();
        let rng = &mut Rng::new(seed);
        model.connect();
        model.session.update(configuration(rng));
        for _ in 0..500 {
            match rng.below(150) {
                0 => model.connect(),
                1..6 => model.session.update(configuration(rng)),
                6..10 => model.session.tick(),
                10 => model.settle(rng, seed),
                _ => drop(model.step(rng)),
            }
        }
        model.settle(rng, seed);
        model.accepts_all = true;
        (0..8).for_each(|_| model.session.tick());
        model.settle(rng, seed);
    }
}
