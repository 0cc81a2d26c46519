//! Large watched lists. They are encoded in blocks of nodes, so that a change encodes only its own block again.

use super::Key;
use crate::call::{Form, Subject};
use crate::http::wire::{Encoded, Fragment, Selection};
use bytes::Bytes;
use lictor_catalog::acl::RecordingAuthorizer;
use lictor_catalog::store::{NodeRange, NodeVersions};
use lictor_catalog::{Index, Query, Rows, Store};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

/// The rows on the nodes from `start` up to the next block's.
#[derive(Debug)]
struct Block {
    start: Arc<str>,
    /// With more rows than this, the list is divided into new blocks.
    rows_max: usize,
    fragment: Fragment,
    filtered: bool,
}

/// The last response to one read.
#[derive(Debug)]
pub(super) struct EncodedList {
    nodes: NodeVersions,
    /// The blocks in order. There is at least one, and the first starts at the empty name.
    blocks: Vec<Block>,
    pub(super) encoded: Encoded,
}

/// A read of a list in one state.
pub(super) struct ListRead<'a> {
    pub(super) query: &'a Query,
    pub(super) key: &'a Key,
    pub(super) store: &'a Store,
    pub(super) datacenter: &'a str,
    pub(super) hasher: &'a RandomState,
    /// The usual number of rows in a block.
    pub(super) block_rows: usize,
}

/// The query of a read whose response is a list in the order of nodes.
pub(super) fn query_of((subject, encoding, _): &Key) -> Option<&Query> {
    let Subject::Catalog(query) = subject else { return None };
    (query.lists_by_node() && encoding.form == Form::Plain && encoding.near.is_none()).then_some(query)
}

impl ListRead<'_> {
    pub(super) fn index(&self) -> Index {
        self.query.run_within(self.store, NodeRange::new("", Some("")), &self.key.2).0
    }

    /// Encodes the list, reusing the unchanged blocks of an earlier response.
    pub(super) fn encode(&self, earlier: Option<EncodedList>) -> EncodedList {
        earlier.and_then(|earlier| self.update(earlier)).unwrap_or_else(|| {
            let (_, rows) = self.query.run(self.store, &self.key.2);
            let mut starts = vec![Arc::from("")];
            starts.extend(node_names(&rows).step_by(self.block_rows).skip(1));
            starts.dedup();
            let block = |(at, start)| self.block(start, starts.get(at + 1)).0;
            let mut blocks: Vec<Block> = starts.iter().enumerate().map(block).collect();
            let encoded = self.join(&mut blocks, Bytes::new());
            EncodedList { nodes: self.store.node_versions(), blocks, encoded }
        })
    }

    /// Encodes the changed blocks again; `None` if the list must be divided into new blocks.
    fn update(&self, EncodedList { nodes, mut blocks, mut encoded }: EncodedList) -> Option<EncodedList> {
        let block_of = |node: &Arc<str>| blocks.partition_point(|block| block.start <= *node) - 1;
        let mut touched: Vec<usize> = self.store.changed_nodes(&nodes)?.iter().map(block_of).collect();
        touched.dedup();

        let mut changed = false;
        for at in touched {
            let (new, rows) = self.block(&blocks[at].start, blocks.get(at + 1).map(|next| &next.start));
            let old = &mut blocks[at];
            old.filtered = new.filtered;
            if new.fragment.hash != old.fragment.hash {
                if rows > old.rows_max {
                    return None;
                }
                old.fragment = new.fragment;
                changed = true;
            }
        }

        if changed {
            encoded = self.join(&mut blocks, encoded.body);
        }
        Some(EncodedList { nodes: self.store.node_versions(), blocks, encoded })
    }

    /// A block, and its number of rows.
    fn block(&self, start: &Arc<str>, end: Option<&Arc<str>>) -> (Block, usize) {
        let (_, encoding, permissions) = self.key;
        let recorder = RecordingAuthorizer::new(permissions);
        let selection = Selection { store: self.store, query: self.query, encoding, permissions: &recorder };
        let (_, rows) = selection.run_within(&[NodeRange::new(start, end.map(|end| &**end))], self.datacenter);
        let count = node_names(&rows).len();
        let block = Block {
            start: Arc::clone(start),
            rows_max: 4 * count.max(self.block_rows),
            fragment: Fragment::new(self.query, &rows, encoding, self.datacenter, self.hasher),
            filtered: recorder.left_out(),
        };
        (block, count)
    }

    fn join(&self, blocks: &mut [Block], previous: Bytes) -> Encoded {
        Fragment::join(blocks.iter_mut().map(|block| &mut block.fragment), previous, &self.key.1)
    }
}

impl EncodedList {
    /// Whether ACLs have hidden some rows from the client.
    pub(super) fn filtered(&self) -> bool {
        self.blocks.iter().any(|block| block.filtered)
    }

    /// A hash that changes whenever the response does.
    pub(super) fn hash(&self, hasher: &RandomState) -> u64 {
        hasher.hash_one(self.blocks.iter().map(|block| block.fragment.hash).collect::<Vec<_>>())
    }

    /// Estimated memory in bytes.
    pub(super) fn size(&self) -> usize {
        self.encoded.body.len() + self.blocks.len() * size_of::<Block>()
    }
}

/// The folded name of each row's node.
fn node_names(rows: &Rows) -> Box<dyn ExactSizeIterator<Item = Arc<str>> + '_> {
    match rows {
        Rows::Nodes(nodes) => Box::new(nodes.iter().map(|node| node.name.folded())),
        Rows::Instances(instances) => Box::new(instances.iter().map(|instance| instance.node.name.folded())),
        Rows::Checks(checks) => Box::new(checks.iter().map(|check| check.node.folded())),
        _ => Box::new(std::iter::empty()),
    }
}
