//! The ports that the agent assigns. Running proxies listen on them, so they must be the same after a restart.

use super::effect::{Effect, Write};
use super::record::{Record, RecordKey, RecordKind};
use super::state::{Key, Local};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

/// The ports that the agent may assign. A range that begins with 0 has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortRanges {
    /// The ports for sidecars whose definition has none.
    pub sidecars: RangeInclusive<u16>,
    /// The ports for the listeners of exposed checks.
    pub checks: RangeInclusive<u16>,
}

impl Default for PortRanges {
    fn default() -> Self {
        Self { sidecars: 21000..=21255, checks: 21500..=21755 }
    }
}

/// The assignments that are not part of any other record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AssignedPorts {
    /// The ports of sidecars that configuration files define.
    pub(super) sidecars: BTreeMap<Key, u16>,
    /// The ports of exposed checks.
    pub(super) checks: BTreeMap<Key, u16>,
    /// The proxies that have `Expose.Checks` from central defaults.
    pub(super) inheriting: BTreeSet<Key>,
}

#[derive(Debug, Default)]
pub(super) struct Ports {
    pub(super) ranges: PortRanges,
    /// The assigned ports as they were last written to disk.
    pub(super) stored: AssignedPorts,
    /// The ports of all persisted sidecars. `None` once the records are restored.
    pub(super) reserved: Option<BTreeSet<u16>>,
}

fn record_key() -> RecordKey {
    RecordKey::new(RecordKind::Ports, "assigned")
}

impl Local {
    /// Sets the port ranges, and reserves the ports in the persisted records, since files are applied before records.
    pub fn set_ports(&mut self, ranges: PortRanges, records: &[(String, Vec<u8>)]) {
        let mut stored = AssignedPorts::default();
        let mut reserved = BTreeSet::new();
        let own = record_key().name();
        for (_, content) in records.iter().filter(|(name, _)| *name == own || super::sidecar::is_record(name)) {
            match Record::decode(content) {
                Ok(Record::Service { service, .. }) => {
                    reserved.insert(service.port);
                }
                Ok(Record::Ports(ports)) => stored = ports,
                _ => {}
            }
        }

        reserved.extend(stored.sidecars.values());
        self.exposure.inheriting.clone_from(&stored.inheriting);
        self.ports = Ports { ranges, stored, reserved: Some(reserved) };
    }

    /// Writes the assigned ports if they have changed.
    pub(super) fn store_ports(&mut self, effects: &mut Vec<Effect>) {
        if !self.options.persist || self.ports.reserved.is_some() {
            return;
        }

        let in_file = |key: &Key| {
            let entry = self.services.get(key).filter(|entry| entry.from_file && entry.is_sidecar)?;
            Some((Key::clone(key), entry.row.port))
        };
        let assigned = AssignedPorts {
            sidecars: self.exposure.proxies().filter_map(in_file).collect(),
            checks: self.exposure.ports.clone(),
            inheriting: self.exposure.inheriting.clone(),
        };
        if assigned == self.ports.stored {
            return;
        }

        let write = match assigned == AssignedPorts::default() {
            true => Write::Remove(record_key()),
            false => Write::Put { key: record_key(), content: Record::Ports(assigned.clone()).encode() },
        };
        effects.push(Effect::Persist { ticket: None, writes: vec![write] });
        self.ports.stored = assigned;
    }
}
