//! One descriptor for each table. Snapshots, their decoding and staged restores are driven by [`TABLES`].
//!
//! # Adding a table
//!
//! 1. Give [`Store`] a field for it, which only commands of a new feature level change.
//! 2. Append a [`Table`] to [`TABLES`], with the next free number and a format that no release has written. The
//!    header, the trailer, the census and the choice of format follow from it.
//! 3. Pin the bytes of the new format in `tests/bytes.rs`.
//!
//! While a table is unused, snapshots keep an older format, which older servers can read. Nothing about a released
//! table may change: its payloads are also in the log, as the steps of a restore.

use super::decoded::{insert_check, insert_coordinate, insert_service, insert_session};
use super::kv::Tombstone;
use super::nodes::NodeRow;
use super::patch::Patch;
use super::rows::{each, encode, entries, one, sequence, values};
use super::table::SameCluster::{Follow, Keep, KeepTrust, Merge};
use super::table::{Field, Table};
use super::{Damaged, Store};
use crate::command::AclRow;
use crate::model::{Index, KvEntry};
use std::sync::Arc;

macro_rules! field {
    ($($path:tt)+) => {
        Field { get: |store| store.$($path)+, set: |store, value| store.$($path)+ = value }
    };
}

/// Every table, in snapshot order. Formats never decrease along it.
///
/// Formats 1 to 4 came with the feature levels 1 to 4. Later ones: 5 with level 6, 6 with 8, 7 with 9, 8 with 10, 9 with 11,
/// 10 to 12 with 13, 13 with 14, 14 with 15, 15 with 16, 16 with 17, and 17 to 19 with 18.
pub(super) static TABLES: &[Table] = &[
    Table {
        number: 1,
        name: "Node",
        format: 1,
        header: &[field!(nodes.index.0)],
        len: |store| store.nodes.len(),
        encode: |store| entries(store.nodes.rows(), |out, _, row| encode(out, &(&row.node, row.index))),
        decode: |store, rows| each(rows, |(node, index)| store.insert_node(NodeRow { node: Arc::new(node), index })),
        on_restore: None,
        in_same_cluster: Merge(Store::merge_nodes),
    },
    Table {
        number: 2,
        name: "ServiceName",
        format: 1,
        header: &[],
        len: |store| store.services.names().len(),
        encode: |store| entries(store.services.names(), |out, name, row| encode(out, &(name, row.index))),
        decode: |store, rows| each(rows, |(name, index): (Arc<str>, _)| store.services.set_name_index(name, index)),
        on_restore: None,
        in_same_cluster: Follow,
    },
    Table {
        number: 3,
        name: "Service",
        format: 1,
        header: &[field!(services.index.0), field!(services.list_index.0), field!(services.extinct.0)],
        len: |store| store.services.len(),
        encode: |store| values(store.services.rows()),
        decode: |store, rows| each(rows, |service| insert_service(store, service)),
        on_restore: None,
        in_same_cluster: Follow,
    },
    Table {
        number: 4,
        name: "Check",
        format: 1,
        header: &[field!(checks.index.0)],
        len: |store| store.checks.len(),
        encode: |store| values(store.checks.rows()),
        decode: |store, rows| each(rows, |check| insert_check(store, check)),
        on_restore: None,
        in_same_cluster: Follow,
    },
    Table {
        number: 5,
        name: "Coordinate",
        format: 1,
        header: &[field!(coordinates.index.0)],
        len: |store| store.coordinates.len(),
        encode: |store| values(store.coordinates.rows()),
        decode: |store, rows| each(rows, |coordinate| insert_coordinate(store, coordinate)),
        on_restore: None,
        in_same_cluster: Follow,
    },
    Table {
        number: 6,
        name: "KVS",
        format: 1,
        header: &[field!(kv.index.0)],
        len: |store| store.kv.len(),
        encode: |store| {
            entries(store.kv.rows(), |mut out, row, ()| {
                out.extend(row.packed());
                out
            })
        },
        decode: |store, rows| each(rows, |entry: KvEntry<'_>| store.kv.insert(entry.into())),
        on_restore: Some(|store, live| store.kv.next_number = store.kv.next_number.max(live.kv.next_number)),
        in_same_cluster: Merge(Store::merge_keys),
    },
    Table {
        number: 7,
        name: "Tombstone",
        format: 1,
        header: &[field!(kv.tombstones_index.0)],
        len: |store| store.kv.tombstones().len(),
        encode: |store| entries(store.kv.tombstones(), |out, key, row| encode(out, &(key, row.index, row.time_ms))),
        decode: |store, rows| {
            each(rows, |(key, index, time_ms): (Arc<str>, _, _)| store.kv.bury(key, Tombstone { index, time_ms }))
        },
        on_restore: Some(|store, live| store.kv.carry_over(time_shift(store.time_ms, live.time_ms))),
        in_same_cluster: Follow,
    },
    Table {
        number: 8,
        name: "Session",
        format: 1,
        header: &[field!(sessions.index.0)],
        len: |store| store.sessions.len(),
        encode: |store| entries(store.sessions.rows(), |out, _, row| encode(out, &(&row.session, row.renewed_ms))),
        decode: |store, rows| each(rows, |(session, renewed_ms)| insert_session(store, session, renewed_ms)),
        // Sessions could not be renewed while they were in the backup.
        on_restore: Some(|store, live| store.sessions.renew(live.time_ms)),
        in_same_cluster: Keep,
    },
    Table {
        number: 9,
        name: "PreparedQuery",
        format: 1,
        header: &[field!(prepared.index.0)],
        len: |store| store.prepared.len(),
        encode: |store| values(store.prepared.rows()),
        decode: |store, rows| each(rows, |query| store.prepared.insert(Arc::new(query))),
        on_restore: None,
        in_same_cluster: Merge(Store::merge_queries),
    },
    Table {
        number: 10,
        name: "LockDelay",
        format: 1,
        header: &[],
        len: |store| store.delays.rows().len(),
        encode: |store| entries(store.delays.rows(), |out, key, until_ms| encode(out, &(key, until_ms))),
        decode: |store, rows| each(rows, |(key, until_ms)| store.delays.insert(key, until_ms)),
        on_restore: Some(|store, live| store.delays.carry_over(time_shift(store.time_ms, live.time_ms))),
        in_same_cluster: Keep,
    },
    Table {
        number: 11,
        name: "ConnectCA",
        format: 1,
        header: &[],
        len: |store| store.authority.iter().len(),
        encode: |store| sequence(store.authority.clone().into_iter()),
        decode: |store, rows| {
            store.authority = Some(Arc::new(one(rows)?));
            Ok(1)
        },
        on_restore: None,
        in_same_cluster: KeepTrust("CA"),
    },
    Table {
        number: 15,
        name: "CheckHistory",
        format: 2,
        header: &[field!(history.zero_ms)],
        len: |store| store.history.len(),
        encode: |store| entries(store.history.rows(), |out, key, row| encode(out, &(&key.0, row))),
        decode: |store, rows| {
            each(rows, |([node, check], row): ([Arc<str>; 2], _)| store.history.insert(node, check, row))
        },
        on_restore: Some(|store, live| store.history.zero_ms = live.history.zero_ms),
        in_same_cluster: Follow,
    },
    Table {
        number: 16,
        name: "ACLPolicy",
        format: 3,
        // Shared by all ACL tables.
        header: &[field!(acl.index.0), field!(acl.bootstrapped.0)],
        len: |store| store.acl.policies.len(),
        encode: |store| values(&store.acl.policies),
        decode: |store, rows| each(rows, |row| store.acl.insert(AclRow::Policy(row))),
        on_restore: None,
        in_same_cluster: KeepTrust("policies"),
    },
    Table {
        number: 17,
        name: "ACLRole",
        format: 3,
        header: &[],
        len: |store| store.acl.roles.len(),
        encode: |store| values(&store.acl.roles),
        decode: |store, rows| each(rows, |row| store.acl.insert(AclRow::Role(row))),
        on_restore: None,
        in_same_cluster: KeepTrust("roles"),
    },
    Table {
        number: 18,
        name: "ACLToken",
        format: 3,
        header: &[],
        len: |store| store.acl.tokens.len(),
        encode: |store| values(&store.acl.tokens),
        decode: |store, rows| each(rows, |row| store.acl.insert(AclRow::Token(row))),
        on_restore: None,
        in_same_cluster: KeepTrust("tokens"),
    },
    Table {
        number: 19,
        name: "ACLAuthMethod",
        format: 3,
        header: &[],
        len: |store| store.acl.methods.len(),
        encode: |store| values(&store.acl.methods),
        decode: |store, rows| each(rows, |row| store.acl.insert(AclRow::Method(row))),
        on_restore: None,
        in_same_cluster: KeepTrust("auth methods"),
    },
    Table {
        number: 20,
        name: "ACLBindingRule",
        format: 3,
        header: &[],
        len: |store| store.acl.bindings.len(),
        encode: |store| values(&store.acl.bindings),
        decode: |store, rows| each(rows, |row| store.acl.insert(AclRow::Binding(row))),
        on_restore: None,
        in_same_cluster: KeepTrust("binding rules"),
    },
    Table {
        number: 21,
        name: "Journal",
        format: 4,
        header: &[],
        len: |store| store.journal.without_check_results().len(),
        encode: |store| sequence(store.journal.without_check_results().all()),
        decode: |store, rows| each(rows, |entry| store.journal.push(Arc::new(entry))),
        // A backup does not undo what has happened in this cluster.
        on_restore: Some(|store, live| store.journal = live.journal.clone()),
        in_same_cluster: Keep,
    },
    Table {
        number: 22,
        name: "Dependency",
        format: 4,
        header: &[field!(dependencies.index.0)],
        len: |store| store.dependencies.len(),
        encode: |store| entries(store.dependencies.rows(), |out, key, reported_ms| encode(out, &(&key.0, reported_ms))),
        decode: |store, rows| each(rows, |(names, reported_ms)| store.dependencies.insert(names, reported_ms)),
        on_restore: Some(|store, live| store.dependencies = live.dependencies.clone()),
        in_same_cluster: Keep,
    },
    Table {
        number: 23,
        name: "ACLTokenSpelling",
        format: 5,
        header: &[],
        len: |store| store.acl.spellings.len(),
        encode: |store| entries(&store.acl.spellings, |out, accessor, row| encode(out, &(accessor, row))),
        decode: |store, rows| each(rows, |(accessor, row)| _ = store.acl.spellings.insert(accessor, row)),
        on_restore: None,
        in_same_cluster: KeepTrust("tokens"),
    },
    Table {
        number: 24,
        name: "AgentCondition",
        format: 6,
        header: &[field!(conditions.index.0)],
        len: |store| store.conditions.rows.len(),
        encode: |store| entries(&store.conditions.rows, |out, node, row| encode(out, &(node, row))),
        decode: |store, rows| each(rows, |(node, row)| _ = store.conditions.rows.insert(node, row)),
        // A backup's conditions are outdated, and agents report the current ones again.
        on_restore: Some(|store, _| store.conditions.rows.clear()),
        in_same_cluster: Keep,
    },
    Table {
        number: 25,
        name: "ConfigEntry",
        format: 7,
        header: &[field!(mesh.entries.index.0)],
        len: |store| store.mesh.entries.rows().len(),
        encode: |store| values(store.mesh.entries.rows()),
        decode: |store, rows| each(rows, |row| store.mesh.entries.insert(row)),
        on_restore: None,
        in_same_cluster: Merge(Store::merge_entries),
    },
    Table {
        number: 26,
        name: "ServiceVirtualIP",
        format: 7,
        header: &[field!(mesh.assigned)],
        len: |store| store.mesh.addresses.len(),
        encode: |store| entries(&store.mesh.addresses, |out, name, offset| encode(out, &(name, offset))),
        decode: |store, rows| each(rows, |(name, offset)| _ = store.mesh.addresses.insert(name, offset)),
        on_restore: None,
        in_same_cluster: Follow,
    },
    Table {
        number: 27,
        name: "ConnectCAConfig",
        format: 7,
        header: &[],
        len: |store| store.mesh.rotation.iter().len(),
        encode: |store| sequence(store.mesh.rotation.clone().into_iter()),
        decode: |store, rows| {
            store.mesh.rotation = Some(Arc::new(one(rows)?));
            Ok(1)
        },
        on_restore: None,
        in_same_cluster: KeepTrust("CA"),
    },
    Table {
        number: 28,
        name: "Replication",
        format: 8,
        header: &[field!(secondary.index.0)],
        len: |store| store.secondary.replication.iter().len(),
        encode: |store| sequence(store.secondary.replication.clone().into_iter()),
        decode: |store, rows| {
            store.secondary.replication = Some(Arc::new(one(rows)?));
            Ok(1)
        },
        on_restore: None,
        in_same_cluster: Keep,
    },
    Table {
        number: 29,
        name: "ConnectCAIntermediate",
        format: 8,
        header: &[],
        len: |store| store.secondary.intermediates.len(),
        encode: |store| sequence(store.secondary.intermediates.clone().into_iter()),
        decode: |store, rows| each(rows, |row| store.secondary.intermediates.push(row)),
        on_restore: None,
        in_same_cluster: KeepTrust("CA"),
    },
    Table {
        number: 30,
        name: "RestoreIndex",
        format: 9,
        header: &[field!(restore_index.0)],
        len: |_| 0,
        encode: |_| sequence(std::iter::empty::<()>()),
        decode: |_, _| Err(Damaged::Row),
        on_restore: Some(|backup, _| backup.restore_index = Index(0)),
        in_same_cluster: Keep,
    },
    Table {
        number: 31,
        name: "HealthSettings",
        format: 10,
        header: &[field!(retention.index.0), field!(retention.first_verdict.0)],
        len: |store| store.retention.settings.len(),
        encode: |store| entries(&store.retention.settings, |out, name, row| encode(out, &(name, row))),
        decode: |store, rows| each(rows, |(name, row)| _ = store.retention.settings.insert(name, row)),
        on_restore: None,
        in_same_cluster: Follow,
    },
    Table {
        number: 32,
        name: "Retention",
        format: 10,
        header: &[],
        len: |store| store.retention.rows.len(),
        encode: |store| entries(&store.retention.rows, |out, key, row| encode(out, &(&key.0, row))),
        decode: |store, rows| {
            each(rows, |(key, row)| {
                let key = super::key::Key(key);
                let row = store.with_derived_fields(&key, row);
                store.retention.set(&key, Some(row));
            })
        },
        on_restore: Some(|store, live| store.retention.carry_over(time_shift(store.time_ms, live.time_ms))),
        in_same_cluster: Follow,
    },
    Table {
        number: 33,
        name: "ConnectCAProvider",
        format: 11,
        header: &[field!(mesh.provider_index.0)],
        len: |store| store.mesh.provider.iter().len(),
        encode: |store| sequence(store.mesh.provider.clone().into_iter()),
        decode: |store, rows| {
            store.mesh.provider = Some(Arc::new(one(rows)?));
            Ok(1)
        },
        on_restore: None,
        in_same_cluster: KeepTrust("CA"),
    },
    Table {
        number: 34,
        name: "Bridge",
        format: 12,
        header: &[],
        len: |store| store.bridge.iter().len(),
        encode: |store| sequence(store.bridge.clone().into_iter()),
        decode: |store, rows| {
            store.bridge = Some(Arc::new(one(rows)?));
            Ok(1)
        },
        on_restore: Some(|store, live| store.bridge = live.connected_bridge()),
        in_same_cluster: Merge(|store, _, _| store.bridge = store.connected_bridge()),
    },
    Table {
        number: 35,
        name: "Predecessor",
        format: 13,
        header: &[],
        len: |store| store.predecessors.len(),
        encode: |store| sequence(store.predecessors.clone().into_iter()),
        decode: |store, rows| each(rows, |cluster| store.predecessors.push(cluster)),
        on_restore: Some(|store, live| store.predecessors.clone_from(&live.predecessors)),
        in_same_cluster: Keep,
    },
    Table {
        number: 36,
        name: "Invitation",
        format: 14,
        header: &[field!(acl.enrolments.index.0)],
        len: |store| store.enrolments().invitations.len(),
        encode: |store| values(&store.enrolments().invitations),
        decode: |store, rows| each(rows, |row| store.acl.enrolments.insert_invitation(row)),
        on_restore: None,
        in_same_cluster: KeepTrust("invitations"),
    },
    Table {
        number: 37,
        name: "Machine",
        format: 14,
        header: &[],
        len: |store| store.enrolments().machines.len(),
        encode: |store| values(&store.enrolments().machines),
        decode: |store, rows| each(rows, |row| store.acl.enrolments.insert_machine(row)),
        on_restore: None,
        in_same_cluster: KeepTrust("machines"),
    },
    Table {
        number: 38,
        name: "Readmission",
        format: 15,
        header: &[field!(acl.enrolments.readmissions_index.0)],
        len: |store| store.enrolments().readmissions.len(),
        encode: |store| values(&store.enrolments().readmissions),
        decode: |store, rows| each(rows, |row| store.acl.enrolments.insert_readmission(Arc::new(row))),
        on_restore: None,
        in_same_cluster: KeepTrust("machines"),
    },
    Table {
        number: 39,
        name: "CheckJournal",
        format: 16,
        header: &[],
        len: |store| store.journal.check_results().len(),
        encode: |store| sequence(store.journal.check_results().into_iter()),
        decode: |store, rows| each(rows, |entry| store.journal.push(Arc::new(entry))),
        // The `on_restore` of the table `Journal` keeps the whole live journal, including these rows.
        on_restore: None,
        in_same_cluster: Keep,
    },
    Table {
        number: 40,
        name: "ConfiguredToken",
        format: 16,
        header: &[],
        len: |store| store.configured_tokens.len(),
        encode: |store| sequence(store.configured_tokens.clone().into_iter()),
        decode: |store, rows| each(rows, |(digest, rank)| _ = store.configured_tokens.insert(digest, rank)),
        // Forget the deletions: a restore replaces all tokens, and the configured ones may be the only way to get in.
        on_restore: Some(|store, _| store.configured_tokens.clear()),
        in_same_cluster: Keep,
    },
    Table {
        number: 41,
        name: "SharedDefinition",
        format: 16,
        header: &[],
        len: |store| store.shared_definitions.len(),
        encode: |store| sequence(store.shared_definitions.clone().into_iter()),
        decode: |store, rows| each(rows, |(id, definition)| _ = store.shared_definitions.insert(id, definition)),
        on_restore: None,
        in_same_cluster: Keep,
    },
    Table {
        number: 42,
        name: "RestoreEdit",
        format: 17,
        header: &[
            field!(patch.id),
            field!(patch.count),
            field!(patch.time_ms),
            field!(patch.base.0),
            field!(patch.commit.0),
            field!(patch.spared_keys),
        ],
        len: |store| store.patch.edits.len(),
        encode: |store| sequence(store.patch.edits.clone().into_iter()),
        decode: |store, rows| each(rows, |edit| store.patch.edits.push_back(edit)),
        on_restore: Some(|store, _| store.patch = Patch::default()),
        in_same_cluster: Keep,
    },
    Table {
        number: 43,
        name: "Founding",
        format: 17,
        header: &[field!(first_clock_ms)],
        len: |_| 0,
        encode: |_| sequence(std::iter::empty::<()>()),
        decode: |_, _| Err(Damaged::Row),
        on_restore: Some(|store, live| store.first_clock_ms = live.first_clock_ms),
        in_same_cluster: Keep,
    },
    Table {
        number: 44,
        name: "GatewayCertificate",
        format: 18,
        header: &[field!(acme.index.0)],
        len: |store| store.acme.rows.len(),
        encode: |store| entries(&store.acme.rows, |out, [gateway, ..], row| encode(out, &(gateway, row))),
        decode: |store, rows| each(rows, |(gateway, row)| store.acme.insert(gateway, row)),
        on_restore: Some(|store, live| store.acme.keep(&live.acme)),
        in_same_cluster: Keep,
    },
    Table {
        number: 45,
        name: "ACLTokenHolder",
        format: 19,
        header: &[],
        len: |store| store.acl.holders.len(),
        encode: |store| entries(&store.acl.holders, |out, accessor, row| encode(out, &(accessor, row))),
        decode: |store, rows| each(rows, |(accessor, row)| _ = store.acl.holders.insert(accessor, row)),
        on_restore: None,
        in_same_cluster: KeepTrust("tokens"),
    },
    Table {
        number: 46,
        name: "Announcement",
        format: 19,
        header: &[],
        len: |store| store.announcements.values().map(|rows| rows.len()).sum(),
        encode: |store| sequence(store.announcement_rows()),
        decode: |store, rows| {
            each(rows, |(block, subject, cause): (String, _, _)| store.announce(&block, &[(subject, cause)], &[]))
        },
        // A restore does not change what the receivers have been told.
        on_restore: Some(|store, live| store.announcements = live.announcements.clone()),
        in_same_cluster: Keep,
    },
];

/// Converts the times of a log that is at `from_ms` to those of a log that is at `to_ms`.
pub(super) fn time_shift(from_ms: u64, to_ms: u64) -> impl Fn(u64) -> u64 {
    move |time_ms| to_ms.saturating_add(time_ms).saturating_sub(from_ms)
}
