//! Decides when a machine has moved, which is the operator's signal to move the next.

use super::plan::Plan;
use lictor_base::time::Instant;
use lictor_catalog::{Check, Status, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// An agent registers its services shortly after its node.
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// A check that fails without an output looks like one that has not run.
const FIRST_RESULT_MAX: Duration = Duration::from_secs(30);

/// The machines that are moving to lictor.
#[derive(Default)]
pub(super) struct Arrivals(BTreeMap<String, Arrival>);

#[derive(Clone, Copy)]
struct Arrival {
    /// When it last had no mirror, and when that was last incomplete.
    missing: Instant,
    incomplete: Instant,
}

impl Arrivals {
    /// Lists lictor's machines as moving from a pass that finds no mirror until their mirrors have settled.
    pub(super) fn separate(&mut self, plan: &mut Plan, consul: &Store, lictor: &Store, now: Instant) {
        let written: BTreeSet<&str> = plan.actions.iter().map(|(_, name, _)| &**name).collect();
        let former = std::mem::take(&mut self.0);
        for name in &plan.machines.lictor {
            let is_incomplete = |arrival: Arrival| {
                written.contains(name.as_str())
                    || (now.since(arrival.missing) < FIRST_RESULT_MAX
                        && lictor.checks_of(name).any(|check| awaits_result(check)))
            };
            let arrival = match former.get(name).copied() {
                _ if !consul.node(name).is_some_and(|node| node.is_mirror()) => {
                    Arrival { missing: now, incomplete: now }
                }
                Some(arrival) if is_incomplete(arrival) => Arrival { incomplete: now, ..arrival },
                Some(arrival) if now.since(arrival.incomplete) < SETTLING_TIME => arrival,
                _ => continue,
            };
            self.0.insert(name.clone(), arrival);
        }
        plan.machines.moving = plan.machines.lictor.extract_if(.., |name| self.0.contains_key(name)).collect();
    }
}

/// Whether the agent has yet to run a check for the first time.
fn awaits_result(check: &Check) -> bool {
    check.status == Status::Critical && check.output.is_empty() && !matches!(check.kind.as_str(), "" | "ttl")
}
