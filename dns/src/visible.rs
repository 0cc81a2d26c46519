//! Applies ACLs to every read that an answer makes, so that a server need not copy the rows that its token may see.

use crate::source::Source;
use lictor_catalog::query::order::Ranked as _;
use lictor_catalog::query::{self, Candidate, Origin};
use lictor_catalog::store::Scope;
use lictor_catalog::{AllowAll, Authorizer, Execution, Index, Node, PreparedQuery, Service, Store};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(crate) struct VisibleRows<'a> {
    store: &'a Store,
    permissions: &'a dyn Authorizer,
    /// Set if the permissions hold for only one scope: a prepared query may have a token of its own.
    scope: Option<&'a Scope>,
}

impl<'a> VisibleRows<'a> {
    pub(crate) const fn all(store: &'a Store) -> Self {
        Self { store, permissions: &AllowAll, scope: None }
    }

    /// The readable rows of `held`, which must have been loaded for `scope`.
    pub(crate) fn of<S: Source>(source: &S, held: &'a S::Held, scope: &'a Scope) -> Self {
        match source.unfiltered(held) {
            Some((store, permissions)) => Self { store, permissions, scope: Some(scope) },
            None => Self::all(held),
        }
    }

    pub(crate) fn covers(self, scope: &Scope) -> bool {
        self.scope.is_none_or(|own| own == scope) && self.store.covers(scope)
    }

    /// Whether an answer for `scope` visits so many rows that it would delay other queries.
    pub(crate) fn is_large(self, scope: &Scope) -> bool {
        scope.visits_many_rows(self.store, self.permissions)
    }

    /// Whether `scope` has at least `count` instances, including those that the token may not read.
    pub(crate) fn has_instances(self, scope: &Scope, count: usize) -> bool {
        scope.count_instances(self.store, count) >= count
    }

    pub(crate) fn node(self, name: &str) -> Option<&'a Arc<Node>> {
        self.store.node(name).filter(|node| self.permissions.node_read(&node.name))
    }

    pub(crate) fn has_node_below(self, name: &str) -> bool {
        query::node_below(self.store, name, self.permissions).is_some()
    }

    pub(crate) fn first_at_address(self, address: IpAddr) -> (Vec<Arc<Node>>, Vec<Arc<Service>>) {
        query::first_at_address(self.store, address, self.permissions)
    }

    pub(crate) fn instances(self, service: &str) -> impl Iterator<Item = Candidate<'a>> + use<'a> {
        self.selected_instances(service, |_| true)
    }

    pub(crate) fn selected_instances<F: Fn(&Service) -> bool>(
        self,
        service: &str,
        is_selected: F,
    ) -> impl Iterator<Item = Candidate<'a>> + use<'a, F> {
        query::candidates(self.store, service, None, self.permissions, is_selected)
    }

    pub(crate) fn endpoints(self, service: &str, origin: Origin) -> impl Iterator<Item = Candidate<'a>> + use<'a> {
        let is_readable = self.permissions.service_read(service);
        query::candidates(self.store, service, Some(origin), self.permissions, |_| true)
            .take_while(move |_| is_readable)
    }

    pub(crate) fn virtual_address(self, service: &str) -> Option<Ipv4Addr> {
        let address = self.store.virtual_address(service)?;
        if self.permissions.service_read(service) { Some(address) } else { None }
    }

    pub(crate) fn service_index(self, service: &str) -> Index {
        query::service_index(self.store, service)
    }

    pub(crate) fn bring_near(self, instances: &mut [Candidate<'_>], node: &str) {
        Candidate::bring_near(self.store, instances, node);
    }

    pub(crate) fn equally_near(self, instances: &[Candidate<'_>], node: &str) -> Vec<usize> {
        Candidate::equally_near(self.store, instances, node)
    }

    pub(crate) fn execute(self, execution: &Execution) -> Option<(PreparedQuery, Vec<Candidate<'a>>)> {
        let query = query::resolve(self.store, &execution.name)?;
        let instances = query::select(self.store, &query.service, execution, self.permissions, self.permissions);
        Some((query, instances))
    }

    pub(crate) fn fails_over(self, execution: &Execution) -> bool {
        query::failover(self.store, execution, self.permissions).is_some()
    }
}
