//! Reads of sessions.

use crate::acl::Authorizer;
use crate::model::{Index, Session, folded};
use crate::store::Store;
use std::sync::Arc;
use uuid::Uuid;

/// A session never changes, so its index is that of its creation; a missing one has the index of the table.
pub(super) fn one(store: &Store, id: Uuid, permissions: &dyn Authorizer) -> (Index, Vec<Arc<Session>>) {
    match store.session(id) {
        Some(session) => (session.create_index, readable(std::iter::once(session), permissions)),
        None => (store.sessions.index, Vec::new()),
    }
}

pub(super) fn of_node(store: &Store, node: &str, permissions: &dyn Authorizer) -> (Index, Vec<Arc<Session>>) {
    (store.sessions.index, readable(store.sessions.of_node(&folded(node)), permissions))
}

pub(super) fn all(store: &Store, permissions: &dyn Authorizer) -> (Index, Vec<Arc<Session>>) {
    (store.sessions.index, readable(store.sessions.iter(), permissions))
}

fn readable<'a>(sessions: impl Iterator<Item = &'a Arc<Session>>, permissions: &dyn Authorizer) -> Vec<Arc<Session>> {
    sessions.filter(|session| permissions.session_read(&session.node)).cloned().collect()
}
