//! The tables of the service mesh, and the commands that change them.

use super::apply::Change;
use super::{Outcome, Refusal, Store, Watch};
use crate::command::{CaUpdate, FLEET_LEVEL, MESH_LEVEL, MeshCommand};
use crate::mesh::{ConfigEntries, ConfigEntry, IntentionChange, Invalid, Kind, Proxy, WILDCARD};
use crate::model::{Authority, Index, RetiredRoot, Rotation, Secret, Service, ServiceKind, folded};
use imbl::OrdMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// The network of virtual addresses. Each is stored as an offset from this address.
const NETWORK: Ipv4Addr = Ipv4Addr::new(240, 0, 0, 0);
/// The number of offsets, without the first and the last address of 240.0.0.0/4.
const OFFSETS: u64 = (1 << 28) - 2;
/// Maximum number of retired roots. Every proxy is sent all of them.
const RETIRED_MAX: usize = 16;

/// An entry of one of these kinds gives its service a virtual address.
const ADDRESSED_KINDS: [Kind; 5] =
    [Kind::ServiceDefaults, Kind::ServiceIntentions, Kind::ServiceResolver, Kind::ServiceRouter, Kind::ServiceSplitter];

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Mesh {
    /// The config entries. The index of this table also rises when the other fields change.
    pub(crate) entries: ConfigEntries,
    /// The offsets of virtual addresses, by folded service name.
    pub(crate) addresses: OrdMap<Arc<str>, u32>,
    /// How many addresses were assigned so far. Freed ones are not reused, as clients may have cached them.
    pub(crate) assigned: u64,
    /// `None` until the CA is configured at the mesh's feature level.
    pub(crate) rotation: Option<Arc<Rotation>>,
    /// The settings of the external provider that holds the root's key, with their credentials, in JSON.
    pub(crate) provider: Option<Arc<Secret>>,
    /// The index at which `provider` was set; 0 without a provider.
    pub(crate) provider_index: Index,
}

impl Mesh {
    /// Whether the mesh was ever used. This reads only a field of the snapshot's header.
    pub(super) const fn is_used(&self) -> bool {
        self.entries.index.0 > 0
    }

    fn next_offset(&mut self) -> u32 {
        loop {
            let offset = u32::try_from(self.assigned % OFFSETS + 1).expect("below 2^28");
            self.assigned += 1;
            if self.assigned <= OFFSETS || self.addresses.values().all(|used| *used != offset) {
                return offset;
            }
        }
    }
}

impl Service {
    /// The folded name of the service that this instance serves in the mesh, as its proxy or natively.
    pub(crate) fn mesh_name(&self) -> Option<Arc<str>> {
        match self.kind {
            ServiceKind::Typical => self.connect.native.then(|| self.name.folded()),
            _ => Proxy::destination_of(self).map(|name| folded(&name).into()),
        }
    }
}

/// A mesh service's folded name, and its first instance, which determines the upper and lower case of that name.
pub(super) struct Spelling {
    key: Arc<str>,
    first: Option<Arc<Service>>,
}

impl Store {
    /// The config entries.
    pub const fn config_entries(&self) -> &ConfigEntries {
        &self.mesh.entries
    }

    /// The virtual address of a service of the mesh.
    pub fn virtual_address(&self, service: &str) -> Option<Ipv4Addr> {
        self.mesh.addresses.get(&*folded(service)).map(|offset| Ipv4Addr::from_bits(NETWORK.to_bits() | offset))
    }

    /// Every virtual address with the [name](Self::spelled_name) of its service.
    pub(crate) fn virtual_addresses(&self) -> impl Iterator<Item = (String, Ipv4Addr)> {
        self.mesh.addresses.keys().filter_map(|key| {
            Some((self.spelled_name(key, self.services.in_mesh(key).next())?, self.virtual_address(key)?))
        })
    }

    /// The original case of the folded name `key`, from its `first` instance or else its config entries. ACL rules and
    /// certificates are case-sensitive.
    fn spelled_name(&self, key: &str, first: Option<&Arc<Service>>) -> Option<String> {
        match first {
            Some(instance) => Some(Proxy::destination_of(instance).unwrap_or_else(|| instance.name.to_string())),
            None => {
                let row = ADDRESSED_KINDS.iter().find_map(|kind| self.mesh.entries.get(*kind, key))?;
                Some(row.entry.name().to_owned())
            }
        }
    }

    /// Records which instances spell the names of these instances' mesh services, for `notice_respelling`.
    pub(super) fn spellings<'a>(&self, instances: impl IntoIterator<Item = &'a Arc<Service>>) -> Vec<Spelling> {
        if self.feature_level < FLEET_LEVEL {
            return Vec::new();
        }
        let keys = instances.into_iter().filter_map(|instance| instance.mesh_name());
        keys.map(|key| {
            let first = self.services.in_mesh(&key).next().cloned();
            Spelling { key, first }
        })
        .collect()
    }

    /// Wakes the readers of virtual addresses if the case of a service's name has changed since `before`.
    pub(super) fn notice_respelling(&mut self, before: &[Spelling], change: &mut Change) {
        let has_changed = |Spelling { key, first: old }: &Spelling| {
            let new = self.services.in_mesh(key).next();
            // Most changes leave the first instance alone, and reading a proxy's spelling parses its JSON.
            old.as_ref().map(Arc::as_ptr) != new.map(Arc::as_ptr)
                && self
                    .spelled_name(key, old.as_ref())
                    .zip(self.spelled_name(key, new))
                    .is_some_and(|(old, new)| old != new)
        };
        if before.iter().any(has_changed) {
            self.entries_changed(change);
        }
    }

    /// The number of services that have a virtual address.
    pub fn virtual_address_count(&self) -> usize {
        self.mesh.addresses.len()
    }

    /// The CA's earlier roots, and its settings as they were written.
    pub const fn rotation(&self) -> Option<&Arc<Rotation>> {
        self.mesh.rotation.as_ref()
    }

    pub(super) fn apply_mesh(&mut self, command: &MeshCommand, change: &mut Change) -> Outcome {
        let result = match command {
            MeshCommand::Put { entry, cas } => {
                let current = self.mesh.entries.get(entry.kind(), entry.name());
                // As in Consul, a write that changes nothing succeeds with any index.
                let is_same = current.is_some_and(|row| row.entry == *entry);
                if !is_same && cas.is_some_and(|index| index != current.map_or(Index(0), |row| row.modify_index)) {
                    return Outcome::Matched(false);
                }
                self.replace_entry(entry.kind(), entry.name(), Some(Arc::clone(entry)), change)
            }
            MeshCommand::Delete { kind, name, cas } => {
                let current = self.mesh.entries.get(*kind, name).map(|row| row.modify_index);
                if cas.zip(current).is_some_and(|(index, current)| index != current) {
                    return Outcome::Matched(false);
                }
                self.replace_entry(*kind, name, None, change)
            }
            MeshCommand::Intention(write) => match (self.write_intention(write, change), write) {
                (Ok(()), IntentionChange::Create(intention) | IntentionChange::Update(intention)) => {
                    return intention.id.parse().map_or(Outcome::Done, Outcome::Made);
                }
                (result, _) => result,
            },
            MeshCommand::ConfigureCa(update) => return self.configure_ca(update, change).into(),
            MeshCommand::DelegateCa { update, provider, intermediate, cas } => {
                if let Err(refusal) = self.delegate_ca(update, *cas, change) {
                    return Outcome::Refused(refusal);
                }
                self.mesh.provider = Some(Arc::new(provider.clone()));
                self.mesh.provider_index = change.index;
                let is_new = self.secondary.intermediates.last() != Some(intermediate);
                self.set_intermediate(is_new.then_some(intermediate), &update.signing);
                Ok(())
            }
            MeshCommand::PutAcme { gateway, row } => return self.put_acme_row(gateway, row, change),
            MeshCommand::RetryAcme { gateway, host } => return self.retry_acme_host(gateway, host, change),
            MeshCommand::PruneRoots { now_ms } => {
                self.prune_roots(*now_ms, change);
                Ok(())
            }
        };
        result.map_err(|invalid| Refusal::Mesh(invalid.0)).into()
    }

    fn write_intention(&mut self, write: &IntentionChange, change: &mut Change) -> Result<(), Invalid> {
        let (name, entry) = write.apply(&self.mesh.entries, self.feature_level)?;
        self.replace_entry(Kind::ServiceIntentions, &name, entry, change)
    }

    /// Writes or deletes an entry, unless that changes nothing or contradicts the others.
    fn replace_entry(
        &mut self,
        kind: Kind,
        name: &str,
        entry: Option<Arc<ConfigEntry>>,
        change: &mut Change,
    ) -> Result<(), Invalid> {
        let old = self.mesh.entries.get(kind, name);
        if old.map(|row| &row.entry) == entry.as_ref() {
            return Ok(());
        }
        let mut entries = self.mesh.entries.clone();
        entries.set(kind, name, entry, change.index);
        let (checked, work) = entries.check_change(&self.mesh.entries, kind, name);
        change.work += work;
        checked?;
        self.mesh.entries = entries;
        self.entry_changed(kind, name, change);
        Ok(())
    }

    pub(super) fn entry_changed(&mut self, kind: Kind, name: &str, change: &mut Change) {
        self.entries_changed(change);
        if matches!(kind, Kind::IngressGateway | Kind::TerminatingGateway) {
            change.touch(Watch::Gateways);
        }
        if kind == Kind::ServiceDefaults {
            self.update_health_settings(name, change);
        }
        if ADDRESSED_KINDS.contains(&kind) {
            self.update_address(&folded(name).into(), change);
        }
    }

    fn entries_changed(&mut self, change: &mut Change) {
        self.mesh.entries.index = change.index;
        change.touch(Watch::ConfigEntries);
    }

    /// Assigns or frees the virtual address of a service, after a change of its entries or its instances.
    pub(super) fn update_address(&mut self, name: &Arc<str>, change: &mut Change) {
        if self.feature_level < MESH_LEVEL || &**name == WILDCARD {
            return;
        }

        let has_entry = ADDRESSED_KINDS.iter().any(|kind| self.mesh.entries.get(*kind, name).is_some());
        let is_needed = has_entry || self.services.in_mesh(name).next().is_some();
        if is_needed == self.mesh.addresses.contains_key(name) {
            return;
        }

        if is_needed {
            let offset = self.mesh.next_offset();
            self.mesh.addresses.insert(Arc::clone(name), offset);
            // Instances are read with this address, and may have been registered before the feature level allowed it.
            for service in self.services.in_mesh(name).cloned().collect::<Vec<_>>() {
                self.bump_service(service.name.folded(), change);
                self.bump_node(&service.node.folded(), change);
            }
        } else {
            self.mesh.addresses.remove(name);
        }
        self.entries_changed(change);
    }

    /// The settings of the external provider that holds the root's key, with their credentials, in JSON.
    pub fn ca_provider(&self) -> Option<&Secret> {
        self.mesh.provider.as_deref()
    }

    fn delegate_ca(&mut self, update: &CaUpdate, cas: Option<Index>, change: &mut Change) -> Result<(), Refusal> {
        if cas != self.authority.as_ref().map(|root| root.modify_index) {
            return Err(Refusal::Mesh(
                "another change of the CA came first; read the configuration and try again".to_owned(),
            ));
        }
        if cas.is_some() {
            self.configure_ca(update, change)?;
        }

        let first = || Some(Authority { create_index: change.index, ..update.successor.as_ref()?.root.clone() });
        let root = self.authority.as_deref().cloned().or_else(first).ok_or(Refusal::NoAuthority)?;
        let rotation =
            Rotation { config: update.config.clone(), ..self.mesh.rotation.as_deref().cloned().unwrap_or_default() };
        // Always raise the CA's index: the list of roots includes the new intermediate, even if nothing else changed.
        self.set_ca(Authority { signing: update.signing.clone(), ..root }, rotation, change);
        Ok(())
    }

    fn configure_ca(&mut self, update: &CaUpdate, change: &mut Change) -> Result<(), Refusal> {
        let CaUpdate { signing, config, forced, successor } = update;
        let old = self.authority.clone().ok_or(Refusal::NoAuthority)?;
        let mut authority = Authority { signing: signing.clone(), ..(*old).clone() };
        let earlier = self.mesh.rotation.as_deref().cloned().unwrap_or_default();
        let mut rotation = Rotation { config: config.clone(), forced: *forced, ..earlier };

        if let Some(successor) = successor {
            let refuse = |why: &str| Err(Refusal::Mesh(format!("the root was not replaced: {why}")));
            if successor.predecessor != old.id {
                return refuse("another change of the root came first; read the configuration and try again");
            }
            rotation.retired.retain(|retired| retired.root.id != successor.root.id);
            if rotation.retired.len() >= RETIRED_MAX {
                return refuse("too many earlier roots are still trusted; wait for twice the leaf certificate TTL");
            }

            rotation.retired.push(RetiredRoot {
                root: Authority { key: bytes::Bytes::new(), ..(*old).clone() },
                cross_signed: std::mem::replace(&mut rotation.cross_signed, successor.cross_signed.clone()),
                until_ms: successor.trust_predecessor_until_ms,
            });
            authority = Authority { signing: authority.signing, create_index: change.index, ..successor.root.clone() };
            self.forget_provider();
        }

        if authority != *old || self.mesh.rotation.as_deref() != Some(&rotation) {
            self.set_ca(authority, rotation, change);
        }
        Ok(())
    }

    fn prune_roots(&mut self, now_ms: u64, change: &mut Change) {
        let (Some(authority), Some(old)) = (self.authority.as_deref(), self.rotation()) else { return };
        let mut rotation = (**old).clone();
        rotation.retired.retain(|retired| retired.until_ms > now_ms);
        if rotation.retired.is_empty() {
            rotation.cross_signed.clear();
        }
        if rotation != **old {
            self.set_ca(authority.clone(), rotation, change);
        }
    }

    pub(super) fn set_ca(&mut self, authority: Authority, rotation: Rotation, change: &mut Change) {
        self.authority = Some(Arc::new(Authority { modify_index: change.index, ..authority }));
        self.mesh.rotation = Some(Arc::new(rotation));
        self.entries_changed(change);
        change.touch(Watch::Authority);
    }
}
