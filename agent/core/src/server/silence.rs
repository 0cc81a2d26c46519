//! Failure detection for agents without gossip, by their contacts with the servers.
//!
//! Only what this leader has observed counts: a new contact shows that an agent is alive, and silence throughout the limit
//! that it has failed. Until then, the catalog stays as it is. So an election, a restore or a pause of the leader neither
//! fails nor revives a node. An agent that reports the loss of its address has failed too.
//!
//! `agent/dispatch/src/tasks/contacts.rs` collects the contacts.

use super::brake::{REPORT_GAP_MAX, Verdict};
use crate::contacts::SilenceReport;
use lictor_base::time::Instant;
use lictor_catalog::model::ConditionKind;
use lictor_catalog::{Index, Node, Store};
use std::collections::BTreeMap;
use std::time::Duration;
use uuid::Uuid;

/// Not replicated: a new leader begins anew.
#[derive(Debug, Default)]
pub(super) struct SilenceDetector {
    /// By ID and creation, so that a node which is registered anew inherits no verdict.
    nodes: BTreeMap<(Uuid, Index), Observation>,
    /// The first of the collections that have followed each other without a gap.
    started: Instant,
    collected_at: Instant,
    last_restore: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Observation {
    /// The last contact, or the start of the observation if that is later. Time without observation is added.
    silent_since: Instant,
    verdict: Verdict,
}

impl SilenceDetector {
    /// Returns the agents whose verdict has changed.
    pub(super) fn update(&mut self, report: &SilenceReport, store: &Store) -> Vec<Uuid> {
        let now = report.collected_at;
        let elapsed = now.since(self.collected_at);
        let unobserved = if report.limit.is_some() { Duration::ZERO } else { elapsed };
        if elapsed > REPORT_GAP_MAX || self.last_restore != store.last_restore() {
            self.nodes.clear();
        }
        if self.nodes.is_empty() {
            self.started = now;
        }
        self.collected_at = now;
        self.last_restore = store.last_restore();
        let limit = report.limit.filter(|limit| now.since(self.started) >= *limit + report.reconnection_delay);

        let mut rejudged = Vec::new();
        let mut nodes = Vec::with_capacity(report.contacts.len());
        for (node, contact) in &report.contacts {
            let Some(id) = node.id else { continue };
            let key = (id, node.create_index);
            let first = Observation { silent_since: now, verdict: Verdict::Undecided };
            let old = self.nodes.get(&key).copied().unwrap_or(first);
            let silent_since = now.min(old.silent_since + unobserved).max(contact.unwrap_or_default());
            // It may reach the servers from another address, while callers get the one that it has lost.
            let has_lost_address =
                store.conditions_of(&node.name).any(|one| one.kind() == Some(ConditionKind::AddressLost));
            // An older contact, as from a server that was cut off, may be that of an agent which has died since.
            let verdict = if has_lost_address {
                Verdict::Failed
            } else if contact.is_some_and(|contact| now.since(contact) <= REPORT_GAP_MAX) {
                Verdict::Alive
            } else if limit.is_some_and(|limit| now.since(silent_since) >= limit) {
                Verdict::Failed
            } else {
                old.verdict
            };
            if verdict != old.verdict {
                rejudged.push(id);
            }
            nodes.push((key, Observation { silent_since, verdict }));
        }
        self.nodes = BTreeMap::from_iter(nodes);
        rejudged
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
    use std::ops::RangeInclusive;
    use std::sync::Arc;

    const LIMIT: Option<Duration> = Some(Duration::from_secs(30));

    fn node() -> Node {
        Node { id: Some(Uuid::from_u128(1)), ..Node::default() }
    }

    /// The verdict after a report in each of these seconds.
    fn observe(
        detector: &mut SilenceDetector,
        seconds: RangeInclusive<u64>,
        contact: Option<u64>,
        limit: Option<Duration>,
    ) -> Verdict {
        let at = |second| Instant::BOOT + Duration::from_secs(second);
        let store = Store::default();
        for second in seconds {
            let contacts = vec![(Arc::new(node()), contact.map(at))];
            detector.update(&SilenceReport::new(at(second), contacts, limit, Duration::from_secs(2)), &store);
        }
        detector.verdict(&node(), &store)
    }

    #[test]
    fn only_observed_silence_fails_an_agent() {
        let detector = &mut SilenceDetector::default();
        assert_eq!(observe(detector, 100..=129, Some(80), LIMIT), Verdict::Undecided);
        assert_eq!(observe(detector, 140..=159, None, LIMIT), Verdict::Undecided, "the leader was paused");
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
