//! Decides when a machine has finished moving to lictor, which is the operator's signal to move the next.

use super::plan::{ClusterState, Plan};
use lictor_base::time::Instant;
use lictor_catalog::model::ConditionKind;
use lictor_catalog::{Check, Status, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a mirror must stay complete, since an agent registers its services shortly after its node.
const SETTLING_TIME: Duration = Duration::from_secs(2);
/// Maximum wait for a moved machine's instances and first check results. An instance may be gone on purpose, and a
/// check that fails without an output looks like one that has not run.
const START_MAX: Duration = Duration::from_secs(30);
/// How long a moved machine is reported as a problem while its instances are missing or refused.
const PROBLEM_MAX: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Arrivals {
    /// How many instances each of Consul's members has last had.
    instances: BTreeMap<String, usize>,
    /// The machines that are moving to lictor.
    moving: BTreeMap<String, Arrival>,
}

#[derive(Clone, Copy)]
struct Arrival {
    /// How many instances the machine had in Consul.
    instances: usize,
    /// When the machine last had no mirror in Consul. `incomplete` is when that mirror was last incomplete.
    missing: Instant,
    incomplete: Instant,
}

impl Arrivals {
    /// Marks lictor's machines as still moving, from when Consul has no mirror of them until the mirror has settled.
    pub(super) fn separate(&mut self, plan: &mut Plan, consul: &ClusterState, lictor: &Store, now: Instant) {
        let written: BTreeSet<&str> = plan.actions.iter().map(|(_, name, _)| &**name).collect();
        let former = std::mem::take(&mut self.moving);
        for name in &plan.machines.lictor {
            let has_mirror = consul.store.node(name).is_some_and(|node| node.is_mirror());
            let mut arrival = match former.get(name) {
                Some(arrival) => *arrival,
                None if has_mirror => continue,
                None => Arrival { instances: self.instances.remove(name).unwrap_or(0), missing: now, incomplete: now },
            };
            if !has_mirror {
                arrival.missing = now;
            }

            let age = now.since(arrival.missing);
            let count = lictor.services_of(name).count();
            let is_starting = count < arrival.instances || lictor.checks_of(name).any(|check| awaits_result(check));
            let is_refused = lictor
                .conditions_of(name)
                .any(|condition| condition.kind() == Some(ConditionKind::RegistrationRefused));
            let is_failing =
                age < PROBLEM_MAX && (is_refused || (age >= START_MAX && count == 0 && arrival.instances > 0));
            if is_failing {
                plan.problems.push(format!(
                    "{name} runs lictor, but has not registered its services: run `lictor doctor` there"
                ));
            }

            if !has_mirror || written.contains(name.as_str()) || is_failing || (is_starting && age < START_MAX) {
                arrival.incomplete = now;
            }
            if now.since(arrival.incomplete) < SETTLING_TIME {
                self.moving.insert(name.clone(), arrival);
            }
        }
        plan.machines.moving = plan.machines.lictor.extract_if(.., |name| self.moving.contains_key(name)).collect();

        self.instances.retain(|name, _| consul.members.contains_key(name.as_str()));
        for name in plan.machines.consul.iter().filter(|name| consul.store.node(name).is_some()) {
            self.instances.insert(name.clone(), consul.store.services_of(name).count());
        }
    }
}

/// Whether the agent has yet to run a check for the first time.
fn awaits_result(check: &Check) -> bool {
    check.status == Status::Critical && check.output.is_empty() && !matches!(check.kind.as_str(), "" | "ttl")
}
