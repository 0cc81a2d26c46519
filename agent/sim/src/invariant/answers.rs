//! Each DNS answer is a state that the catalog had, is within `max_stale`, and is current once faults end. The answers
//! of one client agent process never go back in time. An answer in an outage or during a withdrawal may differ in the agent's
//! own instances, and an incomplete one has no others. A stale one may omit nodes that the catalog has removed since.

use crate::discovery::{Period, Probe, ProbeResult, SERVICES};
use crate::dns::{self, Basis, Instances, Resolution};
use crate::task::nanos;
use crate::{SECOND, Simulation};
use std::collections::BTreeMap;

/// The staleness allowed beyond `max_stale`, in ns. A server may follow a deposed leader, as in [`super::stale`], and a
/// leader with a slow disk may trail its followers by a write that is not acknowledged yet.
const ALLOWANCE: u64 = 2 * SECOND;
/// The time without faults after which every query must succeed, with an answer of at most [`CURRENT`] age.
const CONVERGED_AFTER: u64 = 8 * SECOND;
const CURRENT: u64 = SECOND / 2;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let discovery = &sim.world.discovery;
    for (name, _) in SERVICES {
        let timeline = discovery.timeline(|store| dns::expected(store, name));
        // For each process: when each answer was given, and the earliest period of `timeline` that matches it.
        let mut given: BTreeMap<(usize, u64), Vec<(u64, usize)>> = BTreeMap::new();
        for probe in &discovery.probes {
            let Some((ended, ProbeResult::Lookup { service, max_age, resolution, .. })) = &probe.ended else {
                continue;
            };
            let converged = probe.conditions.faultless.is_some_and(|since| since + CONVERGED_AFTER <= probe.begun);
            let resolution = match resolution {
                _ if *service != name => continue,
                Some(Resolution { basis: Basis::Stale | Basis::Incomplete, .. }) if converged => {
                    return Err(format!("a stale answer without a fault: {probe:?}"));
                }
                Some(resolution) => resolution,
                None if converged => return Err(format!("SERVFAIL without a fault: {probe:?}")),
                None => continue,
            };
            let max_age = if converged { CURRENT } else { nanos(*max_age).saturating_add(ALLOWANCE) };
            let given = given.entry((probe.node, probe.life)).or_default();
            let earlier = given.iter().filter(|(ended, _)| *ended <= probe.begun).map(|(_, period)| *period).max();
            // Servers may go back in time: one that cannot write uses the leader's rows only while it reaches it.
            let earlier = earlier.filter(|_| !sim.world.nodes[probe.node].server);
            let known = &timeline[..timeline.partition_point(|period| period.from <= *ended)];
            let others = |instances: &Instances| -> Instances {
                instances.iter().filter(|(node, _)| !probe.node_name.eq_ignore_ascii_case(node)).cloned().collect()
            };
            let is_removed = |node: &str, since: u64| {
                let mut states = discovery.states.values();
                states.any(|(published, store)| (since..=*ended).contains(published) && store.node(node).is_none())
            };
            let explains = |state: &Period<Instances>| match resolution.basis {
                Basis::Current => state.value == resolution.instances,
                Basis::Corrected => others(&state.value) == others(&resolution.instances),
                Basis::Stale => {
                    let [listed, given] = [&state.value, &resolution.instances].map(others);
                    given.is_subset(&listed) && listed.difference(&given).all(|(node, _)| is_removed(node, state.until))
                }
                Basis::Incomplete => others(&resolution.instances).is_empty(),
            };
            let period = locate(known, explains, probe, earlier.unwrap_or(0), max_age);
            given.push((*ended, period.map_err(|problem| format!("an answer {problem}: {probe:?}"))?));
        }
    }
    Ok(())
}

/// The first period from `earliest` on that explains an answer.
fn locate(
    timeline: &[Period<Instances>],
    explains: impl Fn(&Period<Instances>) -> bool,
    probe: &Probe,
    earliest: usize,
    max_age: u64,
) -> Result<usize, &'static str> {
    let mut problem = "was never true";
    for (position, period) in timeline.iter().enumerate().filter(|(_, period)| explains(period)) {
        if position < earliest {
            problem = "goes back in time";
        } else if period.until.saturating_add(max_age) < probe.begun {
            problem = "is too old";
        } else {
            return Ok(position);
        }
    }
    Err(problem)
}
