//! Announces, by a gossip tag, the problems (conditions) that keep this agent from writing to the catalog.
//!
//! Every member hears of each change of a tag. If all agents announced a problem that they share, such as overloaded
//! servers, that gossip would add to it. So a client agent waits for a random time, and stays silent if enough others
//! have announced the same.

use crate::host::{Host, perform, sleep};
use lictor_api::call::AgentAction;
use lictor_api::conditions::{self, Conditions};
use lictor_base::backoff::stretch;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::model::ConditionKind::{ServerConnection, ServerRefused};
use lictor_core::conditions::CONDITION_TAG;
use lictor_gossip::Member;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(2);
/// The bounds on the number of members that announce the same conditions, which is otherwise a quarter of all.
const ANNOUNCERS_MIN: usize = 3;
const ANNOUNCERS_MAX: usize = 16;
/// About the time that gossip takes to reach the members of a small cluster.
const GOSSIP_TIME: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Announcement {
    /// The tag as the other members have it.
    tag: String,
    /// When this agent may begin to announce conditions.
    due: Option<Instant>,
}

impl Announcement {
    /// Updates the tag, if there are other members to read it. Call it once in each `interval`.
    pub(super) async fn update<H: Host>(&mut self, host: &H, conditions: &Conditions, interval: Duration) {
        let has_others = host.local().members.len() > 1;
        let tag = if has_others { conditions::tag(&conditions.active(host.now())) } else { String::new() };
        let due = self.due.take();
        if tag == self.tag {
            return;
        }

        // Servers are few, and so are the agents that already have a tag.
        if self.tag.is_empty() && !host.facts().config.server && may_flood(&tag, host.local().members.len()) {
            if is_common(&host.local().members, &tag) {
                return;
            }
            let due = due.unwrap_or_else(|| host.now() + delay(host.local().members.len(), &mut host.rng()));
            if due.since(host.now()) >= interval {
                self.due = Some(due);
                return;
            }
            sleep(host, due.since(host.now())).await;
            if is_common(&host.local().members, &tag) {
                return;
            }
        }

        if perform(host, AgentAction::AnnounceConditions(tag.clone()), TIMEOUT).await {
            self.tag = tag;
        }
    }
}

/// Whether this tag could flood gossip: the cluster is large, or all conditions are of a kind that all agents share.
fn may_flood(tag: &str, members: usize) -> bool {
    let is_shared = |name| [ServerConnection, ServerRefused].iter().any(|kind| kind.name() == name);
    stretch(members) > 1 || tag.split(',').all(is_shared)
}

/// Whether enough live members have announced this tag.
fn is_common(members: &[Member], tag: &str) -> bool {
    let has_tag = |member: &&Member| member.is_live() && member.tags.get(CONDITION_TAG).is_some_and(|own| own == tag);
    members.iter().filter(has_tag).count() >= (members.len() / 4).clamp(ANNOUNCERS_MIN, ANNOUNCERS_MAX)
}

/// A random delay before an announcement. One member is expected in the first time step, and twice as many in each
/// further one. So the first few are heard before the rest is due, and the longest delay is logarithmic in `members`.
fn delay(members: usize, rng: &mut Rng) -> Duration {
    let step = GOSSIP_TIME * stretch(members);
    step * (1 + rng.below(members as u64)).ilog2() + rng.span(step)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_of_a_large_fleet_are_due_before_they_have_heard_of_the_first() {
        let mut rng = Rng::new(1);
        let mut delays = Vec::from_iter((0..10_000).map(|_| delay(10_000, &mut rng)));
        delays.sort_unstable();
        let heard = delays[ANNOUNCERS_MAX - 1] + Duration::from_secs(3);
        assert!(delays.partition_point(|delay| *delay < heard) < 100);
        assert!(delays[9_999] < Duration::from_secs(30));
    }
}
