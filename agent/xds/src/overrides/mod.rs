//! The `envoy_*_json` settings: listeners and clusters as their author wrote them, with the mesh's TLS and intentions added.

mod json;

use crate::ext_authz::ExtensionError;
use crate::ext_authz::Stage;
use crate::generator::Generator;
use crate::proto::Named;
use crate::proto::cluster::Cluster;
use crate::proto::listener::{Filter, FilterChain, HttpConnectionManager, Listener};
use crate::resources::{EncodedResource, Kind};
use bytes::Bytes;
use lictor_catalog::mesh::{is_http, or};
use lictor_mesh::{EXT_AUTHZ, Inbound, Leaf, Outbound};
use prost::Message;
use prost_reflect::{DynamicMessage, Value};

const FILTER: &str = "envoy.config.listener.v3.Filter";
const TRACING: &str = "envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager.Tracing";

#[derive(Debug, thiserror::Error)]
pub(crate) enum OverrideError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Protobuf(#[from] prost::DecodeError),
    #[error("its \"@type\" must be \"type.googleapis.com/{0}\"")]
    Type(&'static str),
    #[error("it needs {0}")]
    Missing(&'static str),
    #[error("a router, splitter or resolver applies to the upstream")]
    Chain,
    #[error("an unsupported extension denies this proxy's traffic")]
    Denied,
    #[error("{EXT_AUTHZ} is invalid: {0}")]
    Extension(#[from] ExtensionError),
}

pub(crate) fn tracing(text: &str) -> Result<Bytes, OverrideError> {
    Ok(json::parse(TRACING, text)?.encode_to_vec().into())
}

/// The messages in a field, without creating an absent one.
fn children<'a>(message: &'a mut DynamicMessage, field: &str) -> Vec<&'a mut DynamicMessage> {
    if !message.has_field_by_name(field) {
        return Vec::new();
    }
    match message.get_field_by_name_mut(field) {
        Some(Value::List(items)) => items.iter_mut().filter_map(Value::as_message_mut).collect(),
        single => single.and_then(Value::as_message_mut).into_iter().collect(),
    }
}

fn string(message: &DynamicMessage, field: &str) -> String {
    message.get_field_by_name(field).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

/// The encoded connection manager of a chain, if all requests pass its HTTP filters.
fn http_manager(chain: &mut DynamicMessage) -> Option<&mut Bytes> {
    let config = children(children(chain, "filters").pop()?, "typed_config").pop();
    let config = config.filter(|config| string(config, "type_url").ends_with(HttpConnectionManager::NAME))?;
    let bytes = config.get_field_by_name_mut("value")?.as_bytes_mut()?;
    let mut manager = json::decode(HttpConnectionManager::NAME, bytes).ok()?;
    let has_bypass =
        children(&mut manager, "upgrade_configs").iter().any(|upgrade| upgrade.has_field_by_name("filters"));
    (!has_bypass).then_some(bytes)
}

impl Generator<'_> {
    fn parse_override(&self, name: &'static str, text: &str) -> Result<DynamicMessage, OverrideError> {
        // An unsupported extension denies traffic by removing endpoints. An override could bring its own, so refuse it.
        let mut extensions = self.snapshot.registration.proxy.envoy_extensions.iter();
        if extensions.any(|extension| extension.name != EXT_AUTHZ && extension.may_restrict()) {
            Err(OverrideError::Denied)
        } else {
            json::parse(name, text)
        }
    }

    fn add_override(&mut self, kind: Kind, message: &DynamicMessage) -> Result<&mut EncodedResource, OverrideError> {
        let name = Some(string(message, "name"))
            .filter(|name| !name.is_empty() && !self.resources.all(kind).contains_key(name));
        let encoded = self.add(
            kind,
            &name.ok_or(OverrideError::Missing("a name of its own"))?,
            EncodedResource::raw(kind.name(), message.encode_to_vec()),
        );
        encoded.origin = "an envoy_*_json setting of the proxy".to_owned();
        encoded.restricts = true;
        Ok(encoded)
    }

    /// Adds a listener from its JSON `text`. `inbound` is `Some` for the public listener.
    pub(crate) fn custom_listener(
        &mut self,
        text: &str,
        inbound: Option<&Inbound>,
    ) -> Result<&mut EncodedResource, OverrideError> {
        let mut listener = self.parse_override(Listener::NAME, text)?;
        let mut count = 0;
        for field in ["filter_chains", "default_filter_chain"] {
            for chain in children(&mut listener, field) {
                self.guard_chain(chain, inbound)?;
                count += 1;
            }
        }
        if count == 0 {
            Err(OverrideError::Missing("filter_chains"))
        } else {
            self.add_override(Kind::Listener, &listener)
        }
    }

    /// Inserts the authorization filters at the start of a custom chain. An inbound chain also gets the mesh's TLS.
    fn guard_chain(&mut self, chain: &mut DynamicMessage, inbound: Option<&Inbound>) -> Result<(), OverrideError> {
        let protocol = &self.settings.protocol;
        let manager = http_manager(chain);
        let manager = if inbound.is_none() || is_http(protocol) { manager } else { None };

        // A placeholder for the author's filters, before which the others are inserted.
        let mut filters = vec![Filter::default()];
        match inbound {
            Some(inbound) => {
                self.add_inbound_authorization(&mut filters, "public_listener", manager.is_some(), inbound)
            }
            None => self.add_authorization(&mut filters, Stage::Outbound, manager.is_some())?,
        }
        filters.pop();

        if let Some(manager) = manager {
            // Protobuf merges concatenated messages: lists are joined, and for other fields the last value wins.
            let first = HttpConnectionManager { http_filters: filters, ..HttpConnectionManager::default() };
            let mut last = HttpConnectionManager::default();
            if inbound.is_some() {
                self.normalize_requests(&mut last);
            }
            *manager = [&first.encode_to_vec()[..], manager, &last.encode_to_vec()].concat().into();
        } else if let Some(own) = chain.get_field_by_name_mut("filters").and_then(Value::as_list_mut) {
            for filter in filters.iter().rev() {
                own.insert(0, Value::Message(json::decode(FILTER, &filter.encode_to_vec())?));
            }
        }

        if let Some(inbound) = inbound {
            chain.clear_field_by_name("transport_socket");
            let transport_socket = Some(self.inbound_tls(&inbound.leaf, protocol));
            chain.transcode_from(&FilterChain { transport_socket, ..FilterChain::default() })?;
        }
        Ok(())
    }

    /// Adds a cluster from its JSON `text`. `name` replaces the cluster's name, so that a generated listener finds it.
    /// The cluster of an `upstream` gets the mesh's TLS, and the upstream's instances if it uses EDS.
    pub(crate) fn custom_cluster(
        &mut self,
        text: &str,
        name: Option<String>,
        upstream: Option<(&Outbound, &Leaf)>,
    ) -> Result<(), OverrideError> {
        let mut cluster = self.parse_override(Cluster::NAME, text)?;
        cluster.transcode_from(&Cluster { name: name.unwrap_or_default(), ..Cluster::default() })?;
        let Some((outbound, leaf)) = upstream else { return self.add_override(Kind::Cluster, &cluster).map(drop) };

        let ((id, target), instances) =
            outbound.chain.targets.iter().zip(outbound.instances.values()).next().ok_or(OverrideError::Chain)?;
        cluster.clear_field_by_name("transport_socket");
        cluster.clear_field_by_name("transport_socket_matches");
        let transport_socket = Some(self.outbound_tls(leaf, target));
        cluster.transcode_from(&Cluster { transport_socket, ..Cluster::default() })?;

        let name = string(&cluster, "name");
        let endpoints = children(&mut cluster, "eds_cluster_config").pop().and_then(|eds| {
            let is_ours = children(eds, "eds_config").pop()?.has_field_by_name("ads");
            is_ours.then(|| or(&string(eds, "service_name"), &name).to_owned())
        });
        self.add_override(Kind::Cluster, &cluster)?.children.extend(endpoints.clone());
        if let Some(endpoints) = endpoints {
            self.add_endpoints(&endpoints, instances, target.subset.only_passing);
            if outbound.unknown.contains(id) {
                self.resources.mark_provisional(&endpoints);
            }
        }
        Ok(())
    }
}
