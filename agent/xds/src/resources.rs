//! The encoded configuration of one proxy.

use crate::proto::cluster::{Cluster, ClusterLoadAssignment};
use crate::proto::core::Any;
use crate::proto::discovery::Resource;
use crate::proto::listener::Listener;
use crate::proto::route::RouteConfiguration;
use crate::proto::{Named, TYPE_PREFIX};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher as _};

/// A type of resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Cluster,
    Endpoints,
    Listener,
    Routes,
}

impl Kind {
    pub(crate) const ALL: [Self; 4] = [Self::Cluster, Self::Endpoints, Self::Listener, Self::Routes];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Cluster => Cluster::NAME,
            Self::Endpoints => ClusterLoadAssignment::NAME,
            Self::Listener => Listener::NAME,
            Self::Routes => RouteConfiguration::NAME,
        }
    }

    pub(crate) fn of(type_url: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| type_url.strip_prefix(TYPE_PREFIX) == Some(kind.name()))
    }

    /// The type that Envoy requests by name for a resource of this type.
    pub(crate) const fn child(self) -> Option<Self> {
        match self {
            Self::Cluster => Some(Self::Endpoints),
            Self::Listener => Some(Self::Routes),
            Self::Endpoints | Self::Routes => None,
        }
    }
}

#[derive(Clone)]
pub(crate) struct Encoded {
    /// A hash of the message, which is the same after a restart.
    pub(crate) version: String,
    pub(crate) message: Any,
    /// The names of its endpoints or routes.
    pub(crate) children: Vec<String>,
}

impl Encoded {
    pub(crate) fn resource(&self, name: &str) -> Resource {
        Resource { name: name.to_owned(), version: self.version.clone(), resource: Some(self.message.clone()) }
    }
}

/// The clusters, endpoints, listeners and routes of one proxy. It has no `Debug`, as it contains private keys.
#[derive(Clone, Default)]
pub struct Resources {
    by_kind: [BTreeMap<String, Encoded>; 4],
    /// The listeners that accept clients, each with a variant without access logs if it has any.
    pub(crate) inbound: BTreeMap<String, Option<Encoded>>,
    pub(crate) warnings: BTreeSet<String>,
}

impl Resources {
    /// The settings that are not applied, and what happens instead.
    pub const fn warnings(&self) -> &BTreeSet<String> {
        &self.warnings
    }

    pub(crate) const fn all(&self, kind: Kind) -> &BTreeMap<String, Encoded> {
        &self.by_kind[kind as usize]
    }

    /// Of several resources with one name, the first stays.
    pub(crate) fn add(&mut self, kind: Kind, name: &str, message: &impl Named, children: Vec<String>) {
        self.by_kind[kind as usize].entry(name.to_owned()).or_insert_with(|| {
            let message = message.pack();
            let mut hasher = DefaultHasher::new();
            hasher.write(&message.value);
            Encoded { version: format!("{:016x}", hasher.finish()), message, children }
        });
    }
}
