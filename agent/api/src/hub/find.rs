//! Evaluates and encodes one read from scratch.

use super::Found;
use crate::acl::Permissions;
use crate::call::{Encoding, Subject};
use crate::http::wire::{self, Encoded, Selection};
use lictor_catalog::acl::{RecordingAuthorizer, Resource};
use lictor_catalog::{Authorizer, Index, Query, Rows, Scope, Service, Store};
use lictor_core::view::{LocalView, View};
use lictor_gossip::UserEvent;
use std::sync::Arc;

/// The result of a read, before it is encoded.
pub(super) enum ReadResult<'a> {
    Rows(&'a Query, Rows),
    Events(Vec<&'a UserEvent>),
    /// A local service by its ID, with its content hash.
    Service(&'a str, Option<(&'a Service, u64)>),
    View(Box<Store>),
    Nothing,
}

impl<'a> ReadResult<'a> {
    /// Evaluates a subject.
    pub(super) fn evaluate(
        view: &View,
        local: &'a LocalView,
        subject: &'a Subject,
        encoding: &Encoding,
        permissions: &dyn Authorizer,
        datacenter: &str,
    ) -> (Index, Self) {
        match subject {
            Subject::Catalog(query) => {
                let (index, mut rows) = Selection { store: &view.store, query, encoding, permissions }.run(datacenter);
                if let Some(near) = &encoding.near {
                    rows.sort_by_nearness(&view.store, near);
                }
                (index, Self::Rows(query, rows))
            }
            Subject::Events { name } => {
                let named = local.events.iter().filter(|event| name.is_empty() || event.announcement.name == *name);
                let visible = named.filter(|event| permissions.shows(Resource::Event, &event.announcement.name));
                let result: Vec<&UserEvent> = visible.map(|event| &**event).collect();
                (Index(result.last().map_or(1, |last| last.index())), Self::Events(result))
            }
            Subject::Service { id } => {
                let service = local.services.get(id.as_str()).map(|service| (&**service, wire::content_hash(service)));
                (Index(service.map_or(0, |(_, hash)| hash)), Self::Service(id, service))
            }
            Subject::View { scope, known } => {
                let (digest, rows) = visible_part(&view.store, scope, permissions);
                (Index(digest), Self::View(Box::new(known.map(|(_, since)| rows.changes(since)).unwrap_or(rows))))
            }
            Subject::Barrier => (Index(0), Self::Nothing),
        }
    }

    pub(super) fn encode(&self, encoding: &Encoding, datacenter: &str) -> Encoded {
        match self {
            Self::Rows(query, rows) => wire::encode(query, rows, encoding, datacenter),
            Self::Events(events) => wire::events(events, encoding),
            Self::Service(id, service) => wire::own_service(id, *service, encoding, datacenter),
            Self::View(rows) => wire::view(None, rows),
            Self::Nothing => Encoded::bytes(Vec::new()),
        }
    }
}

/// The version and the rows of a scope, as far as these permissions may see them.
pub(super) fn visible_part(store: &Store, scope: &Scope, permissions: &dyn Authorizer) -> (u64, Store) {
    let part = store.part_for(scope, permissions).seen_by(permissions).with_virtual_addresses(store);
    (part.digest(), part)
}

/// The estimated size of a read that selects a few nodes by an index.
pub fn estimate_indexed_size(
    store: &Store,
    subject: &Subject,
    encoding: &Encoding,
    permissions: &Permissions,
) -> Option<usize> {
    let Subject::Catalog(query) = subject else { return None };
    Selection { store, query, encoding, permissions }.estimate_indexed_size()
}

/// Evaluates and encodes a read at once.
pub fn find(
    view: &Arc<View>,
    local: &LocalView,
    subject: &Subject,
    encoding: &Encoding,
    permissions: &Permissions,
    datacenter: &str,
) -> Found {
    let recorder = RecordingAuthorizer::new(permissions);
    let (index, result) = ReadResult::evaluate(view, local, subject, encoding, &recorder, datacenter);
    Found { index, encoded: result.encode(encoding, datacenter), filtered: recorder.left_out(), view: Arc::clone(view) }
}
