//! Decides which resources to send to one Envoy on its delta ADS stream, and in which order.
//!
//! New resources arrive before old ones go: clusters, their endpoints, listeners and their routes are sent in this
//! order, and a cluster is removed only after the proxy has responded to filters, listeners and routes without it.
//! Certificates and HTTP intentions are sent at once.

#[cfg(test)]
mod model;
mod subscription;
#[cfg(test)]
mod tests;

use crate::generator::non_default;
use crate::proto::TYPE_PREFIX;
use crate::proto::discovery::DeltaDiscoveryResponse;
use crate::request::{Request, RequestError, frame};
use crate::resources::{Kind, Resources};
use bytes::Bytes;
use std::collections::BTreeMap;
use subscription::{Scope, Subscription};

/// Ticks (about a minute) for which an unused cluster is kept, so that requests to an authorization server can finish.
const RETIREMENT_TICKS: u32 = 20;

/// The proxy has refused a resource.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Envoy rejected {name:?} from {origin}, and {effect}: {reason}")]
pub struct Rejection {
    name: String,
    origin: String,
    effect: String,
    reason: String,
}

/// The state of one stream.
#[derive(Default)]
pub struct Session {
    subscriptions: [Subscription; Kind::ALL.len()],
    /// The desired configuration. Nothing is sent while it is `None`, so that a proxy that reconnects keeps its own.
    resources: Option<Resources>,
    /// The clusters in `resources` that are only kept for requests in progress, with the ticks until their removal.
    retired: BTreeMap<String, u32>,
    responses: u64,
}

impl Session {
    /// Applies a request of the proxy, and returns a rejection if it is new. Requests for other types are ignored.
    pub fn receive(&mut self, Request(request): Request) -> Result<Option<Rejection>, RequestError> {
        let Some(kind) = Kind::of(&request.type_url) else { return Ok(None) };
        let subscription = &mut self.subscriptions[kind as usize];
        let current = self.resources.as_ref().map(|resources| resources.all(kind));
        let rejection = subscription.acknowledge(&request, current);
        subscription.subscribe(kind, request)?;
        Ok(rejection)
    }

    /// Sets the configuration that the proxy should have.
    pub fn update(&mut self, mut resources: Resources) {
        self.retired.retain(|name, _| !resources.all(Kind::Cluster).contains_key(name));
        for (name, encoded) in self.resources.iter().flat_map(|previous| previous.all(Kind::Cluster)) {
            if encoded.is_removed_late && !resources.all(Kind::Cluster).contains_key(name) {
                self.retired.entry(name.clone()).or_insert(RETIREMENT_TICKS);
                resources.add(Kind::Cluster, name, encoded.clone());
            }
        }
        for kind in Kind::ALL {
            self.subscriptions[kind as usize].update(resources.all(kind));
        }
        self.resources = Some(resources);
    }

    /// Advances the timers; call it every few seconds. Rejected resources are resent after a growing number of ticks.
    pub fn tick(&mut self) {
        self.subscriptions.iter_mut().for_each(Subscription::tick);
        let Some(resources) = &mut self.resources else { return };
        self.retired.values_mut().for_each(|ticks| *ticks -= 1);
        for (name, _) in self.retired.extract_if(.., |_, ticks| *ticks == 0) {
            resources.remove(Kind::Cluster, &name);
        }
    }

    /// The rejections that are not resolved yet.
    pub fn rejections(&self) -> impl Iterator<Item = &Rejection> {
        self.subscriptions.iter().flat_map(Subscription::rejections)
    }

    /// Whether the proxy is known to have no listener that enforces intentions.
    pub fn is_closed_to_clients(&self) -> bool {
        let listeners = &self.subscriptions[Kind::Listener as usize];
        listeners.is_started() && listeners.is_idle() && listeners.with_intentions().is_empty()
    }

    /// The response that removes the proxy's listeners that enforce intentions, if any. It reveals no new names.
    pub fn close_to_clients(&mut self) -> Option<Bytes> {
        let removed_resources = non_default(self.subscriptions[Kind::Listener as usize].with_intentions())?;
        Some(frame(&self.respond(Kind::Listener, DeltaDiscoveryResponse { removed_resources, ..Default::default() })))
    }

    /// The next response in gRPC's framing. Call it after each request, update and tick until it returns `None`.
    pub fn response(&mut self) -> Option<Bytes> {
        self.next().as_ref().map(frame)
    }

    fn next(&mut self) -> Option<DeltaDiscoveryResponse> {
        // Envoy acknowledges a cluster only once it has its endpoints and certificates, so send those without waiting.
        let first = [
            (Kind::Secret, Scope::All),
            (Kind::Filter, Scope::Independent),
            (Kind::Cluster, Scope::Changes),
            (Kind::Endpoints, Scope::Changes),
        ];
        if let Some(response) = first.into_iter().find_map(|(kind, scope)| self.send(kind, scope)) {
            return Some(response);
        }
        if !self.is_settled(Kind::Cluster) {
            return None;
        }

        // A listener is removed at once, since a new one may need its port.
        let users = [(Kind::Filter, Scope::Changes), (Kind::Listener, Scope::All), (Kind::Routes, Scope::All)];
        if let Some(response) = users.into_iter().find_map(|(kind, scope)| self.send(kind, scope)) {
            return Some(response);
        }

        let has_filters = self.subscriptions[Kind::Filter as usize].is_idle();
        if !self.subscriptions[Kind::Listener as usize].is_started() || !self.is_settled(Kind::Listener) || !has_filters
        {
            return None;
        }
        [Kind::Cluster, Kind::Endpoints, Kind::Filter].into_iter().find_map(|kind| self.send(kind, Scope::All))
    }

    /// Whether the proxy has acknowledged or rejected all responses for these resources and their children.
    fn is_settled(&self, kind: Kind) -> bool {
        let (Some(resources), Some(child)) = (&self.resources, kind.child()) else { return false };
        let parents = &self.subscriptions[kind as usize];
        let children = &self.subscriptions[child as usize];
        // Wait only for the children of delivered resources: Envoy may never request the others.
        let accepted = resources.all(kind).iter().filter(|(name, encoded)| parents.is_delivered(name, encoded));
        parents.is_idle()
            && children.is_idle()
            && accepted.flat_map(|(_, encoded)| &encoded.children).all(|name| children.wants(name))
    }

    fn send(&mut self, kind: Kind, scope: Scope) -> Option<DeltaDiscoveryResponse> {
        let current = self.resources.as_ref()?.all(kind);
        let response = self.subscriptions[kind as usize].differences(current, scope)?;
        // Envoy creates a changed resource anew, and waits for its children without requesting them.
        if let Some(child) = kind.child() {
            for name in response.resources.iter().flat_map(|sent| &current[&sent.name].children) {
                self.subscriptions[child as usize].send_again(name);
            }
        }
        Some(self.respond(kind, response))
    }

    fn respond(&mut self, kind: Kind, mut response: DeltaDiscoveryResponse) -> DeltaDiscoveryResponse {
        self.responses += 1;
        response.nonce = self.responses.to_string();
        response.type_url = format!("{TYPE_PREFIX}{}", kind.name());
        self.subscriptions[kind as usize].sent(&response);
        response
    }
}
