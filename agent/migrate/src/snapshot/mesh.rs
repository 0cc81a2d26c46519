//! Imports config entries, the intentions of Consul before 1.9, and virtual IP addresses.

use super::record::{self, Raw};
use super::state::{RowError, State, StateError, check_tenant, indexes};
use crate::report::Reason;
use lictor_api::http::mesh::support;
use lictor_base::json::Object;
use lictor_catalog::Index;
use lictor_catalog::mesh::{ChainRequest, ConfigEntry, ConfigRow, Kind};
use lictor_catalog::store::ImportRow;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const UNKNOWN_KINDS: Reason = Reason::skipped("config entries", "lictor does not have their kind");
const UNREADABLE: Reason = Reason::skipped("config entries", "lictor cannot read them; write them again");
const BROKEN_CHAINS: Reason = Reason::skipped(
    "config entries",
    "their discovery chains do not compile in lictor; simplify them and write them again",
);
const UNKNOWN_SETTINGS: Reason = Reason::changed("config entries", "lictor does not have these settings");
const UNSUPPORTED: Reason = Reason::changed("config entries", "proxies do not apply these settings");
const MANUAL_ADDRESSES: Reason =
    Reason::changed("virtual IP addresses", "those that were assigned by hand are dropped");

/// Fields that Consul adds to a stored config entry, and that are not reported as unknown settings.
const BOOKKEEPING: [&str; 6] = ["Protocol", "Kind", "Hash", "CreateIndex", "ModifyIndex", "Status"];

/// The intentions of Consul before 1.9, which were separate rows, grouped by destination.
#[derive(Debug, Default)]
pub(super) struct LegacyIntentions(BTreeMap<String, Destination>);

#[derive(Debug)]
struct Destination {
    sources: Vec<Value>,
    create_index: Index,
    modify_index: Index,
}

/// A service's virtual address. Unlike other records it is not decoded into JSON, since the address is bytes.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct AddressRecord {
    service: PeeredName,
    /// The offset from 240.0.0.0, as an IP address.
    #[serde(rename = "IP")]
    ip: Raw,
    #[serde(rename = "ManualIPs")]
    manual_ips: Option<Vec<Raw>>,
}

/// A service's name and peer. The name is in `service_name`, or in `name` before Consul 1.13.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PeeredName {
    name: Raw,
    service_name: Option<Box<Self>>,
    peer: Raw,
}

pub(super) fn virtual_address(state: &mut State, record: &AddressRecord) {
    let AddressRecord { service, ip, manual_ips } = record;
    let name = service.service_name.as_ref().map_or(&service.name, |nested| &nested.name).lossy();
    let Some(offset) = ip.0.last_chunk() else { return };
    if !service.peer.0.is_empty() {
        return;
    }

    if manual_ips.as_ref().is_some_and(|addresses| !addresses.is_empty()) {
        state.report.add(MANUAL_ADDRESSES, &name);
    }
    state.import.insert(ImportRow::VirtualAddress(name.into(), u32::from_be_bytes(*offset)));
}

/// Imports a config entry. `bytes` holds the entry's kind, followed by the request that wrote it.
pub(super) fn config_entry(state: &mut State, mut bytes: &[u8]) -> Result<(), StateError> {
    let word = record::typed::<Raw>(&mut bytes).unwrap_or_default().lossy();
    let Ok(kind) = Kind::parse(&word) else {
        // Consul derives `bound-api-gateway` entries from other entries, so their loss is not reported.
        if word != "bound-api-gateway" {
            state.report.add(UNKNOWN_KINDS, word);
        }
        return Ok(());
    };

    let entry = entry_json(kind, bytes);
    if let Ok(entry) = &entry {
        check_tenant(entry["Namespace"].as_str(), entry["Partition"].as_str())?;
    }

    let name = entry.as_ref().ok().and_then(|entry| entry["Name"].as_str()).unwrap_or_default();
    let subject = format!("{kind} {name:?}");
    match entry.and_then(|entry| insert(state, &entry)) {
        Err(cause) if kind == Kind::ServiceIntentions => return Err(StateError::Acl(subject, cause.to_string())),
        Err(cause) => state.report.add(UNREADABLE, format_args!("{subject}: {cause}")),
        Ok(()) => {}
    }
    Ok(())
}

fn entry_json(kind: Kind, mut request: &[u8]) -> Result<Value, RowError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Encoded {
        entry: Raw,
    }
    let mut entry = match kind {
        Kind::ProxyDefaults => record::json(&mut record::typed::<Encoded>(&mut request)?.entry.0.as_slice())?,
        _ => record::json(&mut request)?.get_mut("Entry").map(Value::take).unwrap_or_default(),
    };
    entry.as_object_mut().ok_or(RowError::Invalid("Entry"))?.insert("Kind".to_owned(), kind.as_str().into());
    Ok(entry)
}

pub(super) fn insert(state: &mut State, value: &Value) -> Result<(), RowError> {
    let (entry, unknown) = ConfigEntry::decode_known(value)?;
    let is_default = |value: &Value| value == "default" || super::catalog::without_zeros(value).is_none();
    for setting in unknown.iter().filter(|key| !BOOKKEEPING.contains(&&*key.path) && !is_default(key.value)) {
        // An intention with an unknown setting is refused: without the setting, it could match more clients.
        if entry.kind() == Kind::ServiceIntentions {
            return Err(RowError::Unsupported(setting.path.clone()));
        }
        state.report.add(UNKNOWN_SETTINGS, format_args!("{entry:?}: {}", setting.path));
    }
    for warning in support::warnings(&entry) {
        state.report.add(UNSUPPORTED, format_args!("{entry:?}: {warning}"));
    }

    let (create_index, modify_index) = indexes(&Object::of(value)?)?;
    state.import.insert(ImportRow::ConfigEntry(ConfigRow { entry: Arc::new(entry), create_index, modify_index }));
    Ok(())
}

/// Drops the entries whose discovery chains do not compile in lictor. They would block writes of `proxy-defaults`.
pub(super) fn skip_broken_chains(state: &mut State) {
    // Routers go first and resolvers last, so that a valid resolver is not dropped because of a broken router.
    let kinds = [Kind::ServiceRouter, Kind::ServiceSplitter, Kind::ServiceResolver];
    // Repeat until nothing is dropped: other chains may use the subsets of a dropped resolver.
    while kinds.into_iter().any(|kind| skip_broken(state, kind)) {}
}

/// Drops the entries of this kind whose discovery chains do not compile. Returns whether any was dropped.
fn skip_broken(state: &mut State, kind: Kind) -> bool {
    let entries = state.import.store().config_entries().clone();
    let mut has_skipped = false;
    for name in entries.of_kind(kind).map(|row| row.entry.name()) {
        let request =
            ChainRequest { service: name.to_owned(), datacenter: "dc1".to_owned(), ..ChainRequest::default() };
        if let Err(cause) = entries.compile(&request, "") {
            state.report.add(BROKEN_CHAINS, format_args!("{kind} {name:?}: {cause}"));
            state.import.remove_entry(kind, name);
            has_skipped = true;
        }
    }
    has_skipped
}

impl LegacyIntentions {
    pub(super) fn add(state: &mut State, record: &Value) -> Result<(), RowError> {
        let row = Object::of(record)?;
        for namespace in ["SourceNS", "DestinationNS"] {
            if !matches!(row.string(namespace)?.as_str(), "" | "default" | "*") {
                return Err(RowError::Unsupported(namespace.to_owned()));
            }
        }

        let (create_index, modify_index) = indexes(&row)?;
        let new = Destination { sources: Vec::new(), create_index, modify_index };
        let destination = state.intentions.0.entry(row.string("DestinationName")?).or_insert(new);
        destination.create_index = destination.create_index.min(create_index);
        destination.modify_index = destination.modify_index.max(modify_index);

        destination.sources.push(json!({
            "Name": record["SourceName"],
            "Action": record["Action"],
            "Description": record["Description"],
            "LegacyID": record["ID"],
            "LegacyMeta": record["Meta"],
            "LegacyCreateTime": record["CreatedAt"],
            "LegacyUpdateTime": record["UpdatedAt"],
        }));
        Ok(())
    }

    /// Imports one `service-intentions` entry for each destination, once all records were read.
    pub(super) fn finish(state: &mut State) -> Result<(), StateError> {
        for (name, Destination { sources, create_index, modify_index }) in std::mem::take(&mut state.intentions).0 {
            let entry = json!({
                "Kind": Kind::ServiceIntentions,
                "Name": name,
                "Sources": sources,
                "CreateIndex": create_index.0,
                "ModifyIndex": modify_index.0,
            });
            insert(state, &entry)
                .map_err(|cause| StateError::Acl(format!("the intentions of {name:?}"), cause.to_string()))?;
        }
        Ok(())
    }
}
