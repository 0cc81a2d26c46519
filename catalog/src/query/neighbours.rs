//! The services that are connected with one service: through a gateway, the upstream of a proxy, or a look-up.

use super::dependencies::{Consumers, ServiceConsumer};
use super::scan::Scan;
use super::{NodeDump, RowFilter, dump, shows_all_instances};
use crate::acl::Authorizer;
use crate::mesh::{GatewayService, Proxy};
use crate::model::{Index, Node, Service, folded};
use crate::store::{NodeRange, Store};
use std::collections::BTreeSet;

/// The folded names of a service (`subject`) and of the services that are connected with it.
pub(super) struct Neighbours<'a> {
    subject: &'a str,
    names: BTreeSet<String>,
}

impl<'a> Neighbours<'a> {
    pub(super) fn find(store: &Store, subject: &'a str, links: &[GatewayService], consumers: &Consumers) -> Self {
        let mut neighbours = Self { subject, names: [subject.to_owned()].into() };
        for link in links {
            neighbours.connect(&link.gateway.name, &link.service.name);
        }
        for (service, consumers) in consumers {
            for consumer in consumers {
                if let ServiceConsumer::Service(name) | ServiceConsumer::ProbableService(name) = consumer {
                    neighbours.connect(name, service);
                }
            }
        }
        for (served, row) in store.services.all_in_mesh() {
            // Search the proxy's JSON text before the much slower decoding. This is reliable for ASCII without escapes.
            let may_name_subject =
                || !row.proxy.is_ascii() || folded(&row.proxy).contains(subject) || row.proxy.contains('\\');
            if (**served == *subject || (!neighbours.names.contains(&**served) && may_name_subject()))
                && let Some(proxy) = Proxy::of(row)
            {
                proxy.upstream_services().for_each(|upstream| neighbours.connect(served, upstream));
            }
        }
        neighbours
    }

    fn connect(&mut self, source: &str, destination: &str) {
        let ends = [source, destination].map(folded);
        if ends.iter().any(|name| name == self.subject) {
            self.names.extend(ends.map(String::from));
        }
    }

    /// As [`dump::all`], with only the instances and proxies of these services.
    pub(super) fn dump(&self, store: &Store, permissions: &dyn Authorizer) -> (Index, Vec<NodeDump>) {
        let rows = self.names.iter().flat_map(|name| store.services.of_name(name).chain(store.services.in_mesh(name)));
        let keys = BTreeSet::from_iter(rows.map(|row| (folded(&row.node), row.id.as_str())));
        let keeps = |_: &Node, row: &Service| keys.contains(&(folded(&row.node), row.id.as_str()));
        let nodes = BTreeSet::from_iter(keys.iter().map(|(node, _)| &**node));
        // A restricted reader is told whether ACLs hide any row of the catalog, which needs a scan of all nodes.
        let ranges = if shows_all_instances(permissions) {
            nodes.into_iter().map(NodeRange::only).collect()
        } else {
            vec![NodeRange::ALL]
        };
        dump::all(store, Scan { ranges: &ranges, filter: RowFilter::Instances(&keeps), permissions }, permissions)
    }
}
