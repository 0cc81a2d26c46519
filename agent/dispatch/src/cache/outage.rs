//! The rows for a DNS answer while no leader confirms any: the last cached rows, overlaid with the agent's current
//! registrations.
//!
//! Registrations that the servers have denied are left out. Only nodes are taken from the views of other names.

use super::lookup::validity;
use super::state::{CachedRows, ClientCache, Entries, STALE};
use crate::host::Host;
use lictor_api::acl::Permissions;
use lictor_catalog::{Scope, Store};
use std::sync::Arc;
use std::time::Duration;

/// The age assumed if no leader has ever confirmed a state. Only a `max_stale` meant as unlimited accepts it.
const UNKNOWN_AGE: Duration = Duration::from_secs(365 * 24 * 3600);

/// What a client agent knows about a scope.
pub(super) struct KnownRows {
    pub(super) rows: CachedRows,
    /// Whether the catalog may have had more, because the rows are not those of the scope's own view.
    pub(super) is_incomplete: bool,
}

/// The best rows for a scope during an outage; `None` if nothing is known. `view` is its cached view, if servable.
pub(super) fn known_rows<H: Host>(
    host: &H,
    cache: &ClientCache,
    scope: &Scope,
    mut view: Option<CachedRows>,
    max_age: Duration,
) -> Option<KnownRows> {
    let has_acls = host.resolver().enabled();
    let mut entries = cache.lock();
    // With ACLs, skip prepared queries: their tokens may see nodes that look removed to the DNS token.
    if let Some(view) = &mut view
        && !(has_acls && matches!(scope, Scope::Prepared(_)))
    {
        entries.drop_removed_nodes(scope, view);
    }
    // Only the answer for a node name is complete without its view: several nodes and services may share an address.
    let is_incomplete = view.is_none() && !matches!(scope, Scope::Node(_));
    let node = match scope {
        Scope::Node(_) => entries.newer_node(scope, host.now()),
        Scope::Address(_) if view.is_none() => entries.newer_node(scope, host.now()),
        _ => None,
    };
    let is_usable = |rows: &CachedRows| rows.age < max_age && entries.is_authorized(validity(host), rows.age, STALE);
    let cached = node.filter(is_usable).or(view);
    let base = cached.clone().or_else(|| {
        let age = entries.silence(host.now()).unwrap_or(UNKNOWN_AGE);
        Some(CachedRows { store: Arc::new(Store::default().part(scope)), age, version: 0 }).filter(is_usable)
    })?;
    let permissions = permissions(host, &entries);
    drop(entries);

    let with_own = with_own_rows(host, &base.store, scope, &permissions);
    let rows = with_own.map(|store| CachedRows { store: Arc::new(store), ..base }).or(cached)?;
    Some(KnownRows { rows: rows.into_stale(), is_incomplete })
}

/// What the DNS token of a client agent is known to permit.
pub(super) fn permissions<H: Host>(host: &H, entries: &Entries) -> Permissions {
    match host.resolver().enabled() {
        true => entries.permissions().cloned().unwrap_or_else(Permissions::nothing),
        false => Permissions::default(),
    }
}

/// Overlays the cached `store` with this agent's own registrations in `scope`; `None` if it has none there.
pub(super) fn with_own_rows<H: Host>(
    host: &H,
    store: &Store,
    scope: &Scope,
    permissions: &Permissions,
) -> Option<Store> {
    let local = host.local();
    let denied = host.state().denied_services();
    store.with_own_rows(scope, &local.node, local.services.values(), local.checks.values(), &denied, permissions)
}
