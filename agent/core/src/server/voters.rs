//! Who should vote: the replicated configuration that fits the living servers. The rules are Consul's autopilot's, and
//! replicated themselves ([`Autopilot`]).
//!
//! A new server that supports the cluster's feature level, and has been admitted where that is needed, becomes a
//! learner. It becomes a voter once it has caught up and has been
//! healthy for a while. A voter that leaves or is retired is removed. One that has failed is removed after a while, but only
//! if the cluster is larger than intended: a removal costs it a vote that a reboot would bring back at once. Otherwise it
//! stays until a healthy server takes its place. No voter is removed if the living ones would not be a majority without
//! it. A removed server that returns is added again. A wiped server comes back with a new engine id and is a new server.

use super::standing::{Standing, count_alive};
use super::tags::ServerTags;
use lictor_base::time::Instant;
use lictor_catalog::{Autopilot, Index};
use lictor_consensus::{EngineId, Member as Voter, Members};
use lictor_gossip::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

/// How long a learner may be gone before it is removed; if it comes back, it begins anew.
const LEARNER_GONE_AFTER: Duration = Duration::from_secs(60);

/// How long a voter must have failed before it is removed: longer than a restart takes.
const VOTER_GONE_AFTER: Duration = Duration::from_secs(15);
/// Minimum number of voters that the removal of failed ones leaves.
const VOTERS_MIN: usize = 3;

/// Plans the changes of voters and learners, from what this leader has observed. Not replicated.
#[derive(Debug)]
pub(crate) struct VoterPlanner {
    /// This leader, which hands over leadership rather than remove itself.
    me: Uuid,
    /// The cluster's feature level.
    level: u32,
    healthy_since: BTreeMap<EngineId, Instant>,
    /// Learners that are not alive. Every wiped data directory leaves one behind.
    gone_since: BTreeMap<EngineId, Instant>,
    /// Since when each voter has failed. Tracked only while there are more voters than intended.
    failed_since: BTreeMap<EngineId, Instant>,
    /// Voters that are not removed as failed, whatever gossip says of them.
    exempt: BTreeSet<EngineId>,
    /// Whether a new server must first show a credential to this leader.
    needs_admission: bool,
    /// The new servers that have shown a credential.
    admitted: BTreeSet<Voter>,
}

/// Whether the living voters are a majority of all.
pub(crate) const fn keeps_quorum(living: usize, voters: usize) -> bool {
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
    pub(super) const fn for_leader(me: Uuid) -> Self {
        Self {
            me,
            level: 0,
            healthy_since: BTreeMap::new(),
            gone_since: BTreeMap::new(),
            failed_since: BTreeMap::new(),
            exempt: BTreeSet::new(),
            needs_admission: false,
            admitted: BTreeSet::new(),
        }
    }

    pub(super) const fn set_level(&mut self, level: u32) {
        self.level = level;
    }

    pub(super) fn with_admission(self, needs_admission: bool) -> Self {
        Self { needs_admission, ..self }
    }

    pub(super) fn admit(&mut self, server: Voter) {
        self.admitted.retain(|other| other.node != server.node);
        self.admitted.insert(server);
    }

    /// Whether a server is not a member yet, and must show a credential before it can become one.
    pub(super) fn awaits_admission(&self, server: &Voter, current: &Members) -> bool {
        self.needs_admission && current.node(server.engine).is_none() && !self.admitted.contains(server)
    }

    pub(super) fn set_exempt(&mut self, voters: BTreeSet<EngineId>) {
        self.exempt = voters;
    }

    /// Whether a failed voter is waiting out `VOTER_GONE_AFTER` before its removal.
    pub(super) fn has_failed_voter(&self) -> bool {
        !self.failed_since.is_empty()
    }

    /// The configuration to change to, if it differs from `current`. One step at a time.
    pub(super) fn plan(
        &mut self,
        now: Instant,
        current: &Members,
        gossip: &[Member],
        cluster: Uuid,
        datacenter: &str,
        progress: &Progress<'_>,
    ) -> Option<Members> {
        let rules = progress.rules;
        let me = self.me;
        let is_retired = |server: &Voter| match Standing::of(server, gossip) {
            _ if server.node == me => false,
            // Remove a leaving server only once it follows this leader, or it would never learn of its removal.
            Standing::Leaving => progress.matched.get(&server.engine).is_some_and(|matched| matched.0 > 0),
            standing => standing == Standing::Retired,
        };
        let mut eligible = self.eligible_servers(gossip, cluster, datacenter);
        // A server that is removed later must show its credential again.
        self.admitted.retain(|server| eligible.contains(server) && current.node(server.engine).is_none());
        eligible.retain(|server| !self.awaits_admission(server, current));
        self.watch_learners(now, current, gossip, progress);
        let mut target = current.clone();

        let mut remaining: Vec<Voter> = current.voters.iter().filter(|voter| !is_retired(voter)).copied().collect();
        self.remove_failed(now, &mut remaining, gossip, rules);
        if keeps_quorum(count_alive(&remaining, gossip), remaining.len()) {
            target.voters = remaining;
        }
        let is_gone = |learner: &Voter| {
            rules.cleanup_dead_servers
                && self.gone_since.get(&learner.engine).is_some_and(|since| now.since(*since) >= LEARNER_GONE_AFTER)
        };
        target.learners.retain(|learner| !is_retired(learner) && !is_gone(learner));

        for server in &eligible {
            if target.node(server.engine).is_none() {
                target.learners.retain(|learner| learner.node != server.node);
                target.learners.push(*server);
            }
        }
        if target != *current {
            return Some(target);
        }

        let mut stable = current.learners.iter().filter(|learner| {
            let since = self.healthy_since.get(&learner.engine);
            since.is_some_and(|since| now.since(*since) >= rules.server_stabilization_time)
        });
        let learner = stable.find(|learner| eligible.contains(learner))?;
        Some(promote(target, *learner, gossip, rules))
    }

    /// The servers that may become learners and voters, in the order of their IDs.
    pub(super) fn eligible_servers(&self, gossip: &[Member], cluster: Uuid, datacenter: &str) -> Vec<Voter> {
        let fits = |tags: &ServerTags| {
            tags.datacenter == datacenter
                && tags.cluster.is_none_or(|theirs| theirs == cluster)
                && tags.algorithm.fits(cluster).is_ok()
                && tags.level >= self.level
        };
        let mut servers: Vec<Voter> = gossip
            .iter()
            .filter(|member| Standing::of_node(Some(member)) == Standing::Alive)
            .filter_map(|member| Some(Voter { engine: ServerTags::of(member).filter(fits)?.engine?, node: member.id }))
            .collect();
        servers.sort_by_key(|server| server.node);
        servers
    }

    fn watch_learners(&mut self, now: Instant, current: &Members, gossip: &[Member], progress: &Progress<'_>) {
        let (running, gone): (Vec<_>, Vec<_>) =
            current.learners.iter().partition(|learner| Standing::of(learner, gossip).is_running());
        let keeps_up = |learner: &&Voter| {
            progress.matched.get(&learner.engine).is_some_and(|matched| {
                let reach = matched.0.saturating_add(progress.rules.max_trailing_logs);
                matched.0 > 0 && reach >= progress.committed.0
            })
        };
        track(&mut self.gone_since, gone.into_iter(), now);
        track(&mut self.healthy_since, running.into_iter().filter(keeps_up), now);
    }

    fn remove_failed(&mut self, now: Instant, voters: &mut Vec<Voter>, gossip: &[Member], rules: &Autopilot) {
        let size = VOTERS_MIN.max(intended_size(voters, gossip, rules));
        let can_shrink = rules.cleanup_dead_servers && voters.len() > size;
        let has_failed = |voter: &Voter| {
            voter.node != self.me
                && !self.exempt.contains(&voter.engine)
                && Standing::of(voter, gossip) == Standing::Failed
        };
        track(&mut self.failed_since, voters.iter().filter(|voter| can_shrink && has_failed(voter)), now);
        for (engine, since) in &self.failed_since {
            if now.since(*since) >= VOTER_GONE_AFTER && voters.len() > size {
                voters.retain(|voter| voter.engine != *engine);
            }
        }
    }
}

/// Makes a learner a voter. It replaces a voter that is gone, if there is one and the rules allow it.
fn promote(mut members: Members, learner: Voter, gossip: &[Member], rules: &Autopilot) -> Members {
    let is_gone = |voter: &Voter| rules.cleanup_dead_servers && !Standing::of(voter, gossip).is_running();
    let former_log = members.voters.iter().position(|voter| voter.node == learner.node);
    if let Some(replaced) = former_log.or_else(|| members.voters.iter().position(is_gone)) {
        members.voters.remove(replaced);
    }
    members.learners.retain(|other| other.engine != learner.engine);
    members.voters.push(learner);
    members
}

/// Leaves exactly these servers in `since`, each with the time from which it has been there.
fn track<'a>(since: &mut BTreeMap<EngineId, Instant>, servers: impl Iterator<Item = &'a Voter>, now: Instant) {
    *since = servers.map(|server| (server.engine, since.get(&server.engine).copied().unwrap_or(now))).collect();
}

/// The number of voters that the operator has declared; 0 if there is none.
pub(super) fn intended_size(voters: &[Voter], gossip: &[Member], rules: &Autopilot) -> usize {
    // A server that was added later may have no `bootstrap_expect`, and one that was shut down for good an outdated one.
    // So the highest value counts, and those of live voters come first.
    let expected = gossip
        .iter()
        .filter(|member| voters.iter().any(|voter| voter.node == member.id))
        .filter_map(|member| Some((member.is_live(), ServerTags::of(member)?.expect)))
        .filter(|(_, expect)| *expect > 0)
        .max();
    let configured = if rules.min_quorum > 0 { rules.min_quorum } else { expected.map_or(0, |(_, expect)| expect) };
    configured as usize
}
