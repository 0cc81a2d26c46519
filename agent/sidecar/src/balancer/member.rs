//! What the balancer has observed of one instance.

use super::{Averages, Fault, HANG_FACTOR, HANG_MIN, Instance, MemberId, OUTCOME_LIFETIME, Outcome, Results};
use lictor_base::time::Instant;
use std::time::Duration;

/// Seconds added to every latency sample, so that differences well below this do not affect the choice.
const LATENCY_FLOOR: f64 = 0.001;
/// The weight of a new sample in the moving average of the latency.
const SMOOTHING: f64 = 0.125;
/// A sample counts as at most this multiple of the average, so that one slow request does not make an instance slow.
const SAMPLE_LIMIT: f64 = 4.0;
/// The number of samples in the long-term mean latency, against which a slowdown is detected.
const HISTORY_MAX: f64 = 1024.0;
/// How long an instance's latency stays valid after its last pick. The expiry lets a slow instance recover.
const LATENCY_LIFETIME: Duration = Duration::from_secs(2);
/// Consecutive failures after which an instance is an outlier, and may be ejected.
const FAILURE_LIMIT: u32 = 5;
/// The number of failures that one hung request counts as.
const HANG_WEIGHT: u32 = 2;
/// The share of a new sample in the error rate.
const ERROR_SMOOTHING: f64 = 0.0625;
const FIRST_EJECTION: Duration = Duration::from_secs(5);
const LONGEST_EJECTION: Duration = Duration::from_secs(60);
/// Minimum time between two requests to an instance on trial, that is, between its ejection and its next success.
const TRIAL_INTERVAL: Duration = Duration::from_millis(500);
/// How long after its last failure an instance is still reported as failing.
const FAILURE_MEMORY: Duration = Duration::from_secs(10);
/// The share of its weight with which an instance begins to ramp up.
const RAMP_START: f64 = 0.1;
/// Weights are scaled so that a fraction of weight 1 is a whole number.
const WEIGHT_SCALE: f64 = 1000.0;

/// The state of a suspect: an instance that has failed repeatedly, and has served nothing since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Suspicion {
    /// The instance first became an outlier at this time. A few bad requests can cause that too.
    Unconfirmed(Instant),
    /// The instance has failed again, but the other instances were not seen to serve at that time.
    FailsWithOthers,
    FailsAlone,
}

pub(super) struct Member<T> {
    pub(super) id: MemberId,
    pub(super) instance: Instance,
    pub(super) value: T,
    /// Requests or connections in progress.
    pub(super) active: u32,
    /// When the instance was added, which starts its ramp-up. `None` if it does not ramp up.
    added_at: Option<Instant>,
    picked_at: Instant,
    /// When the instance last responded. The start of a stream does not count, since it may hang after that.
    pub(super) responded_at: Instant,
    /// Since when attempts have been in progress without any response or connection.
    silent_since: Option<Instant>,
    /// The moving average of the latency, in seconds.
    pub(super) latency: Option<f64>,
    /// The mean of about the last [`HISTORY_MAX`] samples in seconds.
    usual_latency: Option<f64>,
    sample_count: f64,
    /// Whether `latency` is outdated, so that the next sample replaces it.
    latency_expired: bool,
    failures: u32,
    failed_at: Instant,
    pub(super) suspicion: Option<Suspicion>,
    /// Successes and failures since this instance became a suspect, or else since any other last was an outlier.
    pub(super) results: Results,
    /// Whether the instance was ejected when it last was an outlier.
    was_ejected: bool,
    /// Whether the last failure came in the middle of a stream. If so, starting another is no sign of recovery.
    fails_after_start: bool,
    /// The moving average of the share of errors and failures.
    pub(super) error_rate: f64,
    /// The end and the length of the last ejection.
    ejection: Option<(Instant, Duration)>,
}

impl<T> Member<T> {
    pub(super) fn new(id: MemberId, instance: Instance, added_at: Option<Instant>, value: T) -> Self {
        Self {
            id,
            instance,
            value,
            active: 0,
            added_at,
            picked_at: Instant(0),
            responded_at: Instant(0),
            silent_since: None,
            latency: None,
            usual_latency: None,
            sample_count: 0.0,
            latency_expired: false,
            failures: 0,
            failed_at: Instant(0),
            suspicion: None,
            was_ejected: false,
            fails_after_start: false,
            results: Results::default(),
            error_rate: 0.0,
            ejection: None,
        }
    }

    pub(super) fn weight(&self, now: Instant, default_slow_start: Duration) -> u64 {
        let ramp = self.instance.slow_start.unwrap_or(default_slow_start);
        let age = self.added_at.map(|added_at| now.since(added_at)).filter(|age| *age < ramp);
        let share = age.map_or(1.0, |age| age.div_duration_f64(ramp).max(RAMP_START));
        ((f64::from(self.instance.weight) * WEIGHT_SCALE * share) as u64).max(1)
    }

    pub(super) fn latency(&self, now: Instant) -> Option<f64> {
        if now.since(self.picked_at) < LATENCY_LIFETIME { self.latency } else { None }
    }

    /// The instance's error rate and latency. `None` if it has not been picked lately.
    pub(super) fn averages(&self, now: Instant) -> Option<Averages> {
        (now.since(self.picked_at) < OUTCOME_LIFETIME && self.picked_at != Instant(0)).then(|| Averages {
            address: self.instance.address.clone(),
            error_share: self.error_rate,
            latency: self.latency.map(|seconds| Duration::from_secs_f64((seconds - LATENCY_FLOOR).max(0.0))),
        })
    }

    pub(super) fn begin(&mut self, now: Instant) {
        self.latency_expired |= self.latency(now).is_none();
        self.picked_at = now;
        if self.time_without_failure(now) > OUTCOME_LIFETIME {
            self.suspicion = None;
        }
        self.active += 1;
        self.silent_since.get_or_insert(now);
    }

    pub(super) const fn release(&mut self) {
        self.active -= 1;
        if self.active == 0 {
            self.silent_since = None;
        }
    }

    /// Whether the instance's latency, or its current silence, is far above its long-term mean latency.
    pub(super) fn has_slowed(&self, now: Instant) -> bool {
        let usual = self.usual_latency.map_or(HANG_MIN, Duration::from_secs_f64);
        let silence = self.silent_since.map(|since| now.since(since));
        silence.max(self.latency.map(Duration::from_secs_f64)) >= Some(HANG_MIN.max(usual * HANG_FACTOR))
    }

    pub(super) fn observe(&mut self, now: Instant, outcome: Outcome) {
        if !matches!(outcome, Outcome::Started(_) | Outcome::Abandoned(_)) {
            let sample = match outcome {
                Outcome::Error | Outcome::Failure(_) => 1.0,
                Outcome::Inconclusive => 0.5,
                _ => 0.0,
            };
            self.error_rate += ERROR_SMOOTHING * (sample - self.error_rate);
        }
        if !matches!(outcome, Outcome::Started(_) | Outcome::Failure(_) | Outcome::Abandoned(_)) {
            self.responded_at = now;
        }
        if !matches!(outcome, Outcome::Failure(_) | Outcome::Abandoned(_)) {
            self.silent_since = None;
        }

        match outcome {
            Outcome::Started(latency) => {
                // A started stream may still hang, so it does not usually reset the failures. But a connection can last
                // for days, and failures from an earlier outage must not stay for that long.
                if now.since(self.failed_at) > OUTCOME_LIFETIME {
                    self.failures = 0;
                }
                self.add_sample(latency);
            }
            Outcome::Finished | Outcome::Inconclusive | Outcome::Error => self.failures = 0,
            Outcome::Success(latency) => {
                self.failures = 0;
                self.add_sample(latency);
            }
            // Requests from before an ejection must not prolong it.
            Outcome::Failure(_) if self.is_ejected(now) => {}
            Outcome::Failure(_) => {
                self.failures = self.failures.saturating_add(1);
                self.failed_at = now;
            }
            Outcome::Abandoned(latency) if Some(latency.as_secs_f64()) > self.latency => self.add_sample(latency),
            Outcome::Abandoned(_) | Outcome::Stalled(_) => {}
        }
    }

    /// Updates the results, and ends a suspicion that the outcome disproves.
    pub(super) const fn count(&mut self, outcome: Outcome, has_started: bool) {
        match outcome {
            Outcome::Failure(fault) => {
                self.results.failures = self.results.failures.saturating_add(1);
                self.results.fault = fault;
                self.fails_after_start = has_started;
            }
            Outcome::Started(_) if self.suspicion.is_some() && self.fails_after_start => {}
            Outcome::Success(_) | Outcome::Started(_) => {
                self.results.successes = self.results.successes.saturating_add(1);
                self.suspicion = None;
            }
            Outcome::Finished | Outcome::Inconclusive | Outcome::Error => self.suspicion = None,
            Outcome::Abandoned(_) | Outcome::Stalled(_) => {}
        }
    }

    /// Records a hung request. It counts as several failures, since it costs its client the whole timeout.
    pub(super) fn observe_hang(&mut self, now: Instant) {
        let failures = if self.suspicion == Some(Suspicion::FailsAlone) { FAILURE_LIMIT } else { HANG_WEIGHT };
        for _ in 0..failures {
            self.observe(now, Outcome::Failure(Fault::Timeout));
        }
    }

    fn add_sample(&mut self, latency: Duration) {
        let sample = latency.as_secs_f64() + LATENCY_FLOOR;
        let average = if self.latency_expired { None } else { self.latency };
        self.latency = Some(with_sample(average, sample, SMOOTHING));
        self.latency_expired = false;

        self.sample_count = HISTORY_MAX.min(self.sample_count + 1.0);
        self.usual_latency = Some(with_sample(self.usual_latency, sample, self.sample_count.recip()));
    }

    pub(super) const fn is_outlier(&self) -> bool {
        self.failures >= FAILURE_LIMIT
    }

    pub(super) fn is_ejected(&self, now: Instant) -> bool {
        self.ejection.is_some_and(|(end, _)| now < end)
    }

    /// Whether the instance is a suspect whose ejection has ended.
    pub(super) fn is_on_trial(&self, now: Instant) -> bool {
        self.suspicion.is_some() && self.was_ejected && !self.is_ejected(now)
    }

    pub(super) fn was_just_picked(&self, now: Instant) -> bool {
        now.since(self.picked_at) < TRIAL_INTERVAL
    }

    pub(super) fn has_failed_recently(&self, now: Instant) -> bool {
        self.time_without_failure(now) < FAILURE_MEMORY
    }

    /// The time since the last failure, or since the end of an ejection, during which the instance got no requests.
    fn time_without_failure(&self, now: Instant) -> Duration {
        now.since(self.ejection.map_or(self.failed_at, |(end, _)| end.max(self.failed_at)))
    }

    /// Makes this outlier a suspect, or confirms it as one, and ejects it if `may_eject`.
    pub(super) fn suspect(&mut self, now: Instant, others_serve: bool, may_eject: bool) {
        self.suspicion = Some(match self.suspicion {
            None => Suspicion::Unconfirmed(now),
            // Failures this early may belong to the burst that began the suspicion, so they do not confirm it.
            Some(Suspicion::Unconfirmed(since)) if self.picked_at < since + FIRST_EJECTION => {
                Suspicion::Unconfirmed(since)
            }
            Some(_) if others_serve => Suspicion::FailsAlone,
            Some(_) => Suspicion::FailsWithOthers,
        });
        self.failures = 0;
        self.was_ejected = may_eject;
        if may_eject {
            self.eject(now);
        }
    }

    /// Ejects the instance. An ejection that soon follows another lasts twice as long.
    fn eject(&mut self, now: Instant) {
        let recent = self.ejection.filter(|(end, _)| now.since(*end) < LONGEST_EJECTION);
        let length = recent.map_or(FIRST_EJECTION, |(_, length)| (length * 2).min(LONGEST_EJECTION));
        self.ejection = Some((now + length, length));
    }

    /// Ends an ejection early.
    pub(super) fn end_ejection(&mut self, now: Instant) {
        self.ejection = self.ejection.map(|(_, length)| (now, length));
    }
}

/// Updates a moving average with a sample. `share` is the sample's weight, from 0 to 1.
fn with_sample(average: Option<f64>, sample: f64, share: f64) -> f64 {
    average.map_or(sample, |average| average + share * (sample.min(average * SAMPLE_LIMIT) - average))
}
