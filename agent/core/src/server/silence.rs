//! Failure detection for agents without gossip, by their contacts with the servers.
//!
//! Only what a leader has observed counts: a new contact shows that an agent is alive, and silence throughout the limit
//! that it has failed. Until then, the catalog stays as it is. So an election, a restore or a pause of the leader neither
//! fails nor revives a node. An agent that reports the loss of its address has failed too.
//!
//! A leader continues its counts after a pause, and those of its predecessor's [`Suspects`], so that neither repeated pauses
//! nor elections keep a dead node alive.
//! While servers turn connections away, a live agent may be silent, and the counts advance slowly.
//!
//! `agent/dispatch/src/tasks/contacts.rs` collects the contacts, and passes the suspects to the other servers.

use super::brake::{REPORT_GAP_MAX, Verdict};
use super::reconcile::serf_health;
use crate::contacts::{SilenceReport, Suspects};
use lictor_base::time::Instant;
use lictor_catalog::model::ConditionKind;
use lictor_catalog::{Index, Node, Status, Store};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// Factor by which silence counts more slowly while servers are overloaded. It still counts: an overload may never end.
const OVERLOAD_FACTOR: u32 = 10;

/// Detects failed agents without gossip, from what this leader has observed. Not replicated.
#[derive(Debug, Default)]
pub(super) struct SilenceDetector {
    /// The observations by node ID and creation index, so that a node that is registered anew inherits no verdict.
    nodes: BTreeMap<(Uuid, Index), Observation>,
    /// How long this leader has received reports without a gap. Like silence, it counts more slowly in an overload.
    observed: Duration,
    collected_at: Instant,
    last_restore: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Observation {
    /// How long the agent has counted as silent since its last contact.
    silence: Duration,
    /// Whether the agent is silent but not yet failed in the catalog, so that a new leader must inherit `silence`.
    is_suspect: bool,
    verdict: Verdict,
}

impl SilenceDetector {
    /// Updates the verdicts from a report, and returns the agents whose verdict has changed.
    pub(super) fn update(&mut self, report: &SilenceReport, store: &Store) -> Vec<Uuid> {
        let now = report.collected_at;
        if self.last_restore != store.last_restore() {
            self.nodes.clear();
        }
        let is_first = self.nodes.is_empty();
        let gap = now.since(if is_first { report.suspected_at } else { self.collected_at });
        let elapsed = if gap > REPORT_GAP_MAX { Duration::ZERO } else { gap };
        let slowed = if report.is_overloaded { elapsed / OVERLOAD_FACTOR } else { elapsed };
        let counted = if report.limit.is_some() { slowed } else { Duration::ZERO };
        self.observed = if is_first || gap > REPORT_GAP_MAX { Duration::ZERO } else { self.observed + slowed };
        let inherited = if is_first { BTreeMap::from_iter(report.suspects.iter().copied()) } else { BTreeMap::new() };
        self.collected_at = now;
        self.last_restore = store.last_restore();

        let mut rejudged = Vec::new();
        let mut nodes = Vec::with_capacity(report.contacts.len());
        for (node, contact) in &report.contacts {
            let Some(id) = node.id else { continue };
            let key = (id, node.create_index);
            let old = self.nodes.get(&key);
            let old_verdict = old.map_or(Verdict::Undecided, |old| old.verdict);
            let old_silence = old.map(|old| &old.silence).or_else(|| inherited.get(&id));
            let contact_age = contact.map_or(Duration::MAX, |contact| now.since(contact));
            let silence = old_silence.map_or(Duration::ZERO, |old| old.saturating_add(counted)).min(contact_age);
            // Only a recent contact proves life: an old one, as from a partitioned server, may predate a crash.
            let is_heard = contact_age <= REPORT_GAP_MAX;
            let exceeds = |limit| silence >= limit && silence.max(self.observed) >= limit + report.reconnection_delay;
            // An agent that has lost its advertised address fails, even if it reaches the servers from another one.
            let has_lost_address =
                store.conditions_of(&node.name).any(|condition| condition.kind() == Some(ConditionKind::AddressLost));
            let verdict = if has_lost_address {
                Verdict::Failed
            } else if is_heard {
                Verdict::Alive
            } else if report.limit.is_some_and(exceeds) {
                Verdict::Failed
            } else {
                old_verdict
            };
            if verdict != old_verdict {
                rejudged.push(id);
            }
            let is_critical = || serf_health(store, &node.name) == Some(Status::Critical);
            let is_suspect = !is_heard && (verdict != Verdict::Failed || !is_critical());
            nodes.push((key, Observation { silence, is_suspect, verdict }));
        }
        self.nodes = BTreeMap::from_iter(nodes);
        rejudged
    }

    pub(super) fn suspects(&self) -> Suspects {
        let suspects = self.nodes.iter().filter(|(_, node)| node.is_suspect);
        suspects.map(|((id, _), node)| (*id, node.silence)).collect()
    }

    pub(super) fn verdict(&self, node: &Node, store: &Store) -> Verdict {
        match node.id.and_then(|id| self.nodes.get(&(id, node.create_index))) {
            Some(observation) if self.last_restore == store.last_restore() => observation.verdict,
            _ => Verdict::Undecided,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::{Check, Command, Entry, Register};
    use std::ops::RangeInclusive;
    use std::sync::Arc;

    const LIMIT: Option<Duration> = Some(Duration::from_secs(30));

    fn node() -> Node {
        Node { id: Some(Uuid::from_u128(1)), name: "silent".into(), address: "10.0.0.1".to_owned(), ..Node::default() }
    }

    fn report(second: u64, contact: Option<u64>, limit: Option<Duration>) -> SilenceReport {
        let at = |second| Instant::BOOT + Duration::from_secs(second);
        SilenceReport::new(at(second), vec![(Arc::new(node()), contact.map(at))], limit, Duration::from_secs(2))
    }

    /// The verdict after a report in each of these seconds.
    fn observe(
        detector: &mut SilenceDetector,
        seconds: RangeInclusive<u64>,
        contact: Option<u64>,
        limit: Option<Duration>,
    ) -> Verdict {
        let store = Store::default();
        for second in seconds {
            detector.update(&report(second, contact, limit), &store);
        }
        detector.verdict(&node(), &store)
    }

    #[test]
    fn only_observed_silence_fails_an_agent() {
        let detector = &mut SilenceDetector::default();
        assert_eq!(observe(detector, 100..=110, Some(80), LIMIT), Verdict::Undecided);
        assert_eq!(observe(detector, 150..=159, None, LIMIT), Verdict::Undecided, "the leader was paused");
        assert_eq!(observe(detector, 160..=200, None, None), Verdict::Undecided, "a server's contacts are missing");
        assert_eq!(observe(detector, 201..=210, None, LIMIT), Verdict::Undecided);
        assert_eq!(observe(detector, 211..=211, None, LIMIT), Verdict::Failed);
    }

    #[test]
    fn one_contact_does_not_end_the_time_for_reconnecting() {
        let detector = &mut SilenceDetector::default();
        assert_eq!(observe(detector, 100..=131, Some(100), LIMIT), Verdict::Alive);
        assert_eq!(observe(detector, 132..=132, None, LIMIT), Verdict::Failed);
    }

    #[test]
    fn an_overload_makes_a_failure_take_ten_times_as_long() {
        let detector = &mut SilenceDetector::default();
        let store = Store::default();
        let failed_at = (100..1000).find(|second| {
            detector.update(&report(*second, None, LIMIT).with_overload(true), &store);
            detector.verdict(&node(), &store) == Verdict::Failed
        });
        assert_eq!(failed_at, Some(100 + 320));
    }

    #[test]
    fn a_leader_continues_the_count_of_its_predecessor_unless_it_knows_a_contact() {
        let store = Store::default();
        let predecessor = &mut SilenceDetector::default();
        observe(predecessor, 100..=120, None, LIMIT);
        for (contact, expected) in [(None, Verdict::Failed), (Some(122), Verdict::Undecided)] {
            let detector = &mut SilenceDetector::default();
            detector.update(
                &report(130, contact, LIMIT).with_suspects(predecessor.suspects(), predecessor.collected_at),
                &store,
            );
            assert_eq!(observe(detector, 131..=141, contact, LIMIT), Verdict::Undecided);
            assert_eq!(observe(detector, 142..=142, contact, LIMIT), expected);
        }
        observe(predecessor, 121..=121, Some(121), LIMIT);
        assert_eq!(predecessor.suspects(), []);
    }

    #[test]
    fn a_failed_agent_stays_a_suspect_until_its_node_is_critical() {
        let predecessor = &mut SilenceDetector::default();
        assert_eq!(observe(predecessor, 100..=132, None, LIMIT), Verdict::Failed);
        let mut store = Store::default();
        let mut leader = SilenceDetector::default();
        leader
            .update(&report(133, None, LIMIT).with_suspects(predecessor.suspects(), predecessor.collected_at), &store);
        assert_eq!(leader.verdict(&node(), &store), Verdict::Failed, "the predecessor's write was lost");

        let checks = vec![Check::serf_health(&node().name, Status::Critical)];
        let command = Command::Register(Box::new(Register { node: node(), checks, ..Register::default() }));
        store.apply(Index(2), &Entry { time_ms: 0, id: 0, command });
        leader.update(&report(134, None, LIMIT), &store);
        assert_eq!(leader.suspects(), []);
    }

    #[test]
    fn leaders_that_make_one_collection_each_fail_a_dead_agent_in_time() {
        let store = Store::default();
        let mut leader = SilenceDetector::default();
        let failed_at = (100..1000).find(|second| {
            let predecessor = std::mem::take(&mut leader);
            let report = report(*second, None, LIMIT).with_suspects(predecessor.suspects(), predecessor.collected_at);
            leader.update(&report, &store);
            leader.verdict(&node(), &store) == Verdict::Failed
        });
        assert_eq!(failed_at, Some(100 + 32));
    }

    #[test]
    fn only_a_new_contact_revives_an_agent() {
        let detector = &mut SilenceDetector::default();
        assert_eq!(observe(detector, 90..=99, None, LIMIT), Verdict::Undecided);
        assert_eq!(observe(detector, 100..=129, Some(100), LIMIT), Verdict::Alive);
        assert_eq!(observe(detector, 130..=130, None, LIMIT), Verdict::Failed);
        assert_eq!(observe(detector, 131..=131, Some(120), LIMIT), Verdict::Failed);
        let successor = Node { create_index: Index(9), ..node() };
        assert_eq!(detector.verdict(&successor, &Store::default()), Verdict::Undecided);
        assert_eq!(observe(detector, 132..=132, Some(131), LIMIT), Verdict::Alive);
    }
}
