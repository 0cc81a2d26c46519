//! The rows for a DNS answer while no leader confirms any: from the scope's own view, from all other views, and from the
//! agent's registrations.

use super::lookup::{UNKNOWN_AGE, is_authorized};
use crate::acl::Permissions;
use crate::host::Host;
use crate::state::cache::{CachedRows, ClientCache, STALE};
use lictor_catalog::{Index, Scope, Store, query};
use std::sync::Arc;
use std::time::Duration;

/// What a client agent knows about a scope.
pub(super) struct KnownRows {
    pub(super) rows: CachedRows,
    /// Whether the catalog may have had more, because the rows are not those of the scope's own view.
    pub(super) is_incomplete: bool,
}

/// Adds all other facts to `view`, the scope's own view if that may be served. `None` if there are none.
pub(super) fn known_rows<H: Host>(
    host: &H,
    cache: &ClientCache,
    scope: &Scope,
    view: Option<CachedRows>,
    max_age: Duration,
) -> Option<KnownRows> {
    let (cached, is_incomplete) = match from_other_views(host, cache, scope, view.as_ref(), max_age) {
        Some(rows) => (Some(rows), true),
        None => (view.clone().map(|view| without_removed_nodes(host, cache, scope, view)), view.is_none()),
    };
    let base = cached.clone().or_else(|| empty_view(host, cache, scope, max_age))?;
    let permissions = match host.speakers().enabled() {
        true => cache.lock().permissions().cloned().unwrap_or_else(Permissions::nothing),
        false => Permissions::default(),
    };
    let with_own = with_own_rows(host, &base.store, scope, &permissions);
    let rows = with_own.map(|store| CachedRows { store: Arc::new(store), ..base }).or(cached)?;
    // A node has one row.
    let is_incomplete = is_incomplete && !matches!(scope, Scope::Node(_));
    Some(KnownRows { rows: rows.into_stale(), is_incomplete })
}

/// See [`Store::with_own_rows`].
pub(super) fn with_own_rows<H: Host>(
    host: &H,
    store: &Store,
    scope: &Scope,
    permissions: &Permissions,
) -> Option<Store> {
    let local = host.local();
    store.with_own_rows(scope, &local.node, local.services.values(), local.checks.values(), permissions)
}

/// No rows, as old as the agent's last contact with a leader. `None` if the settings forbid answers of that age.
fn empty_view<H: Host>(host: &H, cache: &ClientCache, scope: &Scope, max_age: Duration) -> Option<CachedRows> {
    let entries = cache.lock();
    let age = entries.silence(host.now()).unwrap_or(UNKNOWN_AGE);
    let rows = CachedRows { store: Arc::new(Store::default().part(scope)), age, version: 0 };
    (age < max_age && is_authorized(host, &entries, &rows, STALE)).then_some(rows)
}

/// Whether the DNS token has filtered the view of a scope. A prepared query may have a token of its own.
fn is_for_dns_token<H: Host>(host: &H, scope: &Scope) -> bool {
    !(matches!(scope, Scope::Prepared(_)) && host.speakers().enabled())
}

fn without_removed_nodes<H: Host>(host: &H, cache: &ClientCache, scope: &Scope, mut view: CachedRows) -> CachedRows {
    let entries = cache.lock();
    if let Some(index) = entries.index_of(scope).filter(|_| is_for_dns_token(host, scope)) {
        entries.drop_removed_nodes(&mut view, index);
    }
    view
}

/// The rows of a scope in the views that are newer than its own.
fn from_other_views<H: Host>(
    host: &H,
    cache: &ClientCache,
    scope: &Scope,
    view: Option<&CachedRows>,
    max_age: Duration,
) -> Option<CachedRows> {
    let sources = |is_source: &dyn Fn(&Scope, &Store) -> bool| {
        let entries = cache.lock();
        let mut sources = entries.newer_views(scope, host.now(), is_source);
        sources.retain(|(_, rows)| rows.age <= max_age && is_authorized(host, &entries, rows, STALE));
        sources
    };
    match scope {
        // An SRV answer has shown the address of each node in it, also that of a prepared query.
        Scope::Node(name) => {
            newest_node(scope, sources(&|_, store| store.node(name).is_some()), |store| store.node(name))
        }
        Scope::Address(address) => {
            let sources = sources(&|other, _| is_for_dns_token(host, other));
            newest_node(scope, sources, |store| query::node_at(store, *address))
        }
        // Some newer instances are worth less than a list that was complete.
        Scope::Service(name) if view.is_none_or(|view| view.store.sizes().instances == 0) => {
            // The view of an address has no checks.
            let sources = sources(&|other, store| {
                is_for_dns_token(host, other)
                    && !matches!(other, Scope::Address(_))
                    && query::instances(store, name).next().is_some()
            });
            instances(cache, name, sources)
        }
        _ => None,
    }
}

fn newest_node(
    scope: &Scope,
    sources: Vec<(Index, CachedRows)>,
    find: impl Fn(&Store) -> Option<&Arc<lictor_catalog::Node>>,
) -> Option<CachedRows> {
    let found = sources.iter().filter_map(|(index, rows)| Some((index, rows.age, find(&rows.store)?)));
    let (_, age, node) = found.max_by_key(|(index, age, node)| (*index, std::cmp::Reverse(*age), &node.name))?;
    let mut store = Store::default().part(scope);
    store.add_node(node);
    Some(CachedRows { store: Arc::new(store), age, version: 0 })
}

fn instances(cache: &ClientCache, service: &str, mut sources: Vec<(Index, CachedRows)>) -> Option<CachedRows> {
    sources.sort_by_key(|(index, _)| *index);
    let age = sources.iter().map(|(_, rows)| rows.age).max()?;
    let mut store = Store::default().part(&Scope::Service(service.to_owned()));
    for (index, mut rows) in sources {
        cache.lock().drop_removed_nodes(&mut rows, index);
        for instance in query::instances(&rows.store, service) {
            store.add_instance(&instance);
        }
    }
    Some(CachedRows { store: Arc::new(store), age, version: 0 })
}
