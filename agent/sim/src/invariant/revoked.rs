//! A token that was deleted, or removed by a restore, is refused after its TTL by every agent that reaches a leader.
//! The TTL counts from when the leader could acknowledge that. A token that has existed for that long is accepted.

use crate::discovery::ProbeResult;
use crate::production::TOKEN_TTL;
use crate::task::nanos;
use crate::{MS, Simulation};
use std::collections::BTreeMap;

/// The time allowed beyond the token TTL, in ns, for clock drift and the workload's sampling interval.
const ALLOWANCE: u64 = 200 * MS;

pub(super) fn check(sim: &Simulation) -> Result<(), String> {
    let discovery = &sim.world.discovery;
    let mut timelines = BTreeMap::new();
    for probe in &discovery.probes {
        let Some((ended, ProbeResult::Token { token, target, status, is_empty })) = &probe.ended else { continue };
        let accessor = token.accessor();
        let timeline = timelines
            .entry(accessor)
            .or_insert_with(|| discovery.timeline(|store| store.acl().token(accessor).is_some()));
        let cached_at = probe.begun.saturating_sub(nanos(TOKEN_TTL) + ALLOWANCE);
        let Some(exists) = timeline.iter().find(|period| period.from <= cached_at && *ended < period.until) else {
            continue;
        };
        let held = |since: Option<u64>| since.is_some_and(|since| since <= cached_at);
        let is_revoked = || !exists.value && held(discovery.acknowledged_at(exists.from));
        // Where a lookup times out, `down_policy = "deny"` grants nothing, which leaves a list empty.
        let is_accepted = *status == 200 && (probe.has_fallback || !is_empty);
        if is_accepted && held(probe.conditions.reaches_leader) && is_revoked() {
            return Err(format!("{target} accepts a token that is gone since {} ms: {probe:?}", exists.from / MS));
        }
        if exists.value && *status == 403 && held(probe.conditions.faultless) {
            return Err(format!("{target} refuses a token that exists since {} ms: {probe:?}", exists.from / MS));
        }
    }
    Ok(())
}
