//! Who should vote: the replicated configuration that fits the living servers. The rules are Consul's autopilot's, and
//! replicated themselves ([`Autopilot`]).
//!
//! A new server becomes a learner, and a voter once it has caught up and has been healthy for a while. A voter that
//! leaves or left is removed. One that failed is removed after a while if three voters remain, since with fewer the next
//! restart would cost the quorum. Otherwise it stays until a healthy server takes its place, or until gossip has not
//! known it for as long as a failed member is kept. No voter is removed if the living ones would not be a majority
//! without it. A removed server that returns is added again. A wiped server comes back with a new engine id and
//! is a new server; its old id is removed when it is promoted.

use super::tags::ServerTags;
use lictor_base::time::Instant;
use lictor_catalog::{Autopilot, Index};
use lictor_consensus::{EngineId, Member as Voter, Members};
use lictor_gossip::{Member, MemberStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

/// How long a learner may be gone before it is removed; if it comes back, it begins anew.
const LEARNER_GONE_AFTER: Duration = Duration::from_secs(60);

/// How long a voter must have failed before it is removed: longer than a restart takes.
const VOTER_GONE_AFTER: Duration = Duration::from_secs(15);
/// Failures alone never leave fewer voters.
const VOTERS_MIN: usize = 3;

/// What this leader has noticed about the servers, and since when. Not replicated.
#[derive(Debug)]
pub struct VoterPlanner {
    /// This leader, which hands over leadership rather than remove itself.
    me: Uuid,
    /// How long gossip may not know a voter before it counts as gone.
    reap_after: Duration,
    healthy_since: BTreeMap<EngineId, Instant>,
    /// Learners that are not alive. Every wiped data directory leaves one behind.
    gone_since: BTreeMap<EngineId, Instant>,
    /// Voters that gossip has known while this leader led: one that it no longer knows was reaped or pruned.
    known: BTreeSet<EngineId>,
    /// Voters that gossip does not know at all.
    unknown_since: BTreeMap<EngineId, Instant>,
    /// Voters whose node is not alive, while there are voters to spare.
    failed_since: BTreeMap<EngineId, Instant>,
    /// Voters that are not removed as failed, whatever gossip says of them.
    exempt: BTreeSet<EngineId>,
}

/// Whether the living voters are a majority of all.
pub const fn keeps_quorum(living: usize, voters: usize) -> bool {
    living * 2 > voters
}

/// What the leader considers besides gossip: how far the logs reach, and the rules.
#[derive(Clone, Debug)]
pub struct Progress<'a> {
    pub committed: Index,
    pub matched: &'a BTreeMap<EngineId, Index>,
    pub rules: &'a Autopilot,
}

impl VoterPlanner {
    pub const fn new(me: Uuid, reap_after: Duration) -> Self {
        Self {
            me,
            reap_after,
            healthy_since: BTreeMap::new(),
            gone_since: BTreeMap::new(),
            known: BTreeSet::new(),
            unknown_since: BTreeMap::new(),
            failed_since: BTreeMap::new(),
            exempt: BTreeSet::new(),
        }
    }

    pub(super) fn set_exempt(&mut self, voters: BTreeSet<EngineId>) {
        self.exempt = voters;
    }

    /// Whether the passing of time alone may remove a voter soon.
    pub(super) fn has_failed_voter(&self) -> bool {
        !self.failed_since.is_empty()
    }

    /// The configuration to change to, if it differs from `current`. One step at a time.
    pub fn wish(
        &mut self,
        now: Instant,
        current: &Members,
        gossip: &[Member],
        cluster: Uuid,
        datacenter: &str,
        progress: &Progress<'_>,
    ) -> Option<Members> {
        let rules = progress.rules;
        let servers: BTreeMap<Uuid, (&Member, ServerTags)> = gossip
            .iter()
            .filter_map(|member| ServerTags::of(member).map(|tags| (member.id, (member, tags))))
            .filter(|(_, (_, tags))| tags.datacenter == datacenter)
            .collect();
        let alive = |voter: &Voter| {
            servers.get(&voter.node).is_some_and(|(member, tags)| {
                matches!(member.status, MemberStatus::Alive | MemberStatus::Suspect)
                    && tags.engine.is_none_or(|engine| engine == voter.engine)
            })
        };
        let me = self.me;
        let left = |voter: &Voter| {
            // A leaving server waits to hear that it is no longer a voter, but a leader stops talking to servers that
            // it has removed: one that does not follow yet would wait in vain.
            let follows = || progress.matched.get(&voter.engine).is_some_and(|matched| matched.0 > 0);
            let announced_leave = |(_, tags): &(&Member, ServerTags)| tags.leaving && (follows() || !alive(voter));
            voter.node != me
                && (gossip.iter().any(|member| member.id == voter.node && member.status == MemberStatus::Left)
                    || servers.get(&voter.node).is_some_and(announced_leave))
        };
        let mut target = current.clone();
        self.watch_learners(now, current, progress, alive);
        self.watch_unknown(now, current, gossip);
        self.watch_failed(now, current, gossip, rules);

        // Removes voters that left, and forgotten and failed ones as far as the rules allow, if a majority of the
        // remaining voters is alive.
        let forgotten = |voter: &Voter| {
            let since = self.unknown_since.get(&voter.engine);
            since.is_some_and(|since| self.known.contains(&voter.engine) || now.since(*since) >= self.reap_after)
        };
        let mut remaining: Vec<Voter> = current.voters.iter().filter(|voter| !left(voter)).copied().collect();
        let mut spare = remaining.len().saturating_sub(rules.min_quorum as usize);
        remaining.retain(|voter| {
            let is_removed = rules.cleanup_dead_servers && spare > 0 && forgotten(voter);
            spare -= usize::from(is_removed);
            !is_removed
        });
        self.remove_failed(now, &mut remaining, rules);
        if keeps_quorum(remaining.iter().filter(|voter| alive(voter)).count(), remaining.len()) {
            target.voters = remaining;
        }
        let gone = |learner: &Voter| {
            rules.cleanup_dead_servers
                && self.gone_since.get(&learner.engine).is_some_and(|since| now.since(*since) >= LEARNER_GONE_AFTER)
        };
        target.learners.retain(|learner| !left(learner) && !gone(learner));

        add_new_servers(&mut target, &servers, cluster);
        if target != *current {
            return Some(target);
        }
        self.promote(now, current, rules, alive)
    }

    fn watch_learners(
        &mut self,
        now: Instant,
        current: &Members,
        progress: &Progress<'_>,
        alive: impl Fn(&Voter) -> bool,
    ) {
        let is_healthy = |learner: &&Voter| {
            alive(learner)
                && progress.matched.get(&learner.engine).is_some_and(|matched| {
                    let reach = matched.0.saturating_add(progress.rules.max_trailing_logs);
                    matched.0 > 0 && reach >= progress.committed.0
                })
        };
        track(&mut self.gone_since, current.learners.iter().filter(|learner| !alive(learner)), now);
        track(&mut self.healthy_since, current.learners.iter().filter(is_healthy), now);
    }

    fn watch_unknown(&mut self, now: Instant, current: &Members, gossip: &[Member]) {
        let (known, unknown): (Vec<&Voter>, Vec<&Voter>) =
            current.voters.iter().partition(|voter| gossip.iter().any(|member| member.id == voter.node));
        self.known.extend(known.into_iter().map(|voter| voter.engine));
        self.known.retain(|engine| current.is_voter(*engine));
        track(&mut self.unknown_since, unknown.into_iter(), now);
    }

    fn watch_failed(&mut self, now: Instant, current: &Members, gossip: &[Member], rules: &Autopilot) {
        let can_shrink = rules.cleanup_dead_servers && current.voters.len() > voters_min(rules);
        let has_failed = |voter: &&Voter| {
            voter.node != self.me
                && !self.exempt.contains(&voter.engine)
                && !gossip.iter().any(|member| member.id == voter.node && member.is_live())
        };
        let failed = current.voters.iter().filter(|voter| can_shrink && has_failed(voter));
        track(&mut self.failed_since, failed, now);
    }

    fn remove_failed(&self, now: Instant, voters: &mut Vec<Voter>, rules: &Autopilot) {
        for (engine, since) in &self.failed_since {
            if now.since(*since) >= VOTER_GONE_AFTER && voters.len() > voters_min(rules) {
                voters.retain(|voter| voter.engine != *engine);
            }
        }
    }

    /// Promotes one learner. It replaces a voter that is gone, if there is one and the rules allow it.
    fn promote(
        &self,
        now: Instant,
        current: &Members,
        rules: &Autopilot,
        alive: impl Fn(&Voter) -> bool,
    ) -> Option<Members> {
        let ready = |learner: &&Voter| {
            let since = self.healthy_since.get(&learner.engine);
            since.is_some_and(|since| now.since(*since) >= rules.server_stabilization_time)
        };
        let learner = *current.learners.iter().find(ready)?;
        let mut target = current.clone();
        let gone = target
            .voters
            .iter()
            .position(|voter| voter.node == learner.node)
            .or_else(|| target.voters.iter().position(|voter| rules.cleanup_dead_servers && !alive(voter)));
        if let Some(gone) = gone {
            target.voters.remove(gone);
        }
        target.learners.retain(|other| other.engine != learner.engine);
        target.voters.push(learner);
        Some(target)
    }
}

/// Leaves exactly these servers in `since`, each with the time from which it has been there.
fn track<'a>(since: &mut BTreeMap<EngineId, Instant>, servers: impl Iterator<Item = &'a Voter>, now: Instant) {
    *since = servers.map(|server| (server.engine, since.get(&server.engine).copied().unwrap_or(now))).collect();
}

fn voters_min(rules: &Autopilot) -> usize {
    VOTERS_MIN.max(rules.min_quorum as usize)
}

/// New servers start as learners.
fn add_new_servers(target: &mut Members, servers: &BTreeMap<Uuid, (&Member, ServerTags)>, cluster: Uuid) {
    let known: BTreeSet<EngineId> = target.all().map(|voter| voter.engine).collect();
    for (&node, (member, tags)) in servers {
        let fits = tags.cluster.is_none_or(|theirs| theirs == cluster) && tags.algorithm.fits(cluster).is_ok();
        if let Some(engine) = tags.engine
            && member.status == MemberStatus::Alive
            && !tags.leaving
            && fits
            && !known.contains(&engine)
        {
            target.learners.retain(|learner| learner.node != node);
            target.learners.push(Voter { engine, node });
        }
    }
}
