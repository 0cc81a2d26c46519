//! The balancing policy. It has no I/O, and gets the time and its randomness from the caller.
//!
//! [`Balancer::pick`] draws two instances by weight. It takes the first, unless the second is less loaded or clearly
//! faster. So idle instances get traffic in proportion to their weights, and noise in their latencies does not matter.
//! An instance that is lighter than others, such as a canary, must not earn traffic by being fast. So if one of the two is
//! lighter, the first is kept unless it is clearly slower than it used to be, or than half of the total weight.
//!
//! Each pick must be followed by [`Balancer::release`], and may be followed by [`Balancer::report`] before that.
//!
//! An instance with five failures in a row is ejected, and is a *suspect* until it serves again. After the ejection it
//! is *on trial*: it gets single requests, apart in time and at random turns, so that bad requests fail at the others too.
//! If it then fails five more times while the others serve, [`Balancer::results`] names it for a vote.

mod budget;
mod instance;
mod member;
mod results;
#[cfg(test)]
mod tests;

pub(crate) use budget::RetryBudget;
pub(crate) use instance::{Address, Instance};
pub(crate) use results::{Averages, Fault, Results};

use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use member::{Member, Suspicion};
use results::RecentAttempts;
use std::collections::BTreeMap;
use std::time::Duration;

/// How often the weights of ramping instances and the ends of ejections take effect.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// Latencies within this factor of each other count as equal.
const LATENCY_TOLERANCE: f64 = 2.0;

/// Error rates within this distance of each other count as equal.
const ERROR_TOLERANCE: f64 = 0.15;
/// An abandoned request counts as hung after this multiple of the usual latency, but not before `HANG_MIN`.
const HANG_FACTOR: u32 = 4;
const HANG_MIN: Duration = Duration::from_millis(100);
/// How long an outcome stays relevant for judging later ones.
const OUTCOME_LIFETIME: Duration = Duration::from_secs(60);

/// Maximum number of other picks between two requests to instances on trial after an ejection.
const TRIAL_GAP_MAX: u64 = 3;

/// Identifies an instance for as long as it stays in the balancer's list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberId(u64);

/// The result of a request or of a connection attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Success(Duration),
    /// A streamed response or a TCP connection has begun after this time. Another outcome follows.
    Started(Duration),
    /// The streamed response or the TCP connection has ended without an error.
    Finished,
    /// An end that is normal for some protocols, and a fault for others: the instance has sent something, perhaps "too
    /// many clients", and closed first; or the client has closed without a response.
    Inconclusive,
    /// The instance works, but has not served the request, as with 429. This ejects nothing.
    Error,
    /// The attempt has failed. It gives no latency sample, so that an instance that fails fast attracts no traffic.
    Failure(Fault),
    /// The client gave up after this time, which is a lower bound of the latency.
    Abandoned(Duration),
    /// The client gave up within a stream. This counts only for upstreams whose exchanges usually complete, unlike
    /// watches and one-way protocols.
    Stalled(Duration),
}

/// A member that may be picked. A random number in `start..start + weight` selects it.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    member: usize,
    start: u64,
    weight: u64,
}

/// Statistics of the candidates, used to keep an instance with a low weight from exceeding its share.
#[derive(Clone, Copy, Debug)]
struct Weighting {
    heaviest: u16,
    /// The median latency of the candidates by weight, in seconds.
    median_latency: f64,
}

/// The instances of one upstream, each with a value `T` of the caller.
pub(crate) struct Balancer<T> {
    /// Sorted by id.
    members: Vec<Member<T>>,
    next_id: u64,
    zone: String,
    slow_start: Duration,
    /// The members that may be picked now. Cached, so that a pick takes logarithmic time.
    candidates: Vec<Candidate>,
    refresh_at: Instant,
    /// Set if the candidates have different weights in the catalog.
    weighting: Option<Weighting>,
    /// The moving average of the latency over all instances.
    usual_latency: Option<Duration>,
    /// When any instance last completed an exchange.
    completed_at: Option<Instant>,
    recent: RecentAttempts,
    /// The number of picks before an instance on trial after an ejection may be picked again.
    trial_gap: u64,
    rng: Rng,
}

impl<T> Balancer<T> {
    /// Creates an empty balancer. `slow_start` is the ramp-up time of instances that set none.
    pub(crate) fn new(slow_start: Duration, rng: Rng) -> Self {
        Self {
            members: Vec::new(),
            next_id: 0,
            zone: String::new(),
            slow_start,
            candidates: Vec::new(),
            refresh_at: Instant(0),
            weighting: None,
            usual_latency: None,
            completed_at: None,
            recent: RecentAttempts::default(),
            trial_gap: 0,
            rng,
        }
    }

    pub(crate) fn set_zone(&mut self, zone: &str) {
        zone.clone_into(&mut self.zone);
        self.invalidate();
    }

    /// Removes the instances for which `keeps` is false, so that the next update creates them anew.
    pub(crate) fn retain(&mut self, keeps: impl Fn(&T) -> bool) {
        self.members.retain(|member| keeps(&member.value));
        self.invalidate();
    }

    /// Replaces the list. Instances at a known address keep their state.
    pub(crate) fn update(&mut self, now: Instant, instances: Vec<Instance>, create: impl Fn(&Address) -> T) {
        // The first instances do not ramp up: no others could take the traffic meanwhile.
        let added_at = (!self.members.is_empty()).then_some(now);
        let mut listed: BTreeMap<Address, Instance> =
            instances.into_iter().map(|instance| (instance.address.clone(), instance)).collect();
        self.members.retain_mut(|member| {
            let Some(instance) = listed.remove(&member.instance.address) else { return false };
            member.instance = instance;
            true
        });
        for (address, instance) in listed {
            self.members.push(Member::new(MemberId(self.next_id), instance, added_at, create(&address)));
            self.next_id += 1;
        }
        // At most half of the instances may be ejected, and the list may have shrunk.
        let limit = self.ejection_limit();
        for member in self.members.iter_mut().filter(|member| member.is_ejected(now)).skip(limit) {
            member.end_ejection(now);
        }
        self.invalidate();
    }

    /// Chooses an instance that has not been tried.
    pub(crate) fn pick(&mut self, now: Instant, tried: &[MemberId]) -> Option<(MemberId, &T)> {
        if !tried.is_empty() || now >= self.refresh_at {
            self.refresh(now, tried);
        }

        let last = self.candidates.last()?;
        let total = last.start + last.weight;
        let point = self.rng.below(total);
        let mut chosen = self.candidate_at(point);
        if chosen.weight < total {
            let point = self.rng.below(total - chosen.weight);
            let second = self.candidate_at(if point < chosen.start { point } else { point + chosen.weight });
            if self.is_better(now, second, chosen) {
                chosen = second;
            }
        }

        if self.members[chosen.member].is_on_trial(now) {
            self.trial_gap = 1 + self.rng.below(TRIAL_GAP_MAX);
            self.invalidate();
        } else {
            self.trial_gap = self.trial_gap.saturating_sub(1);
        }

        let member = &mut self.members[chosen.member];
        member.begin(now);
        Some((member.id, &member.value))
    }

    /// Chooses the instance at this address, unless it is ejected.
    pub(crate) fn pick_at(&mut self, now: Instant, address: &Address) -> Option<(MemberId, &T)> {
        let member =
            self.members.iter_mut().find(|member| member.instance.address == *address && !member.is_ejected(now))?;
        member.begin(now);
        Some((member.id, &member.value))
    }

    /// Records the outcome of an attempt. Returns whether it has ejected the instance.
    pub(crate) fn report(&mut self, now: Instant, id: MemberId, outcome: Outcome) -> bool {
        self.record(now, id, outcome, false)
    }

    /// As [`Self::report`], for the outcome that follows [`Outcome::Started`].
    pub(crate) fn report_end(&mut self, now: Instant, id: MemberId, outcome: Outcome) -> bool {
        self.record(now, id, outcome, true)
    }

    fn record(&mut self, now: Instant, id: MemberId, mut outcome: Outcome, has_started: bool) -> bool {
        let Some(position) = self.position(id) else { return false };
        match outcome {
            Outcome::Success(_) | Outcome::Finished | Outcome::Inconclusive => self.completed_at = Some(now),
            Outcome::Stalled(waited)
                if self.completed_at.is_some_and(|at| now.since(at) < waited + OUTCOME_LIFETIME) =>
            {
                outcome = Outcome::Abandoned(waited)
            }
            Outcome::Stalled(_) => return false,
            _ => {}
        }

        self.members[position].observe(now, outcome);
        match (outcome, self.usual_latency) {
            (Outcome::Success(latency) | Outcome::Started(latency), usual) => {
                self.usual_latency = Some(usual.map_or(latency, |usual| (usual * 7 + latency) / 8))
            }
            // The instance has responded to other requests meanwhile, so this was a long poll and no hang.
            (Outcome::Abandoned(waited), _) if self.members[position].responded_at > now - waited => {}
            (Outcome::Abandoned(waited), usual)
                if waited >= usual.map_or(HANG_MIN * HANG_FACTOR, |usual| HANG_MIN.max(usual * HANG_FACTOR)) =>
            {
                outcome = Outcome::Failure(Fault::Timeout);
                self.members[position].observe_hang(now);
            }
            // Slower than usual, but too short for a hang: one failure.
            (Outcome::Abandoned(waited), Some(usual)) if waited >= HANG_MIN.max(usual) => {
                outcome = Outcome::Failure(Fault::Timeout);
                self.members[position].observe(now, outcome);
            }
            _ => {}
        }

        self.members[position].count(outcome, has_started);
        match outcome {
            _ if self.members[position].suspicion.is_some() => {}
            Outcome::Success(_) | Outcome::Started(_) => self.recent.push(true),
            Outcome::Failure(_) => self.recent.push(false),
            // Count this as a failure, as it would be at a suspect, so that the comparison with suspects is fair.
            Outcome::Abandoned(waited) if waited >= HANG_MIN => self.recent.push(false),
            _ => {}
        }

        self.members[position].is_outlier() && self.suspect(now, position)
    }

    /// Makes an outlier a suspect, and ejects it if the limit allows. Returns whether it was ejected.
    fn suspect(&mut self, now: Instant, position: usize) -> bool {
        // Reset the healthy instances' results, so that they cover the same period as the suspect's.
        for member in self.members.iter_mut().filter(|member| member.suspicion.is_none()) {
            member.results = Results::default();
        }
        let may_eject = self.ejected(now) < self.ejection_limit();
        self.members[position].suspect(now, self.recent.are_mostly_successful(), may_eject);
        if may_eject {
            self.invalidate();
        }
        may_eject
    }

    pub(crate) fn release(&mut self, id: MemberId) {
        if let Some(position) = self.position(id) {
            self.members[position].release();
        }
    }

    pub(crate) fn values(&self) -> impl ExactSizeIterator<Item = &T> {
        self.members.iter().map(|member| &member.value)
    }

    pub(crate) fn ejected(&self, now: Instant) -> usize {
        self.members.iter().filter(|member| member.is_ejected(now)).count()
    }

    /// The results for the leader: the instances that fail while others serve, then those that serve. If the others
    /// fail too, it lists only failing ones, which operators see but the leader does not count. Empty until an instance
    /// has failed again after its ejection.
    pub(crate) fn results(&self, now: Instant) -> Vec<(Address, Results)> {
        let members = |suspicion| self.members.iter().filter(move |member| member.suspicion == suspicion);
        let failing = |suspicion| members(Some(suspicion)).filter(|member| member.has_failed_recently(now));
        let mut listed = Vec::from_iter(failing(Suspicion::FailsAlone));
        if !listed.is_empty() {
            listed.extend(members(None).filter(|member| member.results.successes > member.results.failures));
        } else if !self.recent.are_mostly_successful() {
            listed.extend(failing(Suspicion::FailsWithOthers));
        }
        listed.into_iter().map(|member| (member.instance.address.clone(), member.results)).collect()
    }

    pub(crate) fn averages(&self, now: Instant) -> Vec<Averages> {
        self.members.iter().filter_map(|member| member.averages(now)).collect()
    }

    const fn ejection_limit(&self) -> usize {
        self.members.len() / 2
    }

    fn position(&self, id: MemberId) -> Option<usize> {
        self.members.binary_search_by_key(&id, |member| member.id).ok()
    }

    const fn invalidate(&mut self) {
        self.refresh_at = Instant(0);
    }

    /// Recomputes the candidates: the untried members of the best rank. The ranks are, in order: own zone, other zones,
    /// on trial but not due, and ejected.
    fn refresh(&mut self, now: Instant, tried: &[MemberId]) {
        let rank = |member: &Member<T>| {
            let is_remote = !self.zone.is_empty() && member.instance.zone != self.zone;
            let must_wait = member.is_on_trial(now) && (self.trial_gap > 0 || member.was_just_picked(now));
            (member.is_ejected(now), must_wait, is_remote)
        };
        let untried = || self.members.iter().enumerate().filter(|(_, member)| !tried.contains(&member.id));
        let best = untried().map(|(_, member)| rank(member)).min();
        self.candidates.clear();
        let mut start = 0;
        for (position, member) in untried().filter(|(_, member)| Some(rank(member)) == best) {
            let weight = member.weight(now, self.slow_start);
            self.candidates.push(Candidate { member: position, start, weight });
            start += weight;
        }
        self.weighting = self.compute_weighting();
        self.refresh_at = if tried.is_empty() { now + REFRESH_INTERVAL } else { Instant(0) };
    }

    fn compute_weighting(&self) -> Option<Weighting> {
        let members = || self.candidates.iter().map(|candidate| &self.members[candidate.member]);
        let heaviest = members().map(|member| member.instance.weight).max()?;
        if members().all(|member| member.instance.weight == heaviest) {
            return None;
        }

        let latencies = members().map(|member| (member.latency.unwrap_or(f64::INFINITY), member.instance.weight));
        let mut latencies = Vec::from_iter(latencies);
        latencies.sort_unstable_by(|(latency, _), (other, _)| latency.total_cmp(other));
        let total: u64 = latencies.iter().map(|(_, weight)| u64::from(*weight)).sum();
        let mut covered = 0;
        let (median_latency, _) = latencies.into_iter().find(|(_, weight)| {
            covered += u64::from(*weight);
            2 * covered >= total
        })?;
        Some(Weighting { heaviest, median_latency })
    }

    /// Whether to keep the first of two random choices, so that a low-weight instance gets no more than its share.
    fn keeps_first_choice(&self, now: Instant, first: &Member<T>, second: &Member<T>) -> bool {
        self.weighting.is_some_and(|Weighting { heaviest, median_latency }| {
            first.instance.weight.min(second.instance.weight) < heaviest
                && first.latency.is_none_or(|latency| latency <= median_latency * LATENCY_TOLERANCE)
                && !first.has_slowed(now)
        })
    }

    fn candidate_at(&self, point: u64) -> Candidate {
        self.candidates[self.candidates.partition_point(|candidate| candidate.start + candidate.weight <= point)]
    }

    fn is_better(&self, now: Instant, second: Candidate, first: Candidate) -> bool {
        if self.keeps_first_choice(now, &self.members[first.member], &self.members[second.member]) {
            return false;
        }
        // Avoid an instance with more errors: failing quickly makes it look both idle and fast.
        if self.members[second.member].error_rate > self.members[first.member].error_rate + ERROR_TOLERANCE {
            return false;
        }

        let latency = |candidate: Candidate| self.members[candidate.member].latency(now);
        let load = |candidate: Candidate, more: u32| {
            f64::from(self.members[candidate.member].active + more) / candidate.weight as f64
        };
        match (latency(second), latency(first)) {
            (Some(a), Some(b)) if a.max(b) > a.min(b) * LATENCY_TOLERANCE => a * load(second, 1) < b * load(first, 1),
            _ => load(second, 1) <= load(first, 0),
        }
    }
}
