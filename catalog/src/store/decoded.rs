//! Inserts decoded rows, so that they share their names as they did in the store that was encoded.

use super::Store;
use super::sessions::SessionRow;
use crate::model::{Check, NodeCoordinate, NodeName, Service, Session, folded};
use std::sync::Arc;

pub(super) fn insert_service(store: &mut Store, mut service: Service) {
    share_node(store, &mut service.node);
    service.name = store.services.shared(&service.name);
    store.services.insert(Arc::new(service));
}

pub(super) fn insert_check(store: &mut Store, mut check: Check) {
    share_node(store, &mut check.node);
    let service = store.services.get(&folded(&check.node), &folded(&check.service_id));
    if let Some(service) = service.filter(|s| s.id == check.service_id && s.name == check.service_name) {
        check.service_id = service.id.clone();
        check.service_name = service.name.clone();
    }
    store.checks.insert(Arc::new(check));
}

pub(super) fn insert_coordinate(store: &mut Store, mut coordinate: NodeCoordinate) {
    share_node(store, &mut coordinate.node);
    store.coordinates.insert(Arc::new(coordinate));
}

pub(super) fn insert_session(store: &mut Store, mut session: Session, renewed_ms: u64) {
    share_node(store, &mut session.node);
    store.sessions.insert(SessionRow { session: Arc::new(session), renewed_ms });
}

/// Rows on a node share the one copy of its name, as they did in the store that was encoded.
fn share_node(store: &Store, name: &mut NodeName) {
    if let Some(row) = store.nodes.get(&folded(name)).filter(|row| row.node.name == *name) {
        *name = row.node.name.clone();
    }
}
