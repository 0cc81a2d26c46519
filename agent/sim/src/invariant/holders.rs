//! Locks as their holders see them:
//!
//! The result that a client got for a lock or a fenced write is the committed one. A client that got a lock is its only
//! holder until it releases the lock, or until the TTL has passed since it sent its last successful renewal. A session
//! belongs to the node whose agent created it.

use crate::{Op, OpKind, OpResult, Simulation};
use lictor_base::time::Instant;
use lictor_catalog::{Command, Entry, Index, KvCommand, Outcome, Refusal, SessionCommand, Store};
use std::collections::BTreeMap;
use uuid::Uuid;

/// How much slow clocks may extend the time for which a client relies on its lock.
const DRIFT_PERCENT: u64 = 1;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let agreed = CommittedResults::of(sim)?;
    for (at, op) in sim.world.history.iter().enumerate() {
        agreed.check_result(op).map_err(|wrong| format!("operation {at}: {wrong}: {op:?}"))?;
        if let (OpKind::Open, Some((_, OpResult::Given(id)))) = (&op.kind, &op.ended) {
            let session = id.parse().ok().and_then(|id: Uuid| agreed.sessions.get(&id));
            let node = &sim.world.nodes[op.node];
            let theirs = |made: &Made| made.node == node.name || node.formerly.contains(&made.node);
            if !session.is_some_and(theirs) {
                return Err(format!("operation {at} made session {id} on {}, agreed was {session:?}", node.name));
            }
        }
    }
    check_mutual_exclusion(sim, &agreed)
}

/// A session that the committed log has created, whether or not it still exists.
#[derive(Debug)]
struct Made {
    node: String,
    /// The session's TTL, in ns; 0 for no limit.
    ttl: u64,
    /// When the session was invalidated by its node or one of its checks, which `locks` verifies. Its holder is not
    /// notified: lock-delay and sequencers cover that case.
    lost: Option<u64>,
}

/// The committed results of operations on locks. Every value is written by one operation.
#[derive(Default)]
struct CommittedResults {
    outcomes: BTreeMap<Vec<u8>, bool>,
    sessions: BTreeMap<Uuid, Made>,
}

impl CommittedResults {
    fn of(sim: &Simulation) -> Result<Self, String> {
        let mut found = Self::default();
        let mut store = Store::default();
        for agreed in &sim.world.logs.commands {
            let entry = Entry { time_ms: agreed.time_ms, id: 0, command: agreed.command.clone() };
            let outcome = store.apply(Index(agreed.index), &entry).outcome;
            match &agreed.command {
                Command::Kv(KvCommand::Acquire { value, .. } | KvCommand::Release { value, .. })
                | Command::Fenced(_, KvCommand::Set { value, .. }) => {
                    let done = match outcome {
                        Outcome::Matched(matched) => matched,
                        Outcome::Refused(Refusal::MissingSession { .. } | Refusal::StaleSequencer { .. }) => false,
                        _ => true,
                    };
                    if found.outcomes.insert(value.to_vec(), done).is_some() {
                        return Err(format!("{value:?} was agreed twice, again at index {}", agreed.index));
                    }
                }
                Command::Session(SessionCommand::Create(session)) if matches!(outcome, Outcome::Session(_)) => {
                    let ttl = session.ttl.text.trim_end_matches('s').parse::<u64>().unwrap_or_default();
                    let made = Made { node: session.node.to_string(), ttl: ttl * crate::SECOND, lost: None };
                    found.sessions.insert(session.id, made);
                }
                Command::Register(_) | Command::Deregister(_) | Command::Txn(_) => {
                    for (id, made) in found.sessions.iter_mut().filter(|(_, made)| made.lost.is_none()) {
                        made.lost = store.session(*id).is_none().then_some(agreed.at);
                    }
                }
                _ => {}
            }
        }
        Ok(found)
    }

    /// Whether the client got the committed result.
    fn check_result(&self, op: &Op) -> Result<(), String> {
        let (OpKind::Lock { value, .. } | OpKind::Unlock { value, .. } | OpKind::Fenced { value, .. }) = &op.kind
        else {
            return Ok(());
        };
        let agreed = self.outcomes.get(value.as_bytes()).copied();
        match &op.ended {
            Some((_, OpResult::Acked(result))) if agreed != Some(*result) => Err(format!("agreed was {agreed:?}")),
            // Operations with an unknown session are refused with an error.
            Some((_, OpResult::Failed(_))) if agreed == Some(true) => Err("it was refused, and yet agreed".to_owned()),
            _ => Ok(()),
        }
    }
}

/// The time during which a client may rely on a lock.
struct Tenure<'a> {
    key: &'a str,
    session: Uuid,
    from: u64,
    until: u64,
}

fn check_mutual_exclusion(sim: &Simulation, agreed: &CommittedResults) -> Result<(), String> {
    let history = &sim.world.history;
    let mut tenures: Vec<Tenure<'_>> =
        history.iter().enumerate().filter_map(|(at, _)| tenure(history, at, agreed)).collect();
    tenures.sort_by_key(|tenure| (tenure.key, tenure.from));
    for (at, first) in tenures.iter().enumerate() {
        let later = tenures[at + 1..].iter().take_while(|other| other.key == first.key && other.from < first.until);
        if let Some(second) = later.into_iter().find(|other| other.session != first.session) {
            let from = Instant(first.from);
            let until = Instant(first.until);
            return Err(format!(
                "{} was held by {} from {from:?} to {until:?}, and by {} from {:?}",
                first.key,
                first.session,
                second.session,
                Instant(second.from)
            ));
        }
    }
    Ok(())
}

/// The time during which the client of this operation may rely on the lock.
fn tenure<'a>(history: &'a [Op], at: usize, agreed: &CommittedResults) -> Option<Tenure<'a>> {
    let op = &history[at];
    let OpKind::Lock { key, session, .. } = &op.kind else { return None };
    let Some((from, OpResult::Acked(true))) = op.ended else { return None };
    let made = agreed.sessions.get(session)?;
    let releases = |op: &&Op| match &op.kind {
        OpKind::Unlock { key: theirs, session: given, .. } => theirs == key && given == session,
        OpKind::Close { session: closed } => closed == session,
        _ => false,
    };
    // Another operation of the same session may have released the lock. A client does not rely on a lock after it has
    // released it, or may have: a release without a response may still be carried out.
    let ended_before =
        |end: &Op| end.ended.as_ref().is_some_and(|(at, end)| *at <= op.begun && !matches!(end, OpResult::Unknown));
    let released_at = history.iter().filter(releases).filter(|end| !ended_before(end));
    let released_at = released_at.map(|end| end.begun).min().unwrap_or(u64::MAX);
    let renews = |renewal: &&Op| match (&renewal.kind, &renewal.ended) {
        (OpKind::Renew { session: renewed }, Some((_, OpResult::Acked(true)))) => renewed == session,
        (OpKind::Open, Some((_, OpResult::Given(id)))) => id.parse() == Ok(*session),
        _ => false,
    };
    let renewed = history.iter().filter(renews).map(|renewal| renewal.begun).max()?;
    let expires = match made.ttl {
        0 => u64::MAX,
        ttl => renewed + ttl - ttl / 100 * DRIFT_PERCENT,
    };
    let until = released_at.min(expires).min(made.lost.unwrap_or(u64::MAX));
    (from < until).then_some(Tenure { key, session: *session, from, until })
}
