//! Consul's `state.bin`: a header, then records until the end, each one byte for its type and one msgpack value.

use super::authority::Authorities;
use super::mesh::{self, LegacyIntentions};
use super::record::{self, DecodeError, Raw};
use super::{Count, Target, acl, catalog};
use crate::repair::{cause, repair};
use crate::report::{Reason, Report};
use lictor_base::json::{BadField, Object};
use lictor_catalog::model::BindingRule;
use lictor_catalog::store::{Import, ImportRow};
use lictor_catalog::{Damaged, Index, Store};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, BufReader, Read};

/// Maximum size of a record in bytes. A larger row could not be replicated through the Raft log.
const RECORD_MAX: u64 = 64 << 20;

const PEERINGS: Reason = Reason::skipped("peerings", "lictor has no cluster peering");
const REPAIRED: Reason =
    Reason::changed("rows with values out of range", "those values are unset; a check without a status is critical");
const UNREADABLE: Reason = Reason::skipped("invalid rows", "lictor cannot store them; write them again");

/// Why an undamaged snapshot of Consul cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error(
        "the snapshot has a record of the unknown type {0}: save it with Consul's community edition, release 1.7 to \
         1.22, or move the keys with kv export"
    )]
    Type(u8),
    #[error("the snapshot's {name} record at byte {offset} does not decode ({cause}); save the snapshot again")]
    Record { name: &'static str, offset: u64, cause: DecodeError },
    #[error(
        "the snapshot has rows of the {0} {1:?}; lictor has only the default one, and merging them would mix their \
         permissions. Move the keys with kv export"
    )]
    Tenant(&'static str, String),
    #[error(
        "{0} cannot be imported: {1}. Without it, tokens or services could gain access; correct it in Consul and save again"
    )]
    Acl(String, String),
    #[error("the snapshot cannot be read: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Damaged(#[from] Damaged),
}

/// Why a row is not imported.
#[derive(Debug, thiserror::Error)]
pub(super) enum RowError {
    #[error(transparent)]
    Field(#[from] BadField),
    #[error(transparent)]
    Registration(#[from] lictor_api::http::registration::Bad),
    #[error(transparent)]
    Rules(#[from] lictor_api::acl::rules::RulesError),
    #[error("{0}")]
    Template(lictor_catalog::model::TemplateError),
    #[error(transparent)]
    Encoding(#[from] DecodeError),
    #[error(transparent)]
    Entry(#[from] lictor_catalog::mesh::DecodeError),
    #[error("{0} is not valid")]
    Invalid(&'static str),
    #[error("lictor does not support {0}")]
    Unsupported(String),
}

/// What is done with the records of a type.
#[derive(Clone, Copy)]
enum RecordHandler {
    /// A row that is skipped if it is invalid.
    Row(fn(&mut State, &Value) -> Result<(), RowError>),
    /// A row that may deny access, so the snapshot is refused if it is invalid.
    Guard(fn(&mut State, &Value) -> Result<(), RowError>),
    Key,
    Tombstone,
    ConfigEntry,
    VirtualAddress,
    Skip(Reason),
    /// A record of Consul's internal state, which is dropped without a note in the report.
    Ignore,
}

/// The record types of Consul's community edition: number, name as Consul shows it, and handler.
const TYPES: &[(u8, &str, RecordHandler)] = &[
    (0, "Register", RecordHandler::Row(catalog::registration)),
    (2, "KVS", RecordHandler::Key),
    (3, "Session", RecordHandler::Row(catalog::session)),
    (5, "Tombstone", RecordHandler::Tombstone),
    (6, "CoordinateBatchUpdate", RecordHandler::Row(catalog::coordinates)),
    (7, "PreparedQuery", RecordHandler::Row(catalog::prepared_query)),
    (9, "Autopilot", RecordHandler::Row(catalog::autopilot)),
    (12, "Intention", RecordHandler::Guard(LegacyIntentions::add)),
    (13, "ConnectCA", RecordHandler::Row(Authorities::root)),
    (14, "ConnectCAProviderState", RecordHandler::Row(Authorities::provider_state)),
    (15, "ConnectCAConfig", RecordHandler::Row(Authorities::config)),
    (16, "Index", RecordHandler::Guard(acl::bootstrap_index)),
    (17, "ACLToken", RecordHandler::Row(acl::token)),
    (19, "ACLPolicy", RecordHandler::Guard(acl::policy)),
    (22, "ConfigEntry", RecordHandler::ConfigEntry),
    (23, "ACLRole", RecordHandler::Guard(acl::role)),
    (25, "ACLBindingRule", RecordHandler::Guard(acl::binding_rule)),
    (27, "ACLAuthMethod", RecordHandler::Row(acl::auth_method)),
    (29, "ChunkingState", RecordHandler::Ignore),
    (30, "FederationState", RecordHandler::Ignore),
    (31, "SystemMetadata", RecordHandler::Ignore),
    (32, "ServiceVirtualIP", RecordHandler::VirtualAddress),
    (33, "FreeVirtualIP", RecordHandler::Ignore),
    (35, "Peering", RecordHandler::Skip(PEERINGS)),
    (38, "PeeringTrustBundle", RecordHandler::Ignore),
    (40, "PeeringSecret", RecordHandler::Ignore),
    (42, "Resource", RecordHandler::Ignore),
];

/// The state of an import: the records of a Consul snapshot that were read so far.
#[derive(Debug, Default)]
pub struct State {
    pub(super) import: Import,
    pub(super) report: Report,
    /// The binding rules, which are imported last because their auth methods may come later in the snapshot.
    pub(super) binding_rules: Vec<BindingRule>,
    pub(super) authorities: Authorities,
    pub(super) intentions: LegacyIntentions,
    /// The name of the datacenter that wrote the snapshot.
    pub(super) datacenter: String,
    target_datacenter: Option<String>,
    pub(super) session_ttl_exact: bool,
    /// The `LastIndex` in the snapshot's header, which is used for rows without an index.
    pub(super) last_index: Index,
    census: BTreeMap<u8, Count>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Header {
    last_index: u64,
}

/// A key or a tombstone. Unlike other records it is not decoded into JSON, since its value is bytes.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct KeyRecord {
    pub(super) key: Raw,
    pub(super) value: Raw,
    pub(super) flags: u64,
    pub(super) lock_index: u64,
    pub(super) session: Raw,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
    namespace: Raw,
    partition: Raw,
}

impl State {
    /// Reads all records.
    pub fn read(input: &mut dyn Read, target: Target<'_>) -> Result<Self, StateError> {
        let mut input = BufReader::new(input).take(RECORD_MAX);
        let header: Header =
            record::typed(&mut input).map_err(|cause| StateError::Record { name: "header", offset: 0, cause })?;
        let mut state = Self {
            target_datacenter: target.datacenter.map(str::to_owned),
            session_ttl_exact: target.session_ttl_exact,
            last_index: Index(header.last_index),
            ..Self::default()
        };
        let mut offset = RECORD_MAX - input.limit();
        loop {
            input.set_limit(RECORD_MAX);
            let mut number = [0];
            if input.read(&mut number)? == 0 {
                return Ok(state);
            }
            let &(number, name, handler) =
                TYPES.iter().find(|(known, ..)| *known == number[0]).ok_or(StateError::Type(number[0]))?;
            state.record(&mut input, name, handler, offset)?;
            let bytes = RECORD_MAX - input.limit();
            let count = state.census.entry(number).or_insert(Count { name, records: 0, bytes: 0 });
            count.records += 1;
            count.bytes += bytes;
            offset += bytes;
        }
    }

    fn record(
        &mut self,
        input: &mut dyn Read,
        name: &'static str,
        handler: RecordHandler,
        offset: u64,
    ) -> Result<(), StateError> {
        let decode_error = |cause| StateError::Record { name, offset, cause };
        match handler {
            RecordHandler::Row(import) | RecordHandler::Guard(import) => {
                let mut value = record::json(input).map_err(decode_error)?;
                let repaired = repair(&mut value);
                if !repaired.is_empty() {
                    self.report.add(REPAIRED, format_args!("{}: {}", describe(name, &value), repaired.join(", ")));
                }
                let row = [&value, &value["Service"], &value["Check"]];
                for part in row {
                    check_tenant(part["Namespace"].as_str(), part["Partition"].as_str())?;
                }
                match (import(self, &value), handler) {
                    (Ok(()), _) => {}
                    (Err(error), RecordHandler::Guard(_)) => {
                        return Err(StateError::Acl(describe(name, &value), error.to_string()));
                    }
                    (Err(error), _) => {
                        self.report.add(UNREADABLE, format_args!("{}: {}", describe(name, &value), cause(&error)))
                    }
                }
            }
            RecordHandler::Key => {
                let record: KeyRecord = record::typed(input).map_err(decode_error)?;
                check_tenant(Some(&record.namespace.lossy()), Some(&record.partition.lossy()))?;
                catalog::key(self, &record);
            }
            RecordHandler::Tombstone => {
                let KeyRecord { key, modify_index, .. } = record::typed(input).map_err(decode_error)?;
                self.import.insert(ImportRow::Tombstone(key.lossy().into(), Index(modify_index)));
            }
            RecordHandler::ConfigEntry => {
                mesh::config_entry(self, &record::typed::<Raw>(input).map_err(decode_error)?.0)?
            }
            RecordHandler::VirtualAddress => mesh::virtual_address(self, &record::typed(input).map_err(decode_error)?),
            RecordHandler::Skip(reason) => {
                record::typed::<IgnoredAny>(input).map_err(decode_error)?;
                self.report.add(reason, "");
            }
            RecordHandler::Ignore => {
                record::typed::<IgnoredAny>(input).map_err(decode_error)?;
            }
        }
        Ok(())
    }

    /// The number and size of the records of each type, ordered by descending size.
    pub(super) fn census(&self) -> Vec<Count> {
        let mut census: Vec<Count> = self.census.values().copied().collect();
        census.sort_by_key(|count| std::cmp::Reverse(count.bytes));
        census
    }

    /// Finishes the import. Returns the store, whose index is at least `index`, and the report of what was skipped.
    ///
    /// # Errors
    /// [`StateError::Damaged`] or [`StateError::Acl`].
    pub fn finish(mut self, index: Index) -> Result<(Store, Report), StateError> {
        Authorities::finish(&mut self);
        LegacyIntentions::finish(&mut self)?;
        mesh::skip_broken_chains(&mut self);
        let target = self.target_datacenter.take();
        acl::finish(&mut self, target.as_deref());
        Ok((self.import.finish(index.max(self.last_index))?, self.report))
    }
}

pub(super) fn check_tenant(namespace: Option<&str>, partition: Option<&str>) -> Result<(), StateError> {
    for (kind, name) in [("namespace", namespace), ("partition", partition)] {
        if let Some(name) = name.filter(|name| !name.is_empty() && !name.eq_ignore_ascii_case("default")) {
            return Err(StateError::Tenant(kind, name.to_owned()));
        }
    }
    Ok(())
}

/// Names a row in messages. The ID of a session or a query is left out, since knowing it grants access.
fn describe(kind: &str, row: &Value) -> String {
    let names = [&row["AccessorID"], &row["Node"], &row["Service"]["ID"], &row["Check"]["CheckID"], &row["Name"]];
    let names: Vec<&str> = names.into_iter().filter_map(Value::as_str).filter(|name| !name.is_empty()).collect();
    format!("{kind} {:?}", names.join("/"))
}

/// Reads a row's `CreateIndex` and `ModifyIndex`.
pub(super) fn indexes(row: &Object<'_>) -> Result<(Index, Index), BadField> {
    let index = |name| row.number(name, u64::MAX).map(|index| Index(index.unwrap_or_default()));
    Ok((index("CreateIndex")?, index("ModifyIndex")?))
}

/// Reads the UUID in the field `name`.
pub(super) fn uuid(row: &Object<'_>, name: &'static str) -> Result<uuid::Uuid, RowError> {
    row.string(name)?.parse().or(Err(RowError::Invalid(name)))
}
