//! What one client has requested, and what it has been sent.

use super::resources::{self, Endpoints};
use crate::proto::TYPE_PREFIX;
use crate::proto::core::Any;
use crate::proto::discovery::{DiscoveryRequest, DiscoveryResponse};
use crate::request::{Decoder, RequestError, frame};
use crate::resources::Kind;
use bytes::Bytes;
use lictor_catalog::model::Secret;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

/// Maximum number of subscribed names for each resource type.
pub(super) const NAMES_MAX: usize = 1024;
/// Maximum length of a resource name, in bytes: enough for a domain name and a port.
pub(super) const NAME_MAX: usize = 260;
/// Maximum stored length of a client's reason for a rejection, in characters.
const REASON_MAX: usize = 400;
const ID_MAX: usize = 100;

#[derive(Default)]
struct Subscription {
    /// The encoded endpoints that wait to be sent. Listeners and clusters are built from their names instead.
    content: Option<Any>,
    /// A hash of the known endpoints, so that they need not be stored for each stream.
    digest: Option<u64>,
    /// Whether grpc-java has this listener from an earlier stream. If so, it is sent only once the endpoints are known,
    /// since they decide whether it matches calls.
    is_resumed: bool,
    /// Whether the listener of this name must match no call, because grpc-java was last given no endpoints.
    closes_listener: bool,
    /// The nonce under which the present content was sent.
    sent: Option<u64>,
    rejection: Option<Arc<str>>,
}

type Subscriptions = BTreeMap<String, Subscription>;

/// The state of one stream.
#[derive(Default)]
pub struct Session {
    decoder: Decoder,
    token: Option<Secret>,
    /// The client's `node.id`.
    client: String,
    /// Whether the client is a gRPC library. Unlike Envoy, it does not wait for endpoints after a cluster changes.
    is_grpc: bool,
    /// Whether the client is grpc-java, which keeps calling its old instances after an empty list of endpoints. It is
    /// therefore also sent a listener that matches no call.
    is_java: bool,
    /// The number of endpoint responses that no request has followed yet. Nonces cannot show this: Envoy sends its
    /// latest nonce with every request that it has queued.
    unacknowledged: usize,
    /// The names whose endpoints the client has from an earlier stream.
    resumed: BTreeSet<String>,
    listeners: Subscriptions,
    clusters: Subscriptions,
    endpoints: Subscriptions,
    nonce: u64,
    hasher: BuildHasherDefault<DefaultHasher>,
}

impl Session {
    /// Takes the next bytes of the stream. Returns whether all of [`Self::names`] need an update.
    pub fn receive(&mut self, bytes: &[u8]) -> Result<bool, RequestError> {
        self.decoder.push(bytes);
        let mut has_changed = false;
        while let Some(request) = self.decoder.message()? {
            has_changed |= self.request(request)?;
        }
        Ok(has_changed)
    }

    fn request(&mut self, request: DiscoveryRequest) -> Result<bool, RequestError> {
        let DiscoveryRequest { version_info, node, resource_names: names, type_url, response_nonce, error_detail } =
            request;
        if type_url.is_empty() {
            return Err(RequestError::NoType);
        } else if names.len() > NAMES_MAX {
            return Err(RequestError::TooManyNames(NAMES_MAX));
        } else if names.iter().any(|name| name.len() > NAME_MAX) {
            return Err(RequestError::LongName(NAME_MAX));
        }

        if self.token.is_none() {
            let node = node.unwrap_or_default();
            self.client = node.id.chars().take(ID_MAX).collect();
            self.is_grpc = node.user_agent_name.starts_with("gRPC");
            self.is_java = node.user_agent_name == "gRPC Java";
            let value = node.metadata.and_then(|mut metadata| metadata.fields.remove("token"));
            let token = value.map(|value| value.string_value.ok_or(RequestError::TokenType)).transpose()?;
            self.token = Some(token.unwrap_or_default().into());
        }

        let kind = Kind::of(&type_url);
        let subscriptions = match kind {
            Some(Kind::Listener) => &mut self.listeners,
            Some(Kind::Cluster) => &mut self.clusters,
            Some(Kind::Endpoints) => &mut self.endpoints,
            _ => return Ok(false),
        };
        let is_endpoints = kind == Some(Kind::Endpoints);

        // After a cluster changes, Envoy repeats its last request and waits for a response ("Resource warming").
        let is_reply = is_endpoints && !response_nonce.is_empty();
        let is_warming = is_reply && self.unacknowledged == 0 && !self.is_grpc && error_detail.is_none();
        self.unacknowledged = self.unacknowledged.saturating_sub(is_reply.into());
        if let (Some(error), Ok(nonce)) = (error_detail, response_nonce.parse()) {
            let reason: Arc<str> = error.message.chars().take(REASON_MAX).collect::<String>().into();
            for rejected in subscriptions.values_mut().filter(|subscription| subscription.sent == Some(nonce)) {
                rejected.rejection = Some(Arc::clone(&reason));
            }
        }

        let names = BTreeSet::from_iter(names);
        if names.iter().eq(subscriptions.keys()) && !is_warming {
            return Ok(false);
        }
        let is_resumed = subscriptions.is_empty() && response_nonce.is_empty() && !version_info.is_empty();
        if is_resumed && is_endpoints {
            self.resumed.clone_from(&names);
        }
        let is_resumed = is_resumed && self.is_java;

        subscriptions.retain(|name, _| names.contains(name));
        for name in names {
            let subscription =
                subscriptions.entry(name).or_insert_with(|| Subscription { is_resumed, ..Default::default() });
            subscription.sent = None;
            subscription.digest = None;
        }
        Ok(is_endpoints)
    }

    /// `node.metadata.token`, which may be empty. `None` before the first request.
    pub const fn token(&self) -> Option<&Secret> {
        self.token.as_ref()
    }

    /// The ID that the client has given itself.
    pub fn client(&self) -> &str {
        &self.client
    }

    /// Whether the client has the endpoints of a name from an earlier stream, which may have been at another server.
    pub fn is_resumed(&self, name: &str) -> bool {
        self.resumed.contains(name)
    }

    /// The names whose endpoints are requested.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.endpoints.keys().map(String::as_str)
    }

    /// Sets the endpoints of a name. With `None` they are unknown: nothing is sent, and the client keeps what it has.
    pub fn update(&mut self, name: &str, endpoints: Option<Endpoints>) {
        let Some(old) = self.endpoints.get_mut(name) else { return };
        let closes_listener =
            endpoints.as_ref().map_or(old.closes_listener, |new| self.is_java && new.groups.is_empty());
        if closes_listener != old.closes_listener
            && let Some(listener) = self.listeners.get_mut(name)
        {
            listener.sent = None;
        }

        let content = endpoints.map(|endpoints| endpoints.pack(name));
        let digest = content.as_ref().map(|content| self.hasher.hash_one(&content.value));
        if digest.is_none() || digest != old.digest {
            *old = Subscription { content, digest, closes_listener, ..Default::default() };
        }
    }

    /// The next response, in gRPC's framing.
    pub fn response(&mut self) -> Option<Bytes> {
        let nonce = self.nonce + 1;
        // Send endpoints first, so that a listener never starts to match calls again with old endpoints.
        let due = self
            .endpoints
            .values_mut()
            .find(|subscription| subscription.sent.is_none() && subscription.content.is_some());
        let (kind, resources) = if let Some(due) = due {
            // One service in each response, so that its size or its rejection affects no other.
            due.sent = Some(nonce);
            due.rejection = None;
            self.unacknowledged += 1;
            (Kind::Endpoints, due.content.take().into_iter().collect())
        } else if let Some(all) = all_if_due(&mut self.clusters, nonce, resources::cluster) {
            (Kind::Cluster, all)
        } else {
            let is_known =
                |name: &String| self.endpoints.get(name).is_some_and(|subscription| subscription.digest.is_some());
            if self.listeners.iter().any(|(name, subscription)| subscription.is_resumed && !is_known(name)) {
                return None;
            }
            let is_closed =
                |name: &str| self.endpoints.get(name).is_some_and(|subscription| subscription.closes_listener);
            (Kind::Listener, all_if_due(&mut self.listeners, nonce, |name| resources::listener(name, is_closed(name)))?)
        };

        self.nonce = nonce;
        let type_url = format!("{TYPE_PREFIX}{}", kind.name());
        let version_info = nonce.to_string();
        Some(frame(&DiscoveryResponse { version_info, resources, type_url, nonce: nonce.to_string() }))
    }

    /// The names whose present content the client has rejected, with its reasons.
    pub fn rejections(&self) -> impl Iterator<Item = (&str, &str)> {
        let all = [&self.listeners, &self.clusters, &self.endpoints].into_iter().flatten();
        all.filter_map(|(name, subscription)| Some((name.as_str(), subscription.rejection.as_deref()?)))
    }
}

/// All resources, if any is due: a client deletes the listeners and clusters that a response omits.
fn all_if_due(subscriptions: &mut Subscriptions, nonce: u64, resource: impl Fn(&str) -> Any) -> Option<Vec<Any>> {
    if subscriptions.values().all(|subscription| subscription.sent.is_some()) {
        return None;
    }
    for subscription in subscriptions.values_mut() {
        subscription.sent = Some(nonce);
        subscription.rejection = None;
        subscription.is_resumed = false;
    }
    Some(subscriptions.keys().map(|name| resource(name)).collect())
}
