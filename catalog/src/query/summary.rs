//! The whole catalog with what the mesh adds to it, for summaries of services.

use super::dependencies::{Consumers, ServiceConsumer, consumers, consumers_around};
use super::neighbours::Neighbours;
use super::scan::Scan;
use super::{NodeDump, RowFilter, dump, endpoints};
use crate::acl::Authorizer;
use crate::cost::{Budget, Overrun};
use crate::mesh::{GatewayService, Intention, IntentionRef, Kind, Side, WILDCARD};
use crate::model::{Index, folded};
use crate::store::Store;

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
    /// The nodes, sorted by name. A filtered scan may omit some.
    pub nodes: Vec<NodeDump>,
    /// The services of each gateway.
    pub links: Vec<GatewayService>,
    /// The protocol of the query's subject.
    pub protocol: String,
    /// The intentions with the query's subject as their source or destination.
    intentions: Vec<Intention>,
    /// The consumers of each service; empty if the query names no service in `subject`.
    consumers: Consumers,
    /// Whether connections that no intention matches are allowed.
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
        let entries = store.config_entries();
        let gateways = entries.of_kind(Kind::IngressGateway).chain(entries.of_kind(Kind::TerminatingGateway));
        let gateways = gateways.map(|row| row.entry.name()).filter(|name| permissions.service_read(name));
        let subject = self.subject.as_deref();
        let sides = subject.into_iter().flat_map(|name| [(Side::Source, name), (Side::Destination, name)]);
        let mut links = Vec::new();
        for name in gateways {
            links.extend(endpoints::gateway_services(store, name, permissions, budget)?);
        }

        let ((index, nodes), consumers) = match (subject.map(folded), scan.filter) {
            (Some(name), RowFilter::Neighbours) => {
                let consumers = consumers_around(store, &name, permissions);
                (Neighbours::find(store, &name, &links, &consumers).dump(store, permissions), consumers)
            }
            (Some(_), _) => (dump::all(store, scan, permissions), consumers(store, permissions)),
            (None, _) => (dump::all(store, scan, permissions), Consumers::new()),
        };

        let intentions = sides.flat_map(|(side, name)| entries.matching_refs(side, name));
        let summary = Summary {
            nodes,
            links,
            protocol: subject.map(|name| entries.protocol(name)).unwrap_or_default(),
            intentions: IntentionRef::collect(intentions, budget)?,
            consumers,
            allows_by_default: self.allows_by_default,
        };
        Ok((index.max(entries.index), summary))
    }
}

impl Summary {
    /// The services and nodes that look up `service`.
    pub fn consumers(&self, service: &str) -> impl Iterator<Item = &ServiceConsumer> + use<'_> {
        self.consumers.get(&*folded(service)).into_iter().flatten()
    }

    /// The intention that decides about a connection to or from the subject.
    pub fn deciding(&self, source: &str, destination: &str) -> Option<&Intention> {
        let matches = |intention: &&Intention| {
            intention.matches_source(source)
                && (intention.destination_name == WILDCARD
                    || folded(&intention.destination_name) == folded(destination))
        };
        self.intentions.iter().filter(matches).max_by_key(|intention| intention.precedence)
    }
}
