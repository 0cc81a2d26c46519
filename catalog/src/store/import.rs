//! Builds a store from rows that another system wrote, with their indexes, so that it can be restored.

use super::acl::built_in;
use super::decoded::{insert_check, insert_coordinate, insert_service, insert_session};
use super::kv::Tombstone;
use super::nodes::NodeRow;
use super::snapshot::INDEX_MAX;
use super::{Damaged, Store};
use crate::command::{AclRow, FEATURE_LEVEL};
use crate::mesh::{ConfigRow, Kind};
use crate::model::{
    AclPolicy, Authority, Autopilot, Check, Index, KvRow, Node, NodeCoordinate, PreparedQuery, Rotation, Service,
    Session, folded,
};
use std::sync::Arc;

/// A store that is being built. A node must come before what is on it, and a service before its checks.
#[derive(Debug, Default)]
pub struct Import {
    store: Store,
    tombstones: Vec<(Arc<str>, Index)>,
    /// The highest index of any row.
    highest: Index,
}

/// A row for an [`Import`]. It replaces a row with the same key.
#[derive(Clone, Debug)]
pub enum ImportRow {
    /// A node.
    Node(Node),
    /// An instance of a service.
    Service(Service),
    /// A check.
    Check(Check),
    /// The coordinate of a node.
    Coordinate(NodeCoordinate),
    /// A key.
    Key(KvRow),
    /// A deleted key or prefix, and the index of its deletion. Ignored if the key exists.
    Tombstone(Arc<str>, Index),
    /// A session.
    Session(Session),
    /// A prepared query.
    Prepared(PreparedQuery),
    /// A row of access control. Built-in policies get the rules of this release.
    Acl(AclRow),
    /// The index at which the first management token was created.
    AclBootstrap(Index),
    /// The settings of autopilot.
    Autopilot(Autopilot),
    /// The certificate authority.
    Authority(Authority),
    /// A config entry. It is not checked against the others.
    ConfigEntry(ConfigRow),
    /// The virtual address of a service, as its offset from 240.0.0.0.
    VirtualAddress(Arc<str>, u32),
    /// The CA's earlier roots, and its settings as written.
    Rotation(Rotation),
}

impl Import {
    /// The rows so far.
    pub const fn store(&self) -> &Store {
        &self.store
    }

    /// Adds a row.
    pub fn insert(&mut self, row: ImportRow) {
        self.highest = self.highest.max(row.index());
        let store = &mut self.store;
        match row {
            ImportRow::Node(node) => store.insert_node(NodeRow { node: Arc::new(node), index: Index(0) }),
            ImportRow::Service(service) => insert_service(store, service),
            ImportRow::Check(check) => insert_check(store, check),
            ImportRow::Coordinate(coordinate) => insert_coordinate(store, coordinate),
            ImportRow::Key(row) => store.kv.insert(row),
            ImportRow::Tombstone(key, index) => self.tombstones.push((key, index)),
            ImportRow::Session(session) => insert_session(store, session, 0),
            ImportRow::Prepared(query) => store.prepared.insert(Arc::new(query)),
            ImportRow::Acl(AclRow::Policy(policy)) => store.acl.insert(AclRow::Policy(with_own_rules(policy))),
            ImportRow::Acl(row) => store.acl.insert(row),
            ImportRow::AclBootstrap(index) => store.acl.bootstrapped = index,
            ImportRow::Autopilot(settings) => store.autopilot = settings,
            ImportRow::Authority(authority) => store.authority = Some(Arc::new(authority)),
            ImportRow::ConfigEntry(row) => store.mesh.entries.insert(row),
            ImportRow::VirtualAddress(service, offset) => {
                store.mesh.addresses.insert(folded(&service).into(), offset);
                store.mesh.assigned = store.mesh.assigned.max(offset.into());
            }
            ImportRow::Rotation(rotation) => store.mesh.rotation = Some(Arc::new(rotation)),
        }
    }

    /// Removes a config entry.
    pub fn remove_entry(&mut self, kind: Kind, name: &str) {
        self.store.mesh.entries.remove(kind, name);
    }

    /// Adds the built-in policies that are missing.
    pub fn complete_acl(&mut self) {
        for policy in built_in() {
            let acl = &mut self.store.acl;
            if acl.policy(policy.id).is_none() && acl.policy_named(&policy.name).is_none() {
                let create_index = self.highest;
                let modify_index = self.highest;
                acl.insert(AclRow::Policy(Arc::new(AclPolicy { create_index, modify_index, ..policy })));
            }
        }
    }

    /// The store at `index`, or at that of its newest row if that is higher. Every table, node and service counts as
    /// changed at this index, so that no client sees an index fall.
    ///
    /// # Errors
    /// [`Damaged::Index`].
    pub fn finish(self, index: Index) -> Result<Store, Damaged> {
        let Self { mut store, tombstones, highest } = self;
        let index = index.max(highest);
        if index.0 > INDEX_MAX {
            return Err(Damaged::Index);
        }

        for (key, index) in tombstones {
            if store.kv.get(&key).is_none() {
                store.kv.bury(key, Tombstone { index, time_ms: 0 });
            }
        }

        for name in store.nodes.rows().clone().keys() {
            // Reinsert in name order: an ID that several nodes share must map to the last, as after a restore.
            if let Some(row) = store.nodes.remove(name) {
                store.insert_node(row);
            }
            store.nodes.bump(name, index);
        }
        for name in store.services.names().clone().keys() {
            store.services.bump(name, index);
        }

        for table in [
            &mut store.index,
            &mut store.nodes.index,
            &mut store.services.index,
            &mut store.services.list_index,
            &mut store.services.extinct,
            &mut store.checks.index,
            &mut store.coordinates.index,
            &mut store.kv.index,
            &mut store.kv.tombstones_index,
            &mut store.sessions.index,
            &mut store.prepared.index,
            &mut store.acl.index,
        ] {
            *table = index;
        }
        let mesh = &mut store.mesh;
        if !mesh.entries.rows().is_empty() || !mesh.addresses.is_empty() || mesh.rotation.is_some() {
            mesh.entries.index = index;
        }

        // Require the current level: earlier releases would accept an imported CA's certificates as those of servers.
        store.feature_level = FEATURE_LEVEL;
        Ok(store)
    }
}

impl ImportRow {
    fn index(&self) -> Index {
        match self {
            Self::Node(Node { modify_index, .. })
            | Self::Service(Service { modify_index, .. })
            | Self::Check(Check { modify_index, .. })
            | Self::Prepared(PreparedQuery { modify_index, .. })
            | Self::Autopilot(Autopilot { modify_index, .. })
            | Self::ConfigEntry(ConfigRow { modify_index, .. })
            | Self::Authority(Authority { modify_index, .. }) => *modify_index,
            Self::Key(row) => row.entry().modify_index,
            Self::Tombstone(_, index) | Self::AclBootstrap(index) => *index,
            Self::Session(session) => session.create_index,
            Self::Acl(row) => row.indexes().1,
            Self::Coordinate(_) | Self::VirtualAddress(..) | Self::Rotation(_) => Index(0),
        }
    }
}

fn with_own_rules(policy: Arc<AclPolicy>) -> Arc<AclPolicy> {
    match built_in().into_iter().find(|own| own.id == policy.id) {
        Some(AclPolicy { text, rules, .. }) => Arc::new(AclPolicy { text, rules, ..Arc::unwrap_or_clone(policy) }),
        None => policy,
    }
}
