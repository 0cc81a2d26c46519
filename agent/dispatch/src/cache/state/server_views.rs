//! The views that a server has filtered for its DNS token, as long as its state and the permissions stay the same.

use lictor_api::acl::Permissions;
use lictor_base::sync::lock;
use lictor_catalog::{Index, Scope, Store};
use lictor_core::view::View;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};

const VIEWS_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct ServerViews(Mutex<Generation>);

#[derive(Debug, Default)]
struct Generation {
    applied: Index,
    permissions: Permissions,
    views: HashMap<Scope, Arc<Store>>,
}

impl ServerViews {
    pub(crate) fn get(&self, view: &View, permissions: &Permissions, scope: &Scope) -> Arc<Store> {
        let lock = || lock(&self.0);
        let is_current = |cached: &Generation| cached.applied == view.applied && cached.permissions == *permissions;
        let mut cached = lock();
        if !is_current(&cached) {
            *cached = Generation { applied: view.applied, permissions: permissions.clone(), views: HashMap::new() };
        }
        if let Some(rows) = cached.views.get(scope) {
            return Arc::clone(rows);
        }
        drop(cached);
        let rows = Arc::new(view.store.part(scope).seen_by(permissions));
        let mut cached = lock();
        if is_current(&cached) && cached.views.len() < VIEWS_MAX {
            cached.views.insert(scope.clone(), Arc::clone(&rows));
        }
        rows
    }
}
