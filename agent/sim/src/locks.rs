//! Clients that lock keys during a simulation run: sessions of all kinds, locks that are acquired and released, and
//! writes with current and old sequencers.

use super::client::call;
use super::history::{OpKind, OpResult};
use super::simulation::Simulation;
use super::world::World;
use lictor_api::call::Method;
use uuid::Uuid;

/// Number of keys to lock; small, so that sessions compete.
const KEYS: u64 = 3;
/// Number of recent operations whose sessions and sequencers clients still use.
const REMEMBERED: usize = 400;

/// The keys that are locked.
pub(super) fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("lock-{number}"))
}

impl World {
    /// Creates a session with this body.
    pub fn open(&mut self, node: usize, body: &str) -> usize {
        self.operate(node, OpKind::Open, call(Method::Put, "/v1/session/create", body))
    }

    pub fn renew(&mut self, node: usize, session: Uuid) -> usize {
        let call = call(Method::Put, &format!("/v1/session/renew/{session}"), "");
        self.operate(node, OpKind::Renew { session }, call)
    }

    pub(crate) fn close(&mut self, node: usize, session: Uuid) -> usize {
        let call = call(Method::Put, &format!("/v1/session/destroy/{session}"), "");
        self.operate(node, OpKind::Close { session }, call)
    }

    pub fn lock(&mut self, node: usize, key: &str, value: &str, session: Uuid) -> usize {
        let kind = OpKind::Lock { key: key.to_owned(), value: value.to_owned(), session };
        self.operate(node, kind, call(Method::Put, &format!("/v1/kv/{key}?acquire={session}"), value))
    }

    pub(crate) fn unlock(&mut self, node: usize, key: &str, value: &str, session: Uuid) -> usize {
        let kind = OpKind::Unlock { key: key.to_owned(), value: value.to_owned(), session };
        self.operate(node, kind, call(Method::Put, &format!("/v1/kv/{key}?release={session}"), value))
    }

    pub fn sequencer(&mut self, node: usize, key: &str) -> usize {
        let kind = OpKind::Sequencer { key: key.to_owned() };
        self.operate(node, kind, call(Method::Get, &format!("/v1/lock/sequencer/{key}"), ""))
    }

    pub fn put_fenced(&mut self, node: usize, key: &str, value: &str, sequencer: &str) -> usize {
        let kind = OpKind::Fenced { key: key.to_owned(), value: value.to_owned(), sequencer: sequencer.to_owned() };
        self.operate(node, kind, call(Method::Put, &format!("/v1/kv/{key}?sequencer={sequencer}"), value))
    }
}

impl Simulation {
    /// Does one random operation on a lock, through any node.
    pub(super) fn lock_operation(&mut self) -> usize {
        let node = self.choose(self.world.nodes.len());
        let key = format!("lock-{}", self.lock_rng.below(KEYS));
        let value = format!("v{}", self.world.history.len());
        let sessions = self.returned(|kind| *kind == OpKind::Open);
        let session = sessions.get(self.choose(sessions.len().min(6))).and_then(|id| id.parse().ok());
        let Some(session) = session else { return self.open_session(node) };
        match self.lock_rng.below(16) {
            0 => self.open_session(node),
            1..7 => self.world.lock(node, &key, &value, session),
            7..9 => self.world.unlock(node, &key, &value, session),
            9..11 => self.world.renew(node, session),
            11 => self.world.close(node, session),
            12..14 => self.world.sequencer(node, &key),
            _ => {
                let sequencers = self.returned(|kind| matches!(kind, OpKind::Sequencer { .. }));
                match sequencers.get(self.choose(sequencers.len().min(4))).cloned() {
                    Some(sequencer) => self.world.put_fenced(node, "guarded", &value, &sequencer),
                    None => self.world.sequencer(node, &key),
                }
            }
        }
    }

    /// Creates a random session. Half of the sessions end when their node is found dead.
    fn open_session(&mut self, node: usize) -> usize {
        let checks = ["", r#","NodeChecks":[]"#][self.choose(2)];
        let behavior = ["release", "delete"][self.choose(2)];
        let delay = ["0s", "1s", "5s"][self.choose(3)];
        let ttl = ["10s", "10s", "15s", ""][self.choose(4)];
        let body = format!(r#"{{"TTL":"{ttl}","LockDelay":"{delay}","Behavior":"{behavior}"{checks}}}"#);
        self.world.open(node, &body)
    }

    fn choose(&mut self, bound: usize) -> usize {
        usize::try_from(self.lock_rng.below(bound as u64)).unwrap_or(0)
    }

    /// Recently returned sessions or sequencers, the latest first.
    fn returned(&self, is_wanted: impl Fn(&OpKind) -> bool) -> Vec<String> {
        let recent = self.world.history.iter().rev().take(REMEMBERED);
        let returned = recent.filter(|op| is_wanted(&op.kind)).filter_map(|op| match &op.ended {
            Some((_, OpResult::Given(text))) => Some(text.clone()),
            _ => None,
        });
        returned.collect()
    }
}
