//! Locks, checked entry by entry against the committed log. A key has one holder, whose session exists. It is locked
//! only when it is free and its lock-delay has passed. And a session ends only for a reason: never before its TTL has
//! passed, even if the leader changed meanwhile (Burrows 2006, §2.4).

use crate::{CommittedCommand, Simulation, World};
use lictor_catalog::model::{LOCK_DELAY_MAX, Session};
use lictor_catalog::{AllowAll, Command, Entry, Index, Query, Rows, SessionCommand, Status, Store};
use std::collections::BTreeMap;
use std::sync::Arc;
use uuid::Uuid;

/// The current holder of each key that was ever locked, and its lock index.
type Locks = BTreeMap<String, (Option<Uuid>, u64)>;
type Sessions = BTreeMap<Uuid, Arc<Session>>;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let mut replay = Replay::default();
    for agreed in &sim.world.logs.commands {
        replay.entry(&sim.world, agreed).map_err(|wrong| format!("entry {}: {wrong}", agreed.index))?;
    }
    let world = &sim.world;
    let Some(leader) = world.leader().and_then(|leader| world.process(leader)) else { return Ok(()) };
    if leader.view.store.index() == replay.store.index() && leader.view.store != replay.store {
        return Err("what was agreed does not lead to what the leader holds".to_owned());
    }
    Ok(())
}

#[derive(Default)]
struct Replay {
    store: Store,
    time_ms: u64,
    locks: Locks,
    sessions: Sessions,
    renewed_ms: BTreeMap<Uuid, u64>,
    /// For each key under a lock-delay, the log time in ms until which it must stay free.
    delayed: BTreeMap<String, u64>,
}

impl Replay {
    fn entry(&mut self, world: &World, agreed: &CommittedCommand) -> Result<(), String> {
        let now = agreed.time_ms;
        let command = &agreed.command;
        if now < self.time_ms {
            return Err(format!("log time fell from {} to {now}", self.time_ms));
        }
        self.time_ms = now;
        let before = self.store.clone();
        self.store.apply(Index(agreed.index), &Entry { time_ms: now, id: 0, command: command.clone() });
        let sessions = sessions(&self.store);
        for (id, session) in &self.sessions {
            if !sessions.contains_key(id) {
                self.check_session_end(world, session, command, &before)?;
                let delay = u64::try_from(session.lock_delay.min(LOCK_DELAY_MAX).as_millis()).unwrap_or(u64::MAX);
                let held = self.locks.iter().filter(|(_, (holder, _))| *holder == Some(*id));
                self.delayed.extend(held.map(|(key, _)| (key.clone(), now + delay)));
            }
        }
        match command {
            Command::Session(SessionCommand::Create(session)) => {
                self.renewed_ms.insert(session.id, now);
            }
            Command::Session(SessionCommand::Renew(id)) => {
                self.renewed_ms.insert(*id, now);
            }
            _ => {}
        }
        self.sessions = sessions;
        let locks = locks(&self.store);
        for (key, new) in &locks {
            self.check_transition(key, self.locks.get(key).copied().unwrap_or_default(), *new)?;
        }
        self.locks = locks;
        Ok(())
    }

    /// Checks that there is a reason for the end of a session.
    fn check_session_end(
        &self,
        world: &World,
        session: &Session,
        command: &Command,
        before: &Store,
    ) -> Result<(), String> {
        let id = session.id;
        let since = self.time_ms - self.renewed_ms.get(&id).copied().unwrap_or_default();
        let passed = u128::from(since) >= session.ttl.span.as_millis() && !session.ttl.span.is_zero();
        let fails = |check| {
            let check = self.store.check(&session.node, check);
            check.is_none_or(|check| check.status == Status::Critical)
        };
        // Compare node IDs, since the same entry may have given the node's name to another machine.
        let machine = |store: &Store| store.node(&session.node).map(|node| node.id);
        let gone = || machine(&self.store).is_none() || machine(&self.store) != machine(before);
        let reason = match command {
            Command::Session(SessionCommand::Destroy(destroyed)) => *destroyed == id,
            Command::Session(SessionCommand::Expire { id: expired, .. }) => *expired == id && passed,
            Command::Session(SessionCommand::Reboot { .. }) => super::reboots::may_end(world, session),
            _ => gone() || session.checks().any(|check| fails(check)),
        };
        if reason { Ok(()) } else { Err(format!("session {session:?} ended {since} ms after its last renewal")) }
    }

    /// Checks that a lock may change from `old` to `new`.
    fn check_transition(&self, key: &str, old: (Option<Uuid>, u64), new: (Option<Uuid>, u64)) -> Result<(), String> {
        if let Some(holder) = new.0.filter(|holder| !self.sessions.contains_key(holder)) {
            return Err(format!("{key} is held by {holder}, which ended"));
        }
        match (old.0, new.0) {
            (Some(holder), Some(other)) if holder != other => {
                Err(format!("{key} went from {holder} to {other} at once"))
            }
            (None, Some(holder)) if new.1 != old.1 + 1 => {
                Err(format!("{key} was locked by {holder}, its lock index went from {} to {}", old.1, new.1))
            }
            (None, Some(holder)) => match self.delayed.get(key).filter(|until| self.time_ms < **until) {
                Some(until) => Err(format!("{holder} locked {key} {} ms too early", until - self.time_ms)),
                None => Ok(()),
            },
            _ if new.1 != old.1 && self.store.key(key).is_some() => {
                Err(format!("the lock index of {key} went from {} to {}", old.1, new.1))
            }
            _ => Ok(()),
        }
    }
}

fn sessions(store: &Store) -> Sessions {
    match Query::Sessions.run(store, &AllowAll).1 {
        Rows::Sessions(sessions) => sessions.into_iter().map(|session| (session.id, session)).collect(),
        _ => Sessions::new(),
    }
}

fn locks(store: &Store) -> Locks {
    let lock = |key: String| {
        let entry = store.key(&key).map(|row| row.entry());
        let lock = entry.map(|entry| (entry.session, entry.lock_index)).unwrap_or_default();
        (key, lock)
    };
    crate::locks::keys().map(lock).collect()
}
