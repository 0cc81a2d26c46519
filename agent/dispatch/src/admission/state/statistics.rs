//! Statistics of the admission queues: for metrics, the retry-after delay, and the `Overloaded` condition.

use super::{Class, Requester};
use lictor_base::metrics::Sample;
use lictor_base::time::Instant;
use lictor_catalog::model::{Condition, ConditionKind};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A request that waits this long is a sign of overload.
const LONG_WAIT: Duration = Duration::from_millis(500);
/// How long signs of overload must continue before it is reported. The queues are meant to absorb a shorter burst.
const OVERLOAD_MIN: Duration = Duration::from_secs(5);
/// An overload has ended after this time without a long wait or a refusal.
const CALM_MIN: Duration = Duration::from_secs(4);
/// Minimum time between two changes of the reported overload, since each is a write to the catalog.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// How long after a refusal a server sends a retry-after delay, and the minimum of that delay.
const RETRY_AFTER_MIN: Duration = Duration::from_secs(1);
const REQUESTERS_MAX: usize = 1024;
const NAMED_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WaitEnd {
    Admitted,
    Refused,
    /// The caller has given up.
    Abandoned,
}

/// The requests of one class that had to wait.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClassSamples([Sample; 3]);

impl ClassSamples {
    /// The samples in this order: the delays of the requests in ms, the refused requests, and the abandoned requests.
    pub const fn into_array(self) -> [Sample; 3] {
        self.0
    }
}

#[derive(Debug, Default)]
pub(super) struct Statistics {
    samples: [ClassSamples; Class::ALL.len()],
    /// When the last request was refused, and how long it had waited.
    last_refusal: Option<(Instant, Duration)>,
    overload: Option<Overload>,
}

#[derive(Debug, Default)]
struct Overload {
    first_sign: Instant,
    last_sign: Instant,
    /// The classes with long waits since the last report.
    classes: BTreeSet<Class>,
    /// The total wait of each requester since the last report. It grows with the number and cost of its requests.
    waited: BTreeMap<Requester, Duration>,
    report: Option<(Instant, Condition)>,
}

impl Statistics {
    pub(super) fn record(&mut self, class: Class, requester: Requester, end: WaitEnd, waited: Duration, now: Instant) {
        let [delays, refused, abandoned] = &mut self.samples[class as usize].0;
        let ms = waited.as_secs_f64() * 1e3;
        delays.merge(&Sample { count: 1, sum: ms, squares: ms * ms, min: ms, max: ms });

        match end {
            WaitEnd::Admitted => {}
            WaitEnd::Refused => {
                refused.merge(&Sample::ones(1));
                self.last_refusal = Some((now, waited));
            }
            WaitEnd::Abandoned => abandoned.merge(&Sample::ones(1)),
        }

        self.end_if_calm(now);
        let is_sign = match end {
            WaitEnd::Admitted => waited >= LONG_WAIT,
            WaitEnd::Refused => true,
            // A very short wait shows no overload: some callers are cancelled regardless of load.
            WaitEnd::Abandoned => waited >= LONG_WAIT / 10,
        };
        if is_sign {
            let overload = self.overload.get_or_insert_with(|| Overload { first_sign: now, ..Overload::default() });
            overload.last_sign = now;
            overload.classes.insert(class);
        }

        if let Some(overload) = &mut self.overload {
            overload.charge(requester, waited);
        }
    }

    fn end_if_calm(&mut self, now: Instant) {
        self.overload.take_if(|overload| now.since(overload.last_sign) >= CALM_MIN);
    }

    pub(super) fn retry_after(&self, now: Instant) -> Option<Duration> {
        let (refused, waited) = self.last_refusal?;
        (now.since(refused) < RETRY_AFTER_MIN).then(|| waited.max(RETRY_AFTER_MIN))
    }

    pub(super) fn take_samples(&mut self) -> [ClassSamples; Class::ALL.len()] {
        std::mem::take(&mut self.samples)
    }

    pub(super) fn condition(&mut self, now: Instant) -> Option<Condition> {
        self.end_if_calm(now);
        let overload = self.overload.as_mut()?;
        let is_due = match &overload.report {
            None => overload.last_sign.since(overload.first_sign) >= OVERLOAD_MIN,
            Some((reported, _)) => now.since(*reported) >= REPORT_INTERVAL,
        };
        if is_due {
            overload.report = Some((now, overload.take_report()));
        }
        overload.report.as_ref().map(|(_, condition)| condition.clone())
    }
}

impl Overload {
    fn charge(&mut self, requester: Requester, waited: Duration) {
        if self.waited.len() >= REQUESTERS_MAX {
            self.waited = self.take_costliest(REQUESTERS_MAX / 2).into_iter().collect();
        }
        *self.waited.entry(requester).or_default() += waited;
    }

    fn take_costliest(&mut self, count: usize) -> Vec<(Requester, Duration)> {
        let mut requesters = Vec::from_iter(std::mem::take(&mut self.waited));
        requesters.sort_by_key(|(_, waited)| Reverse(*waited));
        requesters.truncate(count);
        requesters
    }

    fn take_report(&mut self) -> Condition {
        let classes = Vec::from_iter(std::mem::take(&mut self.classes).into_iter().map(Class::name)).join(", ");
        let costliest = self.take_costliest(NAMED_MAX);
        // A caller that merely waits behind the others is not named.
        let least = costliest.first().map_or(Duration::ZERO, |(_, waited)| *waited / 10);
        let named = costliest.iter().filter(|(_, waited)| *waited >= least);
        let named = Vec::from_iter(named.map(|(requester, _)| requester.to_string())).join("; ");
        Condition::new(ConditionKind::Overloaded, format!("requests wait too long ({classes}); most come from {named}"))
    }
}
