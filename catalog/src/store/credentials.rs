//! Strips credentials from a backup, so that secrets stolen from it give no access to the cluster that restores it.

use super::Store;
use super::acme::Acme;
use super::configured_tokens::ConfiguredTokens;
use super::delays::Delays;
use super::mesh::Mesh;
use super::patch::Patch;
use super::replication::Secondary;
use super::shared_definitions::SharedDefinitions;
use crate::command::SessionCommand;
use crate::model::{Index, PreparedQuery};
use crate::{Command, Entry};
use std::sync::Arc;

impl Store {
    /// A backup without tokens, logins, invitations, sessions, the CA and the gateways' automatic certificates.
    #[must_use]
    pub fn without_credentials(&self) -> Self {
        let mut store = self.clone();
        for session in self.sessions.iter() {
            let command = Command::Session(SessionCommand::Destroy(session.id));
            store.apply(Index(store.index.0 + 1), &Entry { time_ms: store.time_ms, id: 0, command });
        }
        for query in store.prepared.rows().clone().values() {
            store.prepared.insert(Arc::new(PreparedQuery { token: String::new(), ..PreparedQuery::clone(query) }));
        }

        // Every field is listed, so that a new table does not compile until it is handled here.
        Self {
            acl: store.acl.without_credentials(),
            configured_tokens: ConfiguredTokens::new(),
            shared_definitions: SharedDefinitions::new(),
            authority: None,
            acme: Acme::default(),
            announcements: store.announcements,
            mesh: Mesh {
                rotation: None,
                provider: None,
                provider_index: Index(0),
                entries: store.mesh.entries,
                addresses: store.mesh.addresses,
                assigned: store.mesh.assigned,
            },
            secondary: Secondary::default(),
            bridge: None,
            predecessors: Vec::new(),
            staging: None,
            patch: Patch::default(),
            first_clock_ms: 0,
            delays: Delays::default(),
            index: store.index,
            time_ms: store.time_ms,
            feature_level: store.feature_level,
            lift: store.lift,
            restored: store.restored,
            restore_index: store.restore_index,
            scope: store.scope,
            nodes: store.nodes,
            services: store.services,
            checks: store.checks,
            history: store.history,
            journal: store.journal,
            dependencies: store.dependencies,
            conditions: store.conditions,
            coordinates: store.coordinates,
            kv: store.kv,
            sessions: store.sessions,
            prepared: store.prepared,
            retention: store.retention,
            autopilot: store.autopilot,
        }
    }
}
