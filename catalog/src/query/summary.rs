//! The whole catalog with what the mesh adds to it, for summaries of services.

use super::dependencies::{ServiceConsumer, consumers};
use super::scan::Scan;
use super::{NodeDump, dump, endpoints};
use crate::acl::Authorizer;
use crate::cost::{Budget, Overrun};
use crate::mesh::{GatewayService, Intention, IntentionRef, Kind, Side, WILDCARD};
use crate::model::{Index, folded};
use crate::store::Store;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A read of a [`Summary`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SummaryQuery {
    /// The service whose connections are of interest.
    pub subject: Option<String>,
    /// Whether connections that no intention matches are allowed.
    pub allows_by_default: bool,
}

/// All nodes, the links of all gateways, and the settings of one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// By name.
    pub nodes: Vec<NodeDump>,
    /// The services of each gateway.
    pub links: Vec<GatewayService>,
    /// That of the subject.
    pub protocol: String,
    /// Those with the subject as their source or destination.
    intentions: Vec<Intention>,
    /// By the folded name of each service; empty without a subject.
    consumers: BTreeMap<Arc<str>, BTreeSet<ServiceConsumer>>,
    /// As in the query.
    pub allows_by_default: bool,
}

impl SummaryQuery {
    pub(super) fn run(
        &self,
        store: &Store,
        scan: Scan<'_>,
        permissions: &dyn Authorizer,
        budget: &mut Budget,
    ) -> Result<(Index, Summary), Overrun> {
        let (index, nodes) = dump::all(store, scan, permissions);
        let entries = store.config_entries();
        let gateways = entries.of_kind(Kind::IngressGateway).chain(entries.of_kind(Kind::TerminatingGateway));
        let gateways = gateways.map(|row| row.entry.name()).filter(|name| permissions.service_read(name));
        let subject = self.subject.as_deref();
        let sides = subject.into_iter().flat_map(|name| [(Side::Source, name), (Side::Destination, name)]);
        let mut links = Vec::new();
        for name in gateways {
            links.extend(endpoints::gateway_services(store, name, permissions, budget)?);
        }
        let summary = Summary {
            nodes,
            links,
            protocol: subject.map(|name| entries.protocol(name)).unwrap_or_default(),
            intentions: IntentionRef::collect(
                sides.flat_map(|(side, name)| entries.matching_refs(side, name)),
                budget,
            )?,
            consumers: subject.map(|_| consumers(store, permissions)).unwrap_or_default(),
            allows_by_default: self.allows_by_default,
        };
        Ok((index.max(entries.index), summary))
    }
}

impl Summary {
    /// What looks a service up.
    #[doc(hidden)]
    pub fn consumers(&self, service: &str) -> impl Iterator<Item = &ServiceConsumer> + use<'_> {
        self.consumers.get(&*folded(service)).into_iter().flatten()
    }

    /// The intention that decides about a connection to or from the subject.
    pub fn deciding(&self, source: &str, destination: &str) -> Option<&Intention> {
        let matches = |one: &&Intention| {
            one.matches_source(source)
                && (one.destination_name == WILDCARD || folded(&one.destination_name) == folded(destination))
        };
        self.intentions.iter().filter(matches).max_by_key(|one| one.precedence)
    }
}
