//! The rows of the nodes that have left Consul, from the snapshot that was saved before.

use crate::cli::verb::CommandError;
use lictor_base::cause::cause;
use lictor_catalog::Store;
use lictor_migrate::snapshot::{self, Target};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufReader;

pub(super) const NODES: &str = "nodes";
pub(super) const INSTANCES: &str = "service instances";
pub(super) const CHECKS: &str = "checks";

pub(super) fn read(path: &str) -> Result<Store, CommandError> {
    let failed = |cause| CommandError::Refused(format!("Error reading the snapshot {path}: {cause}"));
    let file = BufReader::new(File::open(path).map_err(|error| failed(cause(&error)))?);
    Ok(snapshot::unpack(file, Target::default()).map_err(|error| failed(error.to_string()))?.store)
}

/// The rows of a catalog table in the snapshot, with the compared fields. Rows on the `present` nodes are skipped.
pub(super) fn rows(store: &Store, table: &str, present: &BTreeSet<String>) -> Vec<Value> {
    let mut rows = Vec::new();
    for node in store.nodes().filter(|node| !present.contains(&*node.name)) {
        let name = &*node.name;
        match table {
            NODES => {
                let id = node.id.map(|id| id.to_string()).unwrap_or_default();
                rows.push(json!({"Node": name, "ID": id, "Address": node.address, "Meta": node.meta}));
            }
            INSTANCES => rows.extend(store.services_of(name).map(|row| {
                json!({
                    "Node": name, "ServiceID": *row.id, "ServiceName": *row.name, "ServiceKind": row.kind.as_str(),
                    "ServiceTags": row.tags, "ServiceAddress": row.address, "ServicePort": row.port, "ServiceMeta": row.meta,
                    "ServiceWeights": {"Passing": row.weights.passing, "Warning": row.weights.warning},
                })
            })),
            CHECKS => rows.extend(store.checks_of(name).map(|row| {
                json!({
                    "Node": name, "CheckID": *row.id, "Name": row.name, "ServiceID": *row.service_id, "Notes": row.notes,
                    "Status": row.status.as_str(),
                })
            })),
            _ => break,
        }
    }
    rows
}
