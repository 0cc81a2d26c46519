//! Applies transactions. Each operation is applied like the command of its kind, except that all are undone when one
//! fails, and that each returns what it found.

use super::apply::Change;
use super::{Outcome, Refusal, Store};
use crate::command::{Deregister, KvCommand, Register};
use crate::model::{Index, Node};
use crate::txn::{Txn, TxnFailure, TxnFault, TxnLook, TxnOp, TxnPut, TxnResult, TxnRow, TxnTarget};

impl Store {
    pub(super) fn apply_txn(&mut self, txn: &Txn, change: &mut Change) -> Outcome {
        if let Some(Err(refusal)) = txn.fence.as_ref().map(|sequencer| self.check_fence(sequencer)) {
            return Outcome::Refused(refusal);
        }
        let result = self.atomically(|store| each(&txn.ops, |op| store.apply_op(op, change)));
        if result.is_err() {
            change.forget();
        }
        Outcome::Txn(result)
    }

    fn apply_op(&mut self, op: &TxnOp, change: &mut Change) -> Result<Vec<TxnRow>, TxnFault> {
        match op {
            TxnOp::Look(look) => self.look(look),
            TxnOp::Kv(command) => self.change_keys(command, change),
            TxnOp::Put(put, index) => {
                let register = registration(put);
                let target = subject(put);
                if index.is_some_and(|index| self.index_of(&target).unwrap_or_default() != index) {
                    return Err(TxnFault::StaleSet(target));
                }
                let node = &register.node.name;
                if register.skip_node_update && self.node(node).is_none() {
                    return Err(TxnFault::Refused(Refusal::MissingNode { node: node.clone() }));
                }
                self.register(&register, change).map_err(TxnFault::Refused)?;
                Ok(self.row(&target).into_iter().collect())
            }
            TxnOp::Remove(what, index) => {
                let target = match what {
                    Deregister::Node(node) => TxnTarget::Node(node.clone()),
                    Deregister::Service(node, id) => TxnTarget::Service(node.clone(), id.clone()),
                    Deregister::Check(node, id) => TxnTarget::Check(node.clone(), id.clone()),
                };
                if index.is_some_and(|index| self.index_of(&target) != Some(index)) {
                    return Err(TxnFault::StaleRemove(target));
                }
                self.deregister(what, change).map_err(TxnFault::Refused)?;
                Ok(Vec::new())
            }
        }
    }

    fn change_keys(&mut self, command: &KvCommand, change: &mut Change) -> Result<Vec<TxnRow>, TxnFault> {
        let created = match self.apply_kv(command, change) {
            Outcome::Refused(refusal) => return Err(TxnFault::Refused(refusal)),
            Outcome::Matched(false) => return Err(self.mismatch_fault(command)),
            Outcome::Key(key) => Some(key),
            _ => None,
        };
        // A deleted key is gone, so there is no row to return.
        let row = self.kv.get(created.as_deref().unwrap_or_else(|| command.key()));
        Ok(row.cloned().map(TxnRow::KeyOnly).into_iter().collect())
    }

    /// Why a command that changed nothing did not match.
    fn mismatch_fault(&self, command: &KvCommand) -> TxnFault {
        let key = command.key().to_owned();
        match command {
            KvCommand::Acquire { .. } if self.lock_of(&key).session.is_some() => TxnFault::Locked(key),
            KvCommand::Acquire { .. } => TxnFault::LockDelayed(key),
            KvCommand::Release { .. } => TxnFault::NotHeld(key),
            KvCommand::DeleteCas { .. } => TxnFault::StaleRemove(TxnTarget::Key(key)),
            _ => TxnFault::StaleSet(TxnTarget::Key(key)),
        }
    }

    /// The result of an operation that only reads.
    pub(crate) fn look(&self, look: &TxnLook) -> Result<Vec<TxnRow>, TxnFault> {
        let found = |target| self.row(&target).ok_or(TxnFault::Missing(target));
        let row = match look {
            TxnLook::Key(key) => found(TxnTarget::Key(key.clone()))?,
            TxnLook::KeyOrEmpty(key) => {
                self.key(key).cloned().map_or_else(|| TxnRow::EmptyKey(key.clone()), TxnRow::Key)
            }
            TxnLook::Tree(prefix) => return Ok(self.kv.under(prefix).cloned().map(TxnRow::Key).collect()),
            TxnLook::KeyIndex(key, wanted) => {
                let row = self.key(key).ok_or_else(|| TxnFault::NoIndex(key.clone()))?;
                let found = row.entry().modify_index;
                if found != *wanted {
                    return Err(TxnFault::OtherIndex { key: key.clone(), found, wanted: *wanted });
                }
                TxnRow::KeyOnly(row.clone())
            }
            TxnLook::KeyHolder(key, wanted) => {
                let row = self.key(key).ok_or_else(|| TxnFault::NoHolder(key.clone()))?;
                let found = row.entry().session;
                if found.map(|id| id.to_string()).unwrap_or_default() != *wanted {
                    return Err(TxnFault::OtherHolder { key: key.clone(), found, wanted: wanted.clone() });
                }
                TxnRow::KeyOnly(row.clone())
            }
            TxnLook::NoKey(key) if self.key(key).is_some() => return Err(TxnFault::KeyExists(key.clone())),
            TxnLook::NoKey(_) => return Ok(Vec::new()),
            TxnLook::Node(None, name) => found(TxnTarget::Node(name.clone()))?,
            TxnLook::Node(Some(id), name) => {
                let node = self.node_by_id(*id).cloned().map(TxnRow::Node);
                let name = || if name.is_empty() { id.to_string().into() } else { name.clone() };
                node.ok_or_else(|| TxnFault::Missing(TxnTarget::Node(name())))?
            }
            TxnLook::Service(node, id) => found(TxnTarget::Service(node.clone(), id.clone()))?,
            TxnLook::Check(node, id) => found(TxnTarget::Check(node.clone(), id.clone()))?,
        };
        Ok(vec![row])
    }

    fn row(&self, target: &TxnTarget) -> Option<TxnRow> {
        match target {
            TxnTarget::Key(key) => self.key(key).cloned().map(TxnRow::Key),
            TxnTarget::Node(name) => self.node(name).cloned().map(TxnRow::Node),
            TxnTarget::Service(node, id) => self.service(node, id).cloned().map(TxnRow::Service),
            TxnTarget::Check(node, id) => self.check(node, id).cloned().map(TxnRow::Check),
        }
    }

    /// The row's modify index; `None` if it does not exist.
    fn index_of(&self, target: &TxnTarget) -> Option<Index> {
        Some(match self.row(target)? {
            TxnRow::Key(row) | TxnRow::KeyOnly(row) => row.entry().modify_index,
            TxnRow::EmptyKey(_) => Index(0),
            TxnRow::Node(node) => node.modify_index,
            TxnRow::Service(service) => service.modify_index,
            TxnRow::Check(check) => check.modify_index,
        })
    }
}

/// Runs every operation. Returns all rows, or all failures, so that the client learns at once of everything that it
/// must fix.
pub(crate) fn each<T>(ops: &[T], mut run: impl FnMut(&T) -> Result<Vec<TxnRow>, TxnFault>) -> TxnResult {
    let mut rows = Vec::new();
    let mut failures = Vec::new();
    for (op, what) in ops.iter().enumerate() {
        match run(what) {
            Ok(found) => rows.extend(found),
            Err(fault) => failures.push(TxnFailure { op, fault }),
        }
    }
    if failures.is_empty() { Ok(rows) } else { Err(failures) }
}

/// The registration that writes this row and nothing else.
fn registration(put: &TxnPut) -> Register {
    let on = |name| Register { node: Node { name, ..Node::default() }, skip_node_update: true, ..Register::default() };
    match put {
        TxnPut::Node(node) => Register { node: Node::clone(node), ..Register::default() },
        TxnPut::Service(service) => Register { service: Some((**service).clone()), ..on(service.node.clone()) },
        TxnPut::Check(check) => Register { checks: vec![(**check).clone()], ..on(check.node.clone()) },
    }
}

fn subject(put: &TxnPut) -> TxnTarget {
    match put {
        TxnPut::Node(node) => TxnTarget::Node(node.name.clone()),
        TxnPut::Service(service) => TxnTarget::Service(service.node.clone(), service.id.clone()),
        TxnPut::Check(check) => TxnTarget::Check(check.node.clone(), check.id.clone()),
    }
}
