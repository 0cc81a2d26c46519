//! A secondary datacenter's copy of the primary's ACLs, config entries and CA roots, and its intermediate CA.

use super::apply::Change;
use super::{Outcome, Store};
use crate::command::{AclKey, AclRow};
use crate::mesh::{ConfigEntry, Kind};
use crate::model::{Authority, Index, RetiredRoot};
use crate::replication::{Intermediate, Replication, ReplicationCommand, Roots, SharedChange};
use bytes::Bytes;
use std::sync::Arc;

/// Maximum number of intermediate CAs that are kept. Older ones verify agents' certificates until those are renewed.
const INTERMEDIATES_MAX: usize = 4;

#[derive(Clone, Default, PartialEq)]
pub(super) struct Secondary {
    pub(super) replication: Option<Arc<Replication>>,
    /// The intermediate CAs, newest last. They stay when replication stops, since the datacenter lacks its root's key.
    pub(super) intermediates: Vec<Intermediate>,
    /// The index of the last change to `replication` or `intermediates`.
    pub(super) index: Index,
}

fn without_key(authority: &Authority) -> Authority {
    Authority { key: Bytes::new(), ..authority.clone() }
}

fn drop_keys(intermediates: &mut [Intermediate]) {
    for intermediate in intermediates {
        intermediate.authority = Arc::new(without_key(&intermediate.authority));
    }
}
impl Store {
    /// The replication state, if this datacenter is a secondary.
    pub fn replication(&self) -> Option<&Replication> {
        self.secondary.replication.as_deref()
    }

    /// The intermediate CAs of this datacenter, the newest last. Empty if it has the key of its root.
    pub fn intermediates(&self) -> &[Intermediate] {
        if self.authority().is_some_and(|root| root.key.is_empty()) { &self.secondary.intermediates } else { &[] }
    }

    /// The intermediates of roots that are retired, but still trusted.
    pub fn retired_intermediates(&self) -> impl Iterator<Item = &Intermediate> {
        let retired = self.rotation().map_or(&[][..], |rotation| &rotation.retired);
        self.secondary
            .intermediates
            .iter()
            .filter(move |intermediate| retired.iter().any(|retired| retired.root.id == intermediate.root))
    }

    /// The CA that signs certificates here: the newest intermediate, or else the root.
    pub fn signer(&self) -> Option<&Arc<Authority>> {
        self.intermediates().last().map(|intermediate| &intermediate.authority).or_else(|| self.authority())
    }

    /// The certificates that follow a leaf, in DER: the intermediate, and the root as signed by its predecessor.
    pub fn signer_chain(&self) -> Vec<&[u8]> {
        let intermediate = self.intermediates().last().map(|newest| &*newest.authority.certificate);
        let cross_signed = self.rotation().map(|rotation| &*rotation.cross_signed);
        intermediate.into_iter().chain(cross_signed).filter(|certificate| !certificate.is_empty()).collect()
    }

    /// The roots, as a secondary gets them.
    pub fn roots(&self) -> Option<Roots> {
        let active = Authority { create_index: Index(0), modify_index: Index(0), ..without_key(self.authority()?) };
        Some(Roots { active, rotation: self.rotation().map(|rotation| (**rotation).clone()).unwrap_or_default() })
    }

    /// The primary's roots, together with those that this datacenter has used and must trust for a while longer.
    pub fn merge_roots(&self, primary: &Roots, now_ms: u64) -> Roots {
        let mut merged = primary.clone();
        let Some(Roots { active, rotation }) = self.roots() else { return merged };
        let life_ms = u64::try_from(active.signing.leaf_life.as_millis()).unwrap_or(u64::MAX);
        let until_ms = now_ms.saturating_add(life_ms.saturating_mul(2));
        let replaced = RetiredRoot { root: active, cross_signed: rotation.cross_signed, until_ms };
        let is_shared = |id: &Bytes| {
            *id == primary.active.id || primary.rotation.retired.iter().any(|retired| retired.root.id == *id)
        };
        let own = rotation.retired.into_iter().chain([replaced]);
        merged.rotation.retired.extend(own.filter(|own| own.until_ms > now_ms && !is_shared(&own.root.id)));
        merged
    }

    pub(super) fn apply_replication(&mut self, command: &ReplicationCommand, change: &mut Change) -> Outcome {
        let replication = match (command, self.replication().cloned()) {
            (ReplicationCommand::Start { source, cas }, current)
                if cas.is_none_or(|seen| current.is_none() && seen == self.shared_index()) =>
            {
                Some(Replication { source: source.clone(), cluster: None, version: None })
            }
            (ReplicationCommand::Apply { restore, base, version, changes }, Some(current))
                if *restore == self.restored && *base == current.version =>
            {
                for shared in changes {
                    self.copy_row(shared, change);
                }
                let cluster = version.map(|version| version.cluster).or(current.cluster);
                Some(Replication { cluster, version: *version, ..current })
            }
            (ReplicationCommand::Ca { roots, intermediate }, Some(current)) => {
                self.copy_roots(roots, intermediate.as_ref(), change);
                Some(current)
            }
            (ReplicationCommand::Stop, Some(current)) => {
                // Mark ACLs as bootstrapped, or anyone could get a bootstrap token although management tokens exist.
                if current.version.is_some() && self.acl.is_founded() && self.acl.bootstrapped == Index(0) {
                    self.acl.bootstrapped = change.index;
                }
                None
            }
            _ => return Outcome::Matched(false),
        };

        self.secondary.replication = replication.map(Arc::new);
        self.secondary.index = change.index;
        Outcome::Matched(true)
    }

    pub(super) fn copy_row(&mut self, shared: &SharedChange, change: &mut Change) {
        match shared {
            SharedChange::DeleteAcl(key) => _ = self.delete_acl(key, change),
            SharedChange::PutAcl(row) => self.copy_acl(row, change),
            SharedChange::DeleteEntry(kind, name) => self.copy_entry(*kind, name, None, change),
            SharedChange::PutEntry(entry) => self.copy_entry(entry.kind(), entry.name(), Some(entry), change),
        }
    }

    fn copy_acl(&mut self, row: &AclRow, change: &mut Change) {
        // A secret belongs to one token, and the primary's wins.
        if let Some(token) = row.token()
            && let Some(twin) = self.acl.token_by(&token.digest).filter(|twin| twin.accessor != token.accessor)
        {
            self.delete_acl(&AclKey::Token(twin.accessor), change);
        }
        let created = self.acl.get(&row.key()).map_or(change.index, |old| old.indexes().0);
        self.acl.remove(&row.key());
        self.acl.insert(row.at(created, change.index));
        self.acl_changed(change);
    }

    /// Writes or deletes a config entry without validation, which the cluster that it comes from has done.
    pub(super) fn copy_entry(&mut self, kind: Kind, name: &str, entry: Option<&Arc<ConfigEntry>>, change: &mut Change) {
        self.mesh.entries.set(kind, name, entry.cloned(), change.index);
        self.entry_changed(kind, name, change);
    }

    fn copy_roots(&mut self, roots: &Roots, intermediate: Option<&Intermediate>, change: &mut Change) {
        let same_root = self.authority().filter(|root| root.id == roots.active.id);
        let create_index = same_root.map_or(change.index, |root| root.create_index);
        self.set_ca(Authority { create_index, ..without_key(&roots.active) }, roots.rotation.clone(), change);
        if intermediate.is_some() {
            self.forget_provider();
        }
        self.set_intermediate(intermediate, &roots.active.signing);
    }

    /// Drops the external provider's credentials, and the key of the intermediate that it has signed.
    pub(super) fn forget_provider(&mut self) {
        if self.mesh.provider.take().is_some() {
            self.mesh.provider_index = Index(0);
            drop_keys(&mut self.secondary.intermediates);
        }
    }

    /// Adds an intermediate, if one is given, and gives the newest one these signing settings.
    pub(super) fn set_intermediate(&mut self, intermediate: Option<&Intermediate>, signing: &crate::model::Signing) {
        let all = &mut self.secondary.intermediates;
        if let Some(new) = intermediate {
            drop_keys(all);
            all.push(new.clone());
            all.drain(..all.len().saturating_sub(INTERMEDIATES_MAX));
        }
        if let Some(newest) = all.last_mut() {
            Arc::make_mut(&mut newest.authority).signing = signing.clone();
        }
    }
}
