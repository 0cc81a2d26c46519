//! How healthy the servers of the configuration are, as their leader sees it (Consul's autopilot).
//!
//! For operators only: [`voters`](super::voters) decides by itself who votes. Not replicated: each leader begins anew.

use crate::view::Health;
use lictor_base::time::Instant;
use lictor_catalog::{Autopilot, Index};
use lictor_consensus::{EngineId, Status};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a follower may lack entries without storing any. One with a full disk still responds to heartbeats.
const STALL_MAX: Duration = Duration::from_secs(2);

/// When each server was last heard, and since when it has been healthy or unhealthy.
#[derive(Debug, Default)]
pub(crate) struct ServerHealthTracker {
    last_heard: BTreeMap<EngineId, Instant>,
    states: BTreeMap<EngineId, (bool, Instant)>,
    /// The servers that lack entries: where the log of each ends, and since when.
    lagging: BTreeMap<EngineId, (Index, Instant)>,
}

impl ServerHealthTracker {
    /// Records a message from a server. A healthy follower responds to the leader at least ten times a second.
    pub(crate) fn hear(&mut self, from: EngineId, now: Instant) {
        self.last_heard.insert(from, now);
    }

    pub(super) fn heard_within(&self, engine: EngineId, span: Duration, now: Instant) -> bool {
        self.last_heard.get(&engine).is_some_and(|last_heard| now.since(*last_heard) < span)
    }

    /// For how long a server's log has stayed at `matched`, short of `last`.
    fn stall(&mut self, now: Instant, engine: EngineId, matched: Index, last: Index) -> Duration {
        if matched >= last {
            self.lagging.remove(&engine);
            return Duration::ZERO;
        }
        let (index, since) = self.lagging.entry(engine).or_insert((matched, now));
        if *index != matched {
            *index = matched;
            *since = now;
        }
        now.since(*since)
    }

    /// Forgets engines that are no longer servers, or all but the leader if this server does not lead.
    pub(crate) fn forget(&mut self, status: &Status) {
        let known = |engine: &EngineId| status.leading && status.members.all().any(|member| member.engine == *engine);
        self.last_heard.retain(|engine, _| known(engine) || status.leader == Some(*engine));
        self.lagging.retain(|engine, _| known(engine));
        self.states.retain(|engine, _| known(engine));
    }

    /// The health of one server at `now`; `None` unless this server leads. `alive`: for a follower, whether it is alive
    /// in gossip; for the leader, whether its disk works.
    pub(crate) fn judge(
        &mut self,
        now: Instant,
        engine: EngineId,
        alive: bool,
        status: &Status,
        rules: &Autopilot,
    ) -> Option<Health> {
        if !status.leading {
            return None;
        }
        let leader = status.leader == Some(engine);
        let last_heard = if leader { Some(now) } else { self.last_heard.get(&engine).copied() };
        let last_contact = last_heard.map(|last_heard| now.since(last_heard));
        let matched = status.progress.get(&engine).copied().unwrap_or_default();
        let is_close = matched > Index(0) && matched.0.saturating_add(rules.max_trailing_logs) >= status.last.0;
        let keeps_up = leader || (self.stall(now, engine, matched, status.last) <= STALL_MAX && is_close);
        let healthy = alive && keeps_up && last_contact.is_some_and(|silence| silence <= rules.last_contact_threshold);
        let (was, since) = *self.states.entry(engine).or_insert((healthy, now));
        let since = if was == healthy { since } else { now };
        self.states.insert(engine, (healthy, since));
        Some(Health { healthy, last_contact, since })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_consensus::{Member, Members};
    use uuid::Uuid;

    const LEADER: EngineId = EngineId(1);
    const OTHER: EngineId = EngineId(2);

    fn status(matched: u64) -> Status {
        let voters = [LEADER, OTHER].map(|engine| Member { engine, node: Uuid::from_u128(engine.0.into()) }).to_vec();
        Status {
            leader: Some(LEADER),
            leading: true,
            last: Index(1000),
            members: Members { voters, learners: Vec::new() },
            progress: BTreeMap::from([(OTHER, Index(matched))]),
            ..Status::default()
        }
    }

    #[test]
    fn who_is_silent_or_lags_or_is_dead_is_not_well() {
        let at = |ms| Instant(0) + Duration::from_millis(ms);
        let rules = Autopilot::default();
        let mut pulse = ServerHealthTracker::default();
        let healthy = |pulse: &mut ServerHealthTracker, now, alive, matched| {
            let health = pulse.judge(at(now), OTHER, alive, &status(matched), &rules).expect("it leads");
            (health.healthy, health.since)
        };
        assert_eq!(healthy(&mut pulse, 0, true, 1000), (false, at(0)), "it was never heard");
        pulse.hear(OTHER, at(100));
        assert_eq!(healthy(&mut pulse, 200, true, 750), (true, at(200)));
        assert_eq!(healthy(&mut pulse, 300, true, 1000), (true, at(200)), "since then");
        assert_eq!(healthy(&mut pulse, 301, true, 1000), (false, at(301)), "not heard for more than 200 ms");
        pulse.hear(OTHER, at(400));
        assert_eq!(healthy(&mut pulse, 400, true, 749), (false, at(301)), "251 entries behind");
        assert_eq!(healthy(&mut pulse, 400, false, 1000), (false, at(301)), "dead to gossip");
        assert_eq!(healthy(&mut pulse, 400, true, 1000), (true, at(400)));

        let own = pulse.judge(at(9000), LEADER, true, &status(0), &rules).expect("it leads");
        assert!(own.healthy && own.last_contact == Some(Duration::ZERO), "the leader hears itself");
        pulse.forget(&Status { leading: false, ..status(1000) });
        assert_eq!(pulse.judge(at(9000), OTHER, true, &Status { leading: false, ..status(0) }, &rules), None);
        assert_eq!(healthy(&mut pulse, 9000, true, 1000), (false, at(9000)), "each leader begins anew");
    }
}
