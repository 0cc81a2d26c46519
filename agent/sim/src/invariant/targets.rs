//! Every name that a DNS answer points to resolves at the same agent, with or without servers, and across restarts.

use crate::discovery::{Probe, ProbeResult};
use crate::{SECOND, Simulation};
use hickory_proto::op::ResponseCode;
use std::time::Duration;

/// How long a target may be missing around its node's removal or addition, in ns: two lookups see different states.
const LAG: u64 = 8 * SECOND;
/// The `max_stale` from which staleness is no excuse for a failure. Below it, one of two answers may be too old.
const UNLIMITED: Duration = Duration::from_secs(3600);

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let discovery = &sim.world.discovery;
    for probe @ Probe { begun, ended, conditions, .. } in &discovery.probes {
        let Some((ended, ProbeResult::Lookup { max_age, unresolved: Some((target, code)), .. })) = ended else {
            continue;
        };
        let is_excused = if *code == ResponseCode::ServFail {
            let needs_leader = *max_age < UNLIMITED || !probe.has_fallback;
            needs_leader && conditions.faultless.is_none_or(|since| since + LAG > *begun)
        } else {
            let node = String::from_utf8_lossy(target.iter().next().unwrap_or_default());
            let absences = discovery.timeline(|store| store.node(&node).is_none());
            absences
                .iter()
                .any(|period| period.value && period.from <= *ended && period.until.saturating_add(LAG) > *begun)
        };
        if !is_excused {
            return Err(format!("{target} does not resolve: {probe:?}"));
        }
    }
    Ok(())
}
