//! The brake on mass failures. When many agents fail in gossip at once, the fault may be in gossip itself. The leader
//! then marks only those that have also stopped talking to the servers.
//!
//! Time counts only as far as the servers' contacts have been collected, so that a missing report never passes for
//! silence.
//!
//! `mass_failure_brake` enables it, and `agent/dispatch/src/tasks/contacts.rs` collects the contacts.

use super::roster::Roster;
use lictor_base::time::Instant;
use lictor_catalog::model::{Condition, ConditionKind, SERF_HEALTH};
use lictor_catalog::{Node, Status, Store};
use lictor_gossip::{Member, MemberStatus};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use uuid::Uuid;

/// A mass failure is the failure of at least this many agents, and of over one in [`FLEET_SHARE`], within [`WINDOW`].
const FAILURES_MIN: usize = 5;
const FLEET_SHARE: usize = 10;
const WINDOW: Duration = Duration::from_secs(60);
/// Time that an agent in a mass failure gets to contact a server. Collecting the contacts adds up to 2 s.
const GRACE: Duration = Duration::from_secs(7);
/// How long such an agent may be silent after a contact, before it counts as failed.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// `SILENCE_MAX` per member in a large cluster, where an agent without a subscription polls every 2 ms per member.
const SILENCE_PER_MEMBER: Duration = Duration::from_micros(2200);
/// Longest normal gap between two reports of contacts. A longer one means that the leader itself was paused.
pub(super) const REPORT_GAP_MAX: Duration = Duration::from_secs(5);

/// The leader's judgement of an agent that is not alive in gossip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Verdict {
    #[default]
    Failed,
    Undecided,
    Alive,
}

/// An agent that is suspect, dead or unknown in gossip.
#[derive(Debug, Default)]
struct Absence {
    since: Instant,
    /// When the agent failed; `None` while it is only suspect.
    failed_at: Option<Instant>,
    /// Whether the brake applies to the agent. It does until the agent is alive in gossip again.
    is_doubted: bool,
    grace_end: Instant,
    /// The agent's last contact with a server after `since`.
    contact: Option<Instant>,
    verdict: Verdict,
}

/// The leader's record of failed agents. Not replicated: failures that the catalog lacks are new to a new leader.
#[derive(Debug, Default)]
pub(super) struct Brake {
    /// The members whose status the next update has to read.
    pub(super) changed: BTreeSet<Uuid>,
    absences: BTreeMap<Uuid, Absence>,
    /// The failures within [`WINDOW`], also of agents that have returned.
    failures: BTreeMap<Uuid, Instant>,
    /// When the last collection of contacts began. Without any, the brake is off.
    collected_at: Option<Instant>,
    /// Whether the previous leader has reported an ongoing mass failure.
    is_inherited: bool,
}

impl Brake {
    /// Begins a new term as the leader.
    pub(super) fn restart(&mut self, members: &[Member], store: &Store) {
        let servers = members.iter().filter(|member| member.is_server());
        let mut conditions = servers.flat_map(|server| store.conditions_of(&server.name));
        let is_inherited = conditions.any(|condition| condition.kind() == Some(ConditionKind::MassFailure));
        *self = Self { collected_at: self.collected_at, is_inherited, ..Self::default() };
    }

    /// Takes the agents' last contacts with any server, as of `collected_at`.
    pub(super) fn add_contacts(&mut self, collected_at: Instant, contacts: &[(Uuid, Instant)]) {
        let previous = self.collected_at.replace(collected_at);
        if previous.is_some_and(|previous| collected_at.since(previous) > REPORT_GAP_MAX) {
            for absence in self.absences.values_mut().filter(|absence| absence.verdict != Verdict::Failed) {
                absence.grace_end = collected_at + GRACE;
            }
        }
        for &(id, contact) in contacts {
            if let Some(absence) = self.absences.get_mut(&id).filter(|absence| contact > absence.since) {
                absence.contact = absence.contact.max(Some(contact));
            }
        }
    }

    /// Updates the verdicts, and returns the agents whose verdict has changed. `unknown`: the nodes that gossip has not
    /// known for so long that they are about to turn critical.
    pub(super) fn update(
        &mut self,
        now: Instant,
        unix_ms: u64,
        members: &Roster,
        unknown: &[Uuid],
        store: &Store,
    ) -> Vec<Uuid> {
        let Some(collected_at) = self.collected_at else { return Vec::new() };
        let silence_max = SILENCE_MAX.max(SILENCE_PER_MEMBER * u32::try_from(members.len()).unwrap_or(u32::MAX));
        for id in unknown {
            self.note_absence(*id, true, now, unix_ms, store);
        }

        let changed = std::mem::take(&mut self.changed);
        for member in changed.iter().chain(unknown).filter_map(|id| members.get(*id)) {
            match member.status {
                MemberStatus::Alive | MemberStatus::Left => drop(self.absences.remove(&member.id)),
                status => self.note_absence(member.id, status == MemberStatus::Dead, now, unix_ms, store),
            }
        }
        let is_recent = |absence: &Absence| absence.failed_at.is_none_or(|at| now.since(at) < WINDOW);
        self.absences
            .retain(|id, absence| (absence.is_doubted || is_recent(absence)) && member_node(store, *id).is_some());
        self.failures.retain(|_, at| now.since(*at) < WINDOW);

        if self.is_inherited {
            // These agents were lost under the previous leader, so their contacts before this term count.
            for absence in self.absences.values_mut().filter(|absence| absence.failed_at == Some(now)) {
                absence.since = now - silence_max;
            }
        }
        let is_mass_failure = std::mem::take(&mut self.is_inherited) || self.exceeds_threshold(members);
        let doubts = is_mass_failure || self.holds();
        let mut rejudged = Vec::new();
        for (id, absence) in &mut self.absences {
            absence.is_doubted |= doubts;
            // A single failure during an earlier mass failure has no grace.
            if is_mass_failure && let Some(failed_at) = absence.failed_at {
                absence.grace_end = absence.grace_end.max(failed_at + GRACE);
            }
            let verdict = match absence.contact {
                Some(contact) if collected_at < contact + silence_max => Verdict::Alive,
                _ if collected_at < absence.grace_end => Verdict::Undecided,
                _ => Verdict::Failed,
            };
            if std::mem::replace(&mut absence.verdict, verdict) != verdict {
                rejudged.push(*id);
            }
        }
        rejudged
    }

    fn note_absence(&mut self, id: Uuid, has_failed: bool, now: Instant, unix_ms: u64, store: &Store) {
        if self.absences.get(&id).is_some_and(|absence| absence.failed_at.is_some()) {
            return;
        }
        let Some(age) = failure_age(id, unix_ms, store).filter(|age| *age < WINDOW) else { return };
        let absence = self.absences.entry(id).or_insert_with(|| Absence { since: now, ..Absence::default() });
        if has_failed {
            absence.failed_at = Some(now - age);
            self.failures.insert(id, now - age);
        }
    }

    /// Whether the failures amount to a mass failure. Suspects count too, or its first agents would turn critical.
    fn exceeds_threshold(&self, members: &Roster) -> bool {
        let earlier = self.absences.iter().filter(|(id, _)| !self.failures.contains_key(id));
        let suspects = earlier.filter(|(_, absence)| absence.failed_at.is_none()).count();
        let failures = self.failures.len() + suspects;
        let fleet = || {
            let spared = self.absences.keys().filter(|id| self.verdict(**id) == Verdict::Alive);
            let absent: BTreeSet<_> = self.failures.keys().chain(spared).collect();
            let absent = absent.into_iter().filter_map(|id| members.get(*id)).filter(|member| !member.is_live());
            members.live_count() + absent.count()
        };
        failures >= FAILURES_MIN && failures * FLEET_SHARE > fleet()
    }

    /// Whether the brake currently keeps an agent that has failed in gossip from turning critical.
    fn holds(&self) -> bool {
        self.absences.values().any(|absence| absence.failed_at.is_some() && absence.verdict != Verdict::Failed)
    }

    pub(super) fn verdict(&self, id: Uuid) -> Verdict {
        self.absences.get(&id).map_or(Verdict::Failed, |absence| absence.verdict)
    }

    /// The agents to which the brake applies, and whose contacts must therefore be collected.
    pub(super) fn doubted(&self) -> Vec<Uuid> {
        self.absences.iter().filter(|(_, absence)| absence.is_doubted).map(|(id, _)| *id).collect()
    }

    pub(super) fn condition(&self) -> Option<Condition> {
        let detail = "over a tenth of the agents failed in gossip within a minute, so the leader does not mark those \
                      that still reach a server; `lictor members` lists them as failed";
        self.holds().then(|| Condition::new(ConditionKind::MassFailure, detail))
    }
}

/// The node of a member, unless its agent has stopped gossiping on purpose.
fn member_node(store: &Store, id: Uuid) -> Option<&Node> {
    store.node_by_id(id).map(|node| &**node).filter(|node| !node.is_without_gossip())
}

/// How long the catalog has shown a node as failed: zero if it does not; `None` if the node or that time is unknown.
fn failure_age(id: Uuid, unix_ms: u64, store: &Store) -> Option<Duration> {
    let node = member_node(store, id)?;
    if store.check(&node.name, SERF_HEALTH).is_none_or(|check| check.status != Status::Critical) {
        return Some(Duration::ZERO);
    }
    Some(Duration::from_millis(unix_ms.abs_diff(store.status_since_ms(&node.name, SERF_HEALTH)?)))
}
