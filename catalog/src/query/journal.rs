//! Reads of the journal.

use super::JournalQuery;
use crate::acl::Authorizer;
use crate::model::{Event, EventKind, Index, JournalEntry, folded};
use crate::store::Store;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;

/// The entries that are wanted, the newest first.
pub(super) fn entries(
    store: &Store,
    wanted: &JournalQuery,
    permissions: &dyn Authorizer,
) -> (Index, Vec<Arc<JournalEntry>>) {
    let JournalQuery { since_ms, kind, about, limit } = wanted;
    let kinds = EventKind::ALL.into_iter().filter(|any| kind.is_none_or(|kind| kind == *any));
    let about = about.as_deref().map(folded);
    let every_write = kind.is_some() || about.is_some();

    let of_kind = |kind| {
        let mut keys = HashSet::new();
        let mut checks = HashSet::new();
        let recent = store.journal.of(kind).filter(|entry| entry.unix_ms >= *since_ms);
        let matching = recent.filter(|entry| about.as_deref().is_none_or(|about| is_about(&entry.event, about)));
        let readable = matching.filter(|entry| is_readable(&entry.event, permissions));
        let deduplicated = readable.filter(move |entry| match &entry.event {
            // Unless the query is narrowed, list each key once: a busy key would hide everything else.
            Event::Key { key, .. } => every_write || keys.insert(Arc::clone(key)),
            // Most checks are critical until their first run. List that initial status only if no result has followed.
            Event::CheckResult { node, id, from, output, .. } => {
                checks.insert((node, id)) || from.is_some() || !output.is_empty()
            }
            _ => true,
        });
        deduplicated.take(*limit)
    };

    let mut found: Vec<_> = kinds.flat_map(of_kind).cloned().collect();
    // Entries of one kind are in order already, and stay so.
    found.sort_by_key(|entry| Reverse(entry.index));
    found.truncate(*limit);
    (store.journal.index(), found)
}

/// Whether an event mentions this folded name. A key also matches a prefix that ends in `/`.
fn is_about(event: &Event, about: &str) -> bool {
    let is = |name: &str| *folded(name) == *about;
    match event {
        Event::Node { node, .. } | Event::Server { node, .. } => is(node),
        Event::Service { node, id, service, .. } => is(node) || is(id) || is(service),
        Event::Check { node, id, service, .. } => is(node) || is(id) || is(service),
        Event::CheckResult { node, id, service, instance, .. } => is(node) || is(id) || is(service) || is(instance),
        Event::Key { key, .. } => is(key) || about.ends_with('/') && folded(key).starts_with(about),
    }
}

fn is_readable(event: &Event, permissions: &dyn Authorizer) -> bool {
    match event {
        Event::Node { node, .. } | Event::Server { node, .. } => permissions.node_read(node),
        Event::Service { node, service, .. } => permissions.node_read(node) && permissions.service_read(service),
        Event::Check { node, service, .. } | Event::CheckResult { node, service, .. } => {
            permissions.node_read(node) && (service.is_empty() || permissions.service_read(service))
        }
        Event::Key { key, .. } => permissions.key_read(key),
    }
}
