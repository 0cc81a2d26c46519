//! Exact deltas of partial stores. A server finds one, and a client applies it, at the cost of the nodes that changed.

use super::{NodeVersions, Scope, Store};
use crate::acl::Authorizer;
use crate::model::Index;
use crate::splitmix::SplitMix64;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// Maximum number of versions from which a delta can be made.
const VERSIONS_MAX: usize = 256;
/// Maximum total length of the changed-node lists in a `PartHistory`. Beyond it, the oldest versions are dropped.
const LISTED_MAX: usize = 16_384;
/// Estimated memory of a `PartHistory` per node, in bytes: the node's digest, and its share of `NodeVersions`.
const NODE_BYTES: usize = 128;

/// Turns one version of a partial store into another: see [`Store::apply_delta`].
#[derive(Clone, Debug, PartialEq)]
pub struct Delta {
    /// The version that results.
    pub version: u64,
    /// The folded names of the nodes whose rows are replaced. Empty if nothing has changed.
    pub nodes: Vec<Arc<str>>,
    /// The rows that these nodes have now.
    pub rows: Store,
}

#[derive(Debug)]
struct Version {
    /// A hash of the changes that led to this version. The first version's ID is the digest of its rows.
    id: u64,
    /// The fingerprint of the version's rows, which readers may send instead of `id`. Computing it reads every row, so
    /// it is set only when a reader has fetched the whole version.
    fingerprint: Option<u64>,
    /// The nodes in which it differs from the version before.
    nodes: Vec<Arc<str>>,
}

/// The recent versions of a partial store, from which deltas are made: one authorizer's view of a service or query.
#[derive(Debug)]
pub struct PartHistory {
    scope: Scope,
    nodes: NodeVersions,
    /// The inputs other than nodes: the feature level and, for a prepared query, the index of that table.
    basis: (u32, Option<Index>),
    /// A hash of the rows of each node in the partial store.
    digests: BTreeMap<Arc<str>, u64>,
    /// The versions, oldest first. Never empty.
    versions: VecDeque<Version>,
}

impl PartHistory {
    /// Starts a history at `part`, a partial store that was made from `whole`. `None` if its scope has no deltas.
    pub fn new(whole: &Store, part: &Store) -> Option<Self> {
        let scope = part.scope.clone().filter(|scope| match scope {
            // Mesh endpoints can change without a change on their nodes, so they have no deltas.
            Scope::Prepared(name) => !whole.selects_endpoints(name),
            other => matches!(other, Scope::Service(_)),
        })?;
        let digests = part.nodes.rows().keys().filter_map(|node| Some((Arc::clone(node), digest(part, node)?)));
        Some(Self {
            nodes: whole.node_versions(),
            basis: basis(whole, &scope),
            scope,
            digests: digests.collect(),
            versions: [Version { id: part.digest(), fingerprint: part.fingerprint(), nodes: Vec::new() }].into(),
        })
    }

    /// Records the changes up to `whole`, a later state of the same log. `None` if a new history must be started.
    pub fn advance(mut self, whole: &Store, permissions: &dyn Authorizer) -> Option<Self> {
        if basis(whole, &self.scope) != self.basis {
            return None;
        }
        let mut nodes = whole.changed_nodes(&self.nodes)?;
        self.nodes = whole.node_versions();
        let rows = whole.part_on(&self.scope, &nodes).seen_by(permissions);

        let mut id = self.versions.back()?.id;
        nodes.retain(|node| {
            let new = digest(&rows, node);
            let old = match new {
                Some(new) => self.digests.insert(Arc::clone(node), new),
                None => self.digests.remove(node),
            };
            if old != new {
                id = mix(mix(id, crc32c::crc32c(node.as_bytes()).into()), new.unwrap_or_default());
            }
            old != new
        });

        if !nodes.is_empty() {
            self.versions.push_back(Version { id, fingerprint: None, nodes });
        }
        while self.versions.len() > VERSIONS_MAX || (self.versions.len() > 1 && self.listed() > LISTED_MAX) {
            self.versions.pop_front();
        }
        Some(self)
    }

    /// Lets readers name the newest version by the fingerprint or the digest of its rows.
    pub fn set_fingerprint(&mut self, fingerprint: u64) {
        if let Some(newest) = self.versions.back_mut() {
            newest.fingerprint = Some(fingerprint);
        }
    }

    /// The delta from `version` to `whole`, which must be the store of the last [`Self::advance`]. `None` if the
    /// version is unknown.
    pub fn delta(&self, version: u64, whole: &Store, permissions: &dyn Authorizer) -> Option<Delta> {
        let at = self.versions.iter().rposition(|known| known.id == version || known.fingerprint == Some(version))?;
        let later = self.versions.range(at + 1..);
        let version = later.clone().next_back().map_or(version, |newest| newest.id);
        let nodes: BTreeSet<&Arc<str>> = later.flat_map(|later| &later.nodes).collect();
        let nodes: Vec<Arc<str>> = nodes.into_iter().cloned().collect();
        let unfiltered = whole.part_on(&self.scope, &nodes);
        let mut rows = unfiltered.seen_by(permissions).with_virtual_addresses(whole);
        // The service's index also rises when an instance is only removed.
        rows.copy_name_indexes(&unfiltered);
        Some(Delta { version, nodes, rows })
    }

    /// Estimated memory in bytes.
    pub fn size(&self) -> usize {
        (self.digests.len() + self.listed()) * NODE_BYTES
    }

    fn listed(&self) -> usize {
        self.versions.iter().map(|version| version.nodes.len()).sum()
    }
}

fn basis(whole: &Store, scope: &Scope) -> (u32, Option<Index>) {
    (whole.feature_level, matches!(scope, Scope::Prepared(_)).then_some(whole.prepared.index))
}

/// A hash of the modify indexes of a node's rows in a partial store; `None` if the node is not in it.
pub(super) fn digest(part: &Store, node: &str) -> Option<u64> {
    let hash = |id: &str, index: Index| mix(mix(0, crc32c::crc32c(id.as_bytes()).into()), index.0);
    let own = hash(node, part.nodes.get(node)?.node.modify_index);
    let services = part.services.of_node(node).map(|row| hash(&row.id, row.modify_index));
    let checks = part.checks.of_node(node).map(|row| hash(&row.id, row.modify_index));
    Some(services.chain(checks).fold(mix(0, own), mix))
}

pub(crate) const fn mix(sum: u64, value: u64) -> u64 {
    SplitMix64::new(sum ^ value).below(u64::MAX)
}

/// Mixes in each byte of a value's encoding.
pub(crate) fn mix_encoded(sum: u64, value: &impl serde::Serialize) -> u64 {
    postcard::to_vec(value).into_iter().flatten().map(u64::from).fold(sum, mix)
}

impl Store {
    /// Replaces everything on `nodes` in this partial store by `rows`: the fields of a [`Delta`] from its version.
    pub fn apply_delta(&mut self, nodes: &[Arc<str>], rows: &Self) {
        for node in nodes {
            self.drop_node(node);
        }
        let addresses = std::mem::take(&mut self.mesh.addresses);
        self.take_changes(rows);
        for (name, offset) in addresses {
            self.mesh.addresses.entry(name).or_insert(offset);
        }
    }
}
