//! Transactions that only read.

use super::kv;
use crate::acl::Authorizer;
use crate::model::{Index, folded};
use crate::store::{Store, Watch, each};
use crate::txn::{TxnFault, TxnLook, TxnResult, TxnRow};
use std::sync::Arc;

/// Runs a read-only transaction. The returned index is the highest among the rows that it reads.
pub(super) fn run(store: &Store, looks: &[TxnLook], permissions: &dyn Authorizer) -> (Index, TxnResult) {
    let index = looks.iter().map(|look| index(store, &target(look))).max().unwrap_or_default();
    let readable = |rows: Vec<TxnRow>| rows.into_iter().filter(|row| row.is_seen(permissions)).collect();
    (
        index,
        each(looks, |look| {
            store.look(look).map(readable).or_else(|fault| hide_if_unreadable(fault, &target(look), permissions))
        }),
    )
}

pub(super) fn watch(look: &TxnLook) -> Watch {
    match target(look) {
        Target::Key(key) => Watch::Key(Arc::from(key)),
        Target::Tree(prefix) => Watch::Prefix(Arc::from(prefix)),
        Target::OnNode(name) => Watch::Node(Arc::from(&*folded(name))),
        Target::Nodes => Watch::Nodes,
    }
}

/// What an operation reads.
enum Target<'a> {
    Key(&'a str),
    Tree(&'a str),
    /// A node, or something on it.
    OnNode(&'a str),
    /// Any node, for one that is found by its id.
    Nodes,
}

fn target(look: &TxnLook) -> Target<'_> {
    match look {
        TxnLook::Key(key)
        | TxnLook::KeyOrEmpty(key)
        | TxnLook::KeyIndex(key, _)
        | TxnLook::KeyHolder(key, _)
        | TxnLook::NoKey(key) => Target::Key(key),
        TxnLook::Tree(prefix) => Target::Tree(prefix),
        TxnLook::Node(Some(_), _) => Target::Nodes,
        TxnLook::Node(None, name) | TxnLook::Service(name, _) | TxnLook::Check(name, _) => Target::OnNode(name),
    }
}

fn index(store: &Store, target: &Target<'_>) -> Index {
    match target {
        Target::Key(key) => kv::key_index(store, key),
        Target::Tree(prefix) => kv::prefix_index(store, prefix),
        Target::OnNode(name) => match store.nodes.get(&folded(name)) {
            Some(row) => row.index,
            None => store.nodes.index.max(store.services.index).max(store.checks.index),
        },
        Target::Nodes => store.nodes.index,
    }
}

/// Hides a failure from a caller who may not read its target: it would reveal whether the row exists.
fn hide_if_unreadable(
    fault: TxnFault,
    target: &Target<'_>,
    permissions: &dyn Authorizer,
) -> Result<Vec<TxnRow>, TxnFault> {
    let readable = match target {
        Target::Key(key) => permissions.key_read(key),
        Target::OnNode(node) => permissions.node_read(node),
        Target::Tree(_) | Target::Nodes => true,
    };
    if readable { Err(fault) } else { Ok(Vec::new()) }
}
