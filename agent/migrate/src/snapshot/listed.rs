//! Converts rows from Consul's HTTP API. They have the same fields as snapshot records, and share their converters.

use super::mesh::{self, LegacyIntentions};
use super::state::{RowError, State};
use super::{acl, catalog};
use crate::repair::{cause, repair};
use lictor_catalog::Store;
use serde_json::{Value, json};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowKind {
    /// A node with its services and checks.
    Node,
    Policy,
    Role,
    Token,
    Query,
    Entry,
    /// An intention in the format of Consul before 1.9.
    Intention,
}

/// Imports the rows into a new store. Also returns the position and error of each row that was not fully imported.
pub(crate) fn convert(kind: RowKind, rows: &mut [Value]) -> (Store, Vec<(usize, String)>) {
    let mut state = State::default();
    let mut errors = Vec::new();
    for (position, row) in rows.iter_mut().enumerate() {
        let result = match kind {
            RowKind::Node => node(&mut state, row),
            RowKind::Policy => acl::policy(&mut state, row),
            RowKind::Role => acl::role(&mut state, row),
            RowKind::Token => acl::token(&mut state, row),
            RowKind::Query => catalog::prepared_query(&mut state, row),
            RowKind::Entry => mesh::insert(&mut state, row),
            RowKind::Intention => LegacyIntentions::add(&mut state, row),
        };
        errors.extend(result.err().map(|error| (position, cause(&error))));
    }
    errors.extend(LegacyIntentions::finish(&mut state).err().map(|error| (0, error.to_string())));
    (state.import.store().clone(), errors)
}

/// Imports a node with its services and checks, which are moved out of `row`.
fn node(state: &mut State, row: &mut Value) -> Result<(), RowError> {
    let [id, name, address, tagged, meta] =
        ["ID", "Node", "Address", "TaggedAddresses", "Meta"].map(|field| row[field].clone());
    let node = json!({"ID": id, "Node": name, "Address": address, "TaggedAddresses": tagged, "NodeMeta": meta});
    if row["PeerName"].as_str().is_some_and(|peer| !peer.is_empty()) {
        return Ok(());
    }
    catalog::registration(state, &node)?;
    for (list, field) in [("Services", "Service"), ("Checks", "Check")] {
        let items =
            row.get_mut(list).filter(|items| items.is_array() || items.is_null()).ok_or(RowError::Invalid(list))?;
        for item in items.as_array_mut().into_iter().flatten() {
            let mut record = json!({"Node": name});
            record[field] = item.take();
            repair(&mut record);
            catalog::registration(state, &record)?;
        }
    }
    Ok(())
}
