//! A stale read reports its age (`X-Consul-LastContact`), and shows nothing older. There is an allowance for two
//! reasons: a server may follow a deposed leader until that notices its lost quorum, and it learns what is committed
//! one heartbeat later than the leader.

use crate::{MS, Op, OpKind, OpResult, ReadMode, SECOND, Simulation};
use lictor_api::call::Reply;

const ALLOWANCE: u64 = 2 * SECOND;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let history = &sim.world.history;
    for (at, op) in history.iter().enumerate() {
        let OpKind::Get { key, mode: ReadMode::Stale } = &op.kind else { continue };
        let Some((_, OpResult::Found { value, .. })) = &op.ended else { continue };
        let Some(age) = op.reply.as_ref().and_then(age) else {
            return Err(format!("operation {at} does not say how old its answer is: {:?}", op.reply));
        };
        let Some(fresh_from) = op.begun.checked_sub(age + ALLOWANCE) else { continue };
        // The time when the shown write was certainly complete. Deletions are skipped: they have no value to identify
        // them.
        let Some(value) = value else { continue };
        let shown = history.iter().find(|other| writes(other, key) == Some(value));
        let Some(shown) = shown.and_then(completed_at) else { continue };
        let newer = |other: &&Op| {
            let replaces =
                writes(other, key).is_some() || matches!(&other.kind, OpKind::Delete { key: theirs } if theirs == key);
            replaces && other.begun > shown && completed_at(other).is_some_and(|completed_at| completed_at < fresh_from)
        };
        if let Some(newer) = history.iter().find(newer) {
            return Err(format!(
                "operation {at} at node {}, begun at {} ms, shows {value:?} and claims to be {} ms old, but {:?} was over {} ms before",
                op.node,
                op.begun / MS,
                age / MS,
                newer.kind,
                (op.begun - completed_at(newer).unwrap_or_default()) / MS
            ));
        }
    }
    Ok(())
}

/// The age reported in the headers, in ns.
fn age(reply: &Reply) -> Option<u64> {
    let header = |name: &str| reply.headers.iter().find(|(header, _)| header == name).map(|(_, value)| value);
    header("x-consul-knownleader")?;
    header("x-consul-lastcontact")?.parse::<u64>().ok().map(|ms| ms.saturating_mul(MS))
}

fn writes<'a>(op: &'a Op, wanted: &str) -> Option<&'a String> {
    match &op.kind {
        OpKind::Put { key, value } | OpKind::Cas { key, value, .. } if key == wanted => Some(value),
        _ => None,
    }
}

/// When an operation that certainly took effect was complete.
fn completed_at(op: &Op) -> Option<u64> {
    match op.ended {
        Some((at, OpResult::Acked(true))) => Some(at),
        _ => None,
    }
}
