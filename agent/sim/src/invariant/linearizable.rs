//! Keys are linearizable: default and consistent reads, writes, deletions and compare-and-sets have one order (Herlihy
//! & Wing 1990), including the reads after the recovery phase.

use crate::linear::{self, Action, Operation};
use crate::{Op, OpKind, OpResult, ReadMode, Simulation};
use lictor_catalog::{Command, KvCommand};
use std::collections::{BTreeMap, BTreeSet};

/// The value that each `ModifyIndex` of a key stood for, according to reads.
type Known<'a> = BTreeMap<(&'a str, u64), &'a str>;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let history = &sim.world.history;
    let known: Known<'_> = history.iter().filter_map(read).collect();
    let agreed: BTreeSet<_> = sim.world.logs.commands.iter().filter_map(|entry| value(&entry.command)).collect();
    // Skip uncommitted writes of unknown outcome: each doubles the search, and omitting it makes the check stricter.
    let is_lost = |operation: &Operation| match &operation.action {
        Action::Put(value) | Action::Cas { value, .. } => {
            operation.ended.is_none() && !agreed.contains(value.as_bytes())
        }
        _ => false,
    };
    let operations = history.iter().enumerate().filter_map(|(at, op)| Some((at, operation(op, &known)?)));
    let (positions, operations): (Vec<usize>, Vec<Operation>) =
        operations.filter(|(_, operation)| !is_lost(operation)).unzip();
    linear::check(&operations).map_err(|violation| {
        let first = positions.first().copied().unwrap_or_default();
        format!("{violation}\n(operations that say nothing are left out; the first is number {first})")
    })
}

fn value(command: &Command) -> Option<&[u8]> {
    match command {
        Command::Kv(KvCommand::Set { value, .. } | KvCommand::Cas { value, .. }) => Some(value),
        _ => None,
    }
}

fn read(op: &Op) -> Option<((&str, u64), &str)> {
    let (OpKind::Get { key, .. } | OpKind::Wait { key, .. }) = &op.kind else { return None };
    match &op.ended {
        Some((_, OpResult::Found { value: Some(value), modified, .. })) => Some(((key, *modified), value)),
        _ => None,
    }
}

/// Converts an operation for the checker. `None` if it gives no information, or certainly did not happen.
fn operation(op: &Op, known: &Known<'_>) -> Option<Operation> {
    let ended = op.ended.as_ref().map(|(at, end)| (*at, end));
    let acked = match ended {
        Some((_, OpResult::Failed(_))) => return None,
        Some((_, OpResult::Acked(matched))) => Some(*matched),
        _ => None,
    };
    let (key, action) = match (&op.kind, ended) {
        (OpKind::Put { key, value }, _) => (key, Action::Put(value.clone())),
        (OpKind::Delete { key }, _) => (key, Action::Delete),
        (OpKind::Cas { key, value, index }, _) => {
            let held = known.get(&(key.as_str(), *index)).map(|value| (*value).to_owned());
            // An index that was never read stands for a value that no operation wrote.
            let expect = if *index == 0 { None } else { held.or_else(|| Some(format!("at index {index}"))) };
            (key, Action::Cas { expect, value: value.clone(), matched: acked })
        }
        (
            OpKind::Get { key, mode: ReadMode::Default | ReadMode::Consistent },
            Some((_, OpResult::Found { value, .. })),
        ) => (key, Action::Read(value.clone())),
        _ => return None,
    };
    let certain = ended.filter(|(_, end)| **end != OpResult::Unknown).map(|(at, _)| at);
    Some(Operation { key: key.clone(), begun: op.begun, ended: certain, action })
}
