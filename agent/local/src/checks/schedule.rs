//! When each check runs. Owns the timers, the running probes and the threshold counters of this agent's checks, but not
//! their status, which belongs to `local`.
//!
//! A new check runs at once, but no more than [`STARTS_MAX`] runs begin in any [`START_WINDOW`], and no more than the
//! limit of its pool are running. The next run begins one interval after the last one ended, so that two runs of a
//! check never overlap. When a check is replaced, the new one waits until the old one's run is cancelled.

use super::kind::Kind;
use super::probe::{Outcome, Probe};
use super::queue::{Holder, Queue};
use super::spec::CheckSpec;
use super::threshold::Thresholds;
use lictor_base::time::Instant;
use lictor_catalog::Status;
use lictor_catalog::model::{Condition, ConditionKind};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of runs that begin in a window. It allows 25,000 checks every 10 s, and spreads them after a start.
const STARTS_MAX: u32 = 256;
const START_WINDOW: Duration = Duration::from_millis(100);
/// When a check starts, so do those that are due within this time. Waking threads costs more than most checks.
const BATCH_WINDOW: Duration = Duration::from_millis(25);
/// Maximum number of running script checks. Socket checks have their own limit, so that hung probes of one kind do not
/// block the other.
const SCRIPTS_MAX: usize = 128;
const SOCKETS_MAX: usize = 512;
/// A run that takes longer makes its check [slow](Holder::Slow), for a multiple of its duration.
const QUICK_RUN_MAX: Duration = Duration::from_secs(1);
const SLOW_FACTOR: u32 = 10;
/// A check that waits this long for a free slot is reported.
const DELAY_MAX: Duration = Duration::from_secs(10);
/// Delay after a run for which the agent lacked a resource, unless the check's interval is shorter.
const RESOURCE_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How often servers are asked for the checks that an alias of another node follows.
const ALIAS_INTERVAL: Duration = Duration::from_secs(5);

/// Identifies one run of one check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Run(pub u64);

/// A run to begin now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    pub run: Run,
    pub key: Arc<str>,
    pub probe: Probe,
}

/// A check's result that has passed the thresholds, and so takes effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    pub key: Arc<str>,
    /// The new status; `None` if the status stays, because the run says nothing about it.
    pub status: Option<Status>,
    pub output: String,
}

/// All checks that have a timer.
#[derive(Debug, Default)]
pub struct Checks {
    scheduled: BTreeMap<Arc<str>, ScheduledCheck>,
    /// The queues of socket checks and of script checks, indexed by [`pool_of`].
    pools: [Queue; 2],
    /// Runs under way, including those whose check was removed or replaced: their end is still awaited.
    running: BTreeMap<Run, ActiveRun>,
    ttl_deadlines: BTreeSet<(Instant, Arc<str>)>,
    /// The checks that have seen a certificate that expires soon, with the days that are left.
    expiring_certificates: BTreeMap<Arc<str>, u64>,
    last_run: u64,
    /// When the present [`START_WINDOW`] began (`window_start`), and how many runs started in it (`window_starts`).
    window_start: Instant,
    window_starts: u32,
}

#[derive(Debug)]
struct ScheduledCheck {
    spec: Arc<CheckSpec>,
    /// The service whose share of slots the check's runs use; empty for a check of the node.
    service: Arc<str>,
    thresholds: Thresholds,
    phase: Phase,
    /// Until when the check counts as slow; `None` until its first run has ended.
    slow_until: Option<Instant>,
    /// Whether the check was loaded at the agent's start. Such checks do not get the priority of new ones.
    is_restored: bool,
}

impl ScheduledCheck {
    fn holders(&self) -> [Holder; 2] {
        [Holder::Service(Arc::clone(&self.service)), Holder::Slow]
    }
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Due(Instant),
    Running(Run),
    /// The run of an earlier check with this id is being cancelled.
    Blocked,
    /// A TTL check, which expires at this time.
    AwaitingUpdate(Instant),
    /// No timer: a TTL check that has expired, until its next report, or an alias of a local service.
    Idle,
}

#[derive(Debug)]
struct ActiveRun {
    key: Arc<str>,
    pool: usize,
    holders: Vec<Holder>,
    started: Instant,
}

/// The index of the pool: 0 for checks that use a socket, 1 for those that start a process.
fn pool_of(kind: &Kind) -> usize {
    if kind.is_script() || matches!(kind, Kind::OsService(_)) { 1 } else { 0 }
}

const POOL_LIMITS: [usize; 2] = [SOCKETS_MAX, SCRIPTS_MAX];

impl Checks {
    /// Begins a check, replacing the one with the same key. `first_ttl` replaces the TTL until the first update.
    /// Its runs are charged to the service with this folded name. Returns the run that must be cancelled.
    pub fn begin(
        &mut self,
        service: Arc<str>,
        now: Instant,
        key: &Arc<str>,
        spec: Arc<CheckSpec>,
        first_ttl: Option<Duration>,
    ) -> Option<Run> {
        let stop = self.end(key);
        let phase = match &spec.kind {
            Kind::Ttl(ttl) => {
                let deadline = now + first_ttl.unwrap_or(*ttl);
                self.ttl_deadlines.insert((deadline, Arc::clone(key)));
                Phase::AwaitingUpdate(deadline)
            }
            // An alias of a local service has no timer: its status follows the checks of that service.
            Kind::Alias { node, .. } if node.is_empty() => Phase::Idle,
            _ if self.running.values().any(|running| running.key == *key) => Phase::Blocked,
            kind => {
                self.pools[pool_of(kind)].insert((now, Arc::clone(key)));
                Phase::Due(now)
            }
        };

        let mut thresholds =
            Thresholds::new(spec.success_before_passing, spec.failures_before_warning, spec.failures_before_critical);
        thresholds.start_from(spec.status.unwrap_or_default());
        let check = ScheduledCheck { spec, service, thresholds, phase, slow_until: None, is_restored: false };
        self.scheduled.insert(Arc::clone(key), check);
        stop
    }

    /// Marks all current checks as loaded at the start, so that checks added later get priority as new ones.
    pub(crate) fn mark_restored(&mut self) {
        self.scheduled.values_mut().for_each(|check| check.is_restored = true);
    }

    /// Sets the status from which the thresholds of a new check count, instead of that of its definition.
    pub(crate) fn start_from(&mut self, key: &str, status: Status) {
        if let Some(check) = self.scheduled.get_mut(key) {
            check.thresholds.start_from(status);
        }
    }

    /// As `start_from`, but a critical check also needs `success_before_passing` successes before it passes.
    pub fn continue_from(&mut self, key: &str, status: Status) {
        if let Some(check) = self.scheduled.get_mut(key) {
            check.thresholds.continue_from(status);
        }
    }

    pub fn conditions(&self) -> impl Iterator<Item = Condition> + use<> {
        self.certificate_condition().into_iter().chain(self.delay_condition())
    }

    /// The condition for checks that wait too long for a slot. It names the service, since the check keeps changing.
    fn delay_condition(&self) -> Option<Condition> {
        let firsts = self.pools.iter().flat_map(|pool| pool.first_waiting().into_iter().chain(pool.first()));
        let (_, key) = firsts.min().filter(|(due, _)| self.window_start.since(*due) > DELAY_MAX)?;
        let subject = Some(&*self.scheduled.get(key)?.service).filter(|subject| !subject.is_empty());
        let subject = subject.map_or_else(|| "this node".to_owned(), |subject| format!("{subject:?}"));
        Some(Condition::new(ConditionKind::ChecksDelayed, format!("checks of {subject} wait for other runs to end")))
    }

    /// The condition for the checked certificate that expires first, if that is soon.
    fn certificate_condition(&self) -> Option<Condition> {
        let (key, days) = self.expiring_certificates.iter().min_by_key(|(_, days)| **days)?;
        let id = &*self.scheduled.get(key)?.spec.id;
        let expiry = if *days == 0 { "has expired".to_owned() } else { format!("expires within {days} d") };
        let others = match self.expiring_certificates.len() - 1 {
            0 => String::new(),
            count => format!(" (and {count} more)"),
        };
        Some(Condition::new(
            ConditionKind::CheckedCertificate,
            format!("check {id:?} sees a certificate that {expiry}{others}"),
        ))
    }

    /// Replaces the definition of a check by one of the same kind, and keeps its schedule.
    pub(crate) fn redirect(&mut self, key: &str, spec: Arc<CheckSpec>) {
        if let Some(check) = self.scheduled.get_mut(key) {
            check.spec = spec;
        }
    }

    /// Ends a check. Returns the run that must be cancelled.
    pub fn end(&mut self, key: &str) -> Option<Run> {
        let check = self.scheduled.remove(key)?;
        self.expiring_certificates.remove(key);
        match check.phase {
            Phase::Due(at) => {
                self.pools[pool_of(&check.spec.kind)].remove(&(at, Arc::from(key)), &check.holders());
                None
            }
            Phase::AwaitingUpdate(at) => {
                self.ttl_deadlines.remove(&(at, Arc::from(key)));
                None
            }
            Phase::Running(run) => Some(run),
            Phase::Blocked | Phase::Idle => None,
        }
    }

    /// Handles the update of a TTL check: its TTL starts again.
    pub(crate) fn beat(&mut self, now: Instant, key: &str) {
        let Some((key, check)) = self.scheduled.get_key_value(key) else { return };
        let Kind::Ttl(ttl) = &check.spec.kind else { return };
        let key = Arc::clone(key);
        let old = check.phase;
        let new = now + *ttl;
        if let Phase::AwaitingUpdate(at) = old {
            self.ttl_deadlines.remove(&(at, Arc::clone(&key)));
        }
        self.ttl_deadlines.insert((new, Arc::clone(&key)));
        self.scheduled.get_mut(&key).expect("found just above").phase = Phase::AwaitingUpdate(new);
    }

    /// A run has ended. Returns its result if that takes effect; late outcomes of removed checks do not.
    pub fn outcome(&mut self, now: Instant, run: Run, outcome: &Outcome) -> Option<CheckResult> {
        let ActiveRun { key, pool, holders, started } = self.running.remove(&run)?;
        self.pools[pool].finish(&holders);
        let check = self.scheduled.get_mut(&key)?;

        let lacking = if let Outcome::Lacking(what) = outcome { Some(what) } else { None };
        let interval = match check.spec.kind {
            Kind::Alias { .. } => ALIAS_INTERVAL,
            _ => check.spec.interval,
        };
        let delay = if lacking.is_some() { interval.min(RESOURCE_RETRY_DELAY) } else { interval };
        let (next, is_current) = match check.phase {
            Phase::Running(current) if current == run => (now + delay, true),
            // The cancelled run of the replaced check has ended, so the new one can start.
            Phase::Blocked => (now, false),
            Phase::Running(_) | Phase::Due(_) | Phase::AwaitingUpdate(_) | Phase::Idle => return None,
        };
        check.phase = Phase::Due(next);
        self.pools[pool_of(&check.spec.kind)].insert((next, Arc::clone(&key)));
        if !is_current {
            return None;
        }

        let slow_time = Some(now.since(started)).filter(|duration| *duration > QUICK_RUN_MAX).unwrap_or_default();
        check.slow_until = check.slow_until.max(Some(now + slow_time.saturating_mul(SLOW_FACTOR)));
        if let Some(what) = lacking {
            let output = format!("Not checked, the status is the last known: {what}");
            return Some(CheckResult { key, status: None, output });
        }

        match outcome {
            Outcome::Expiring { days, .. } => self.expiring_certificates.insert(Arc::clone(&key), *days),
            _ => self.expiring_certificates.remove(&key),
        };
        let verdict = check.spec.kind.judge(outcome, check.spec.run_timeout())?;
        let status = check.thresholds.count(&verdict)?;
        Some(CheckResult { key, status: Some(status), output: verdict.output })
    }

    /// Whether a check runs at an interval.
    pub(crate) fn is_run(&self, key: &str) -> bool {
        let is_periodic =
            |check: &ScheduledCheck| matches!(check.phase, Phase::Due(_) | Phase::Running(_) | Phase::Blocked);
        self.scheduled.get(key).is_some_and(is_periodic)
    }

    /// The check to which a run belongs.
    pub fn key_of(&self, run: Run) -> Option<Arc<str>> {
        self.running.get(&run).map(|running| Arc::clone(&running.key))
    }

    /// As [`Self::key_of`], unless the check was replaced or removed since.
    pub(crate) fn current_key_of(&self, run: Run) -> Option<Arc<str>> {
        let is_current = |check: &ScheduledCheck| matches!(check.phase, Phase::Running(current) if current == run);
        self.key_of(run).filter(|key| self.scheduled.get(key).is_some_and(is_current))
    }

    /// Makes a check due now, unless it is running already. `false` if it is of a kind that is never run.
    pub(crate) fn run_now(&mut self, now: Instant, key: &Arc<str>) -> bool {
        let Some(check) = self.scheduled.get_mut(key) else { return false };
        match check.phase {
            Phase::Due(at) => {
                let pool = &mut self.pools[pool_of(&check.spec.kind)];
                pool.remove(&(at, Arc::clone(key)), &check.holders());
                pool.insert((now, Arc::clone(key)));
                check.phase = Phase::Due(now);
                true
            }
            Phase::Running(_) | Phase::Blocked => true,
            Phase::AwaitingUpdate(_) | Phase::Idle => false,
        }
    }

    /// Starts the checks that are due, within the limits.
    pub fn start_due(&mut self, now: Instant, output_max: usize) -> Vec<Start> {
        if now.since(self.window_start) >= START_WINDOW {
            self.window_start = now;
            self.window_starts = 0;
        }

        let mut starts = Vec::new();
        while self.window_starts < STARTS_MAX {
            let limit = if starts.is_empty() { now } else { now + BATCH_WINDOW };
            let Some(pool) = self.next_pool().filter(|pool| self.pool_due(*pool).is_some_and(|at| at <= limit)) else {
                break;
            };
            let (_, key) = self.pools[pool].first().cloned().expect("its first entry was looked at just above");
            let check = self.scheduled.get_mut(&key).expect("only known checks are due");

            let is_slow = check.slow_until.is_none_or(|until| now < until);
            let mut holders = Vec::from(check.holders());
            holders.retain(|holder| is_slow || *holder != Holder::Slow);
            let is_new = check.slow_until.is_none() && !check.is_restored;
            if !self.pools[pool].start_first(&holders, is_new, POOL_LIMITS[pool]) {
                continue;
            }
            let Some(mut probe) = check.spec.probe(check.spec.output_max.min(output_max)) else {
                self.pools[pool].finish(&holders);
                continue;
            };
            probe.charge_to(&check.service);

            self.last_run += 1;
            let run = Run(self.last_run);
            check.phase = Phase::Running(run);
            self.running.insert(run, ActiveRun { key: Arc::clone(&key), pool, holders, started: now });
            self.window_starts += 1;
            starts.push(Start { run, key, probe });
        }
        starts
    }

    /// TTL checks that have expired, each reported once.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<Arc<str>> {
        let mut expired = Vec::new();
        while self.ttl_deadlines.first().is_some_and(|(at, _)| *at <= now) {
            let (_, key) = self.ttl_deadlines.pop_first().expect("its first entry was looked at just above");
            self.scheduled.get_mut(&key).expect("only known checks have a deadline").phase = Phase::Idle;
            expired.push(key);
        }
        expired
    }

    /// When [`Checks::start_due`] or [`Checks::expire`] has something to do, if nothing else happens.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let due = self.next_pool().and_then(|pool| self.pool_due(pool)).map(|at| {
            // When the limit is reached, checks that are due wait for the next window.
            if self.window_starts >= STARTS_MAX { at.max(self.window_start + START_WINDOW) } else { at }
        });
        let ttl_expiry = self.ttl_deadlines.first().map(|(at, _)| *at);
        due.into_iter().chain(ttl_expiry).min()
    }

    /// When a TTL check expires.
    pub(crate) fn ttl_deadline(&self, key: &str) -> Option<Instant> {
        match self.scheduled.get(key)?.phase {
            Phase::AwaitingUpdate(at) => Some(at),
            _ => None,
        }
    }

    fn pool_due(&self, pool: usize) -> Option<Instant> {
        self.pools[pool].first().map(|(at, _)| *at)
    }

    /// The pool whose first check is due earliest, among the pools below their limit.
    fn next_pool(&self) -> Option<usize> {
        (0..POOL_LIMITS.len())
            .filter(|pool| self.pools[*pool].running < POOL_LIMITS[*pool] && self.pools[*pool].first().is_some())
            .min_by_key(|pool| self.pool_due(*pool))
    }
}

#[cfg(test)]
mod tests {
    use super::super::capture::CapturedOutput;
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    const SECOND: Duration = Duration::from_secs(1);

    fn spec(body: &serde_json::Value) -> Arc<CheckSpec> {
        Arc::new(CheckSpec::parse(body).unwrap())
    }

    fn tcp() -> Arc<CheckSpec> {
        spec(&json!({"Name": "a", "TCP": "x:1", "Interval": "10s"}))
    }

    impl Checks {
        fn begin_own(&mut self, now: Instant, key: &Arc<str>, spec: Arc<CheckSpec>) -> Option<Run> {
            self.begin(spec.service_id.folded(), now, key, spec, None)
        }
    }

    fn key(name: &str) -> Arc<str> {
        Arc::from(name)
    }

    #[test]
    fn redis_with_tls_has_the_options_of_its_check_and_reports_an_expired_certificate() {
        let spec = serde_json::json!({"Name": "a", "TCP": "rediss://a", "Interval": "1s", "TLSSkipVerify": true});
        let mut checks = Checks::default();
        checks.begin_own(Instant(0), &"a".into(), Arc::new(CheckSpec::parse(&spec).unwrap()));
        let Start { run, probe, .. } = checks.start_due(Instant(0), 0).remove(0);
        assert!(matches!(probe, Probe::Tcp { tls: Some(tls), .. } if tls.skip_verify));
        checks.outcome(Instant(0), run, &Outcome::Expiring { outcome: Outcome::Connected.into(), days: 0 });
        assert!(format!("{:?}", checks.certificate_condition()).contains("has expired"));
    }

    #[test]
    fn a_check_that_starts_as_passing_needs_all_its_failures() {
        let spec = serde_json::json!({"Name": "a", "TCP": "a:1", "Interval": "1s", "Status": "passing", "FailuresBeforeCritical": 3});
        let mut checks = Checks::default();
        checks.begin_own(Instant(0), &"a".into(), Arc::new(CheckSpec::parse(&spec).unwrap()));
        for second in 1..=3 {
            let now = Instant(second * 1_000_000_000);
            let run = checks.start_due(now, 0)[0].run;
            assert_eq!(checks.outcome(now, run, &Outcome::Failed(String::new())).is_some(), second == 3);
        }
    }

    #[test]
    fn first_run_at_once_next_one_interval_after_the_end() {
        let mut checks = Checks::default();
        let start = Instant(5);
        assert_eq!(checks.begin_own(start, &key("a"), tcp()), None);
        assert_eq!(checks.deadline(), Some(start));
        let begun = checks.start_due(start, 4096);
        assert_eq!(begun.len(), 1);
        assert_eq!((checks.deadline(), checks.start_due(start + SECOND * 60, 4096).len()), (None, 0), "never two runs");
        let end = start + SECOND * 61;
        let judged = checks.outcome(end, begun[0].run, &Outcome::Connected).unwrap();
        assert_eq!((judged.status, judged.output.as_str()), (Some(Status::Passing), "TCP connect x:1: Success"));
        assert_eq!(checks.deadline(), Some(end + SECOND * 10));
        assert_eq!(checks.outcome(end, begun[0].run, &Outcome::Connected), None, "a run ends once");
    }

    #[test]
    fn what_the_agent_lacks_changes_no_status_and_is_soon_tried_again() {
        let mut checks = Checks::default();
        checks.begin_own(Instant(0), &key("a"), spec(&json!({"Name": "a", "TCP": "x:1", "Interval": "1h"})));
        let run = checks.start_due(Instant(0), 4096)[0].run;
        let judged = checks.outcome(Instant(0), run, &Outcome::Lacking("no files".to_owned())).unwrap();
        assert!(judged.status.is_none() && judged.output.ends_with(": no files"), "{judged:?}");
        assert_eq!(checks.deadline(), Some(Instant(0) + RESOURCE_RETRY_DELAY));
    }

    #[test]
    fn checks_that_are_nearly_due_start_with_one_that_is() {
        let mut checks = Checks::default();
        let due = Instant(0) + SECOND;
        for (name, windows) in [("a", 0), ("b", 1), ("c", 2)] {
            checks.begin_own(due + BATCH_WINDOW * windows, &key(name), tcp());
        }
        assert_eq!([due - BATCH_WINDOW / 2, due].map(|now| checks.start_due(now, 0).len()), [0, 2]);
    }

    #[test]
    fn a_burst_is_spread_by_the_start_budget() {
        let mut checks = Checks::default();
        let start = Instant(1_000_000_000);
        for number in 0..1_000 {
            checks.begin_own(start, &key(&format!("c{number}")), tcp());
        }
        let mut now = start;
        let mut done = 0;
        while let Some(at) = checks.deadline().filter(|at| *at < start + SECOND * 10) {
            now = now.max(at);
            let begun = checks.start_due(now, 4096);
            assert!(begun.len() <= STARTS_MAX as usize);
            done += begun.len();
            for one in begun {
                checks.outcome(now, one.run, &Outcome::Connected);
            }
        }
        assert_eq!(done, 1_000);
        assert!(now.since(start) < SECOND * 2, "a thousand first results in {:?}", now.since(start));
    }

    #[test]
    fn hung_scripts_do_not_hold_up_sockets() {
        let mut checks = Checks::default();
        let script = spec(&json!({"Name": "s", "Args": ["hang"], "Interval": "1s"}));
        for number in 0..200 {
            checks.begin_own(Instant(0), &key(&format!("s{number}")), Arc::clone(&script));
        }
        let mut now = Instant(0);
        let mut begun = Vec::new();
        while let Some(at) = checks.deadline() {
            now = at;
            begun.extend(checks.start_due(now, 4096));
        }
        assert_eq!(begun.len(), (SCRIPTS_MAX * 11).div_ceil(12));
        checks.begin_own(now, &key("t"), tcp());
        assert_eq!(checks.start_due(checks.deadline().unwrap(), 4096).len(), 1);
        checks.outcome(now, begun[0].run, &Outcome::Exited { code: Some(0), output: CapturedOutput::default() });
        assert_eq!(checks.deadline().map(|at| at <= now), Some(true), "a place became free");
    }

    #[test]
    fn silent_targets_delay_no_quick_check_and_all_get_their_turn() {
        for subjects in [1, 3, 2000] {
            let mut checks = Checks::default();
            let of =
                |service: String| spec(&json!({"Name": "a", "TCP": "x:1", "Interval": "2s", "ServiceID": service}));
            checks.begin_own(Instant(0), &key("quick"), of("own".to_owned()));
            let mut ends = BTreeSet::new();
            let mut starts = BTreeMap::<Arc<str>, usize>::new();
            let mut was_reported = false;
            for tick in 0..4000 {
                let now = Instant(0) + START_WINDOW * tick;
                if tick == 10 {
                    for number in 0..2000 {
                        checks.begin_own(now, &number.to_string().into(), of((number % subjects).to_string()));
                    }
                }
                for (_, run) in ends.extract_if(.., |(end, _)| *end <= now) {
                    checks.outcome(now, run, &Outcome::Connected);
                }
                for Start { run, key, .. } in checks.start_due(now, 0) {
                    ends.insert((if &*key == "quick" { now } else { now + SECOND * 60 }, run));
                    *starts.entry(key).or_default() += 1;
                }
                if tick == 100 {
                    checks.begin_own(now, &key("new"), of("other".to_owned()));
                }
                assert!(tick != 101 || subjects > 3 || starts.contains_key("new"), "{subjects}");
                was_reported |= tick == 300 && checks.delay_condition().is_some();
            }
            assert!(was_reported && starts["quick"] >= 190, "{subjects}: {}", starts["quick"]);
            assert_eq!(starts.len(), 2002, "{subjects}");
        }
    }

    #[test]
    fn a_replacement_is_checked_at_once_while_the_other_instances_hang() {
        let mut checks = Checks::default();
        let web = spec(&json!({"Name": "a", "TCP": "x:1", "Interval": "5s", "ServiceID": "web"}));
        for number in 0..5000 {
            checks.begin_own(Instant(0), &number.to_string().into(), Arc::clone(&web));
        }
        let mut ends = BTreeSet::new();
        for tick in 0..2000 {
            let now = Instant(0) + START_WINDOW * tick;
            for (_, run) in ends.extract_if(.., |(end, _)| *end <= now) {
                checks.outcome(now, run, &Outcome::Connected);
            }
            let mut replacement = (tick > 100 && tick % 37 == 0).then(|| key(&format!("new{tick}")));
            if let Some(key) = &replacement {
                checks.begin_own(now, key, Arc::clone(&web));
            }
            for Start { run, key, .. } in checks.start_due(now, 0) {
                let hangs = tick > 100 && key.parse().is_ok_and(|number: u32| number.is_multiple_of(2));
                ends.insert((if hangs { now + SECOND * 10 } else { now }, run));
                replacement.take_if(|new| *new == key);
            }
            // It may have to wait for the next window.
            assert!(replacement.is_none() || checks.window_starts == STARTS_MAX, "at {tick}");
        }
    }

    #[test]
    fn a_registration_is_checked_at_once_while_the_restored_checks_hang() {
        for services in [1, 1500] {
            let mut checks = Checks::default();
            for number in 0..1500 {
                checks.begin(
                    (number % services).to_string().into(),
                    Instant(0),
                    &number.to_string().into(),
                    tcp(),
                    None,
                );
            }
            checks.mark_restored();
            for tick in 0..10 {
                checks.start_due(Instant(0) + START_WINDOW * tick, 0);
            }

            let now = Instant(0) + 2 * SECOND;
            checks.begin(key(if services == 1 { "0" } else { "web" }), now, &key("new"), tcp(), None);
            assert_eq!(Vec::from_iter(checks.start_due(now, 0).into_iter().map(|start| start.key)), [key("new")]);
        }
    }

    #[test]
    fn a_replaced_check_waits_until_the_old_run_is_called_off() {
        let mut checks = Checks::default();
        checks.begin_own(Instant(0), &key("a"), tcp());
        let old = checks.start_due(Instant(0), 4096).remove(0).run;
        assert_eq!(checks.begin_own(Instant(1), &key("a"), tcp()), Some(old));
        assert_eq!(checks.begin_own(Instant(1), &key("a"), tcp()), None, "called off once");
        assert!(checks.start_due(Instant(1) + SECOND, 4096).is_empty());
        assert_eq!(checks.outcome(Instant(2), old, &Outcome::Connected), None, "the old run's result means nothing");
        assert_eq!(checks.start_due(Instant(2) + SECOND * 2, 4096).len(), 1);
    }

    #[test]
    fn silence_is_counted_from_the_last_beat() {
        let mut checks = Checks::default();
        let ttl = spec(&json!({"Name": "a", "TTL": "10s"}));
        checks.begin_own(Instant(0), &key("a"), ttl);
        checks.beat(Instant(0) + SECOND * 9, "a");
        assert_eq!(checks.expire(Instant(0) + SECOND * 10), Vec::<Arc<str>>::new());
        let end = Instant(0) + SECOND * 19;
        assert_eq!(checks.deadline(), Some(end));
        assert_eq!(checks.expire(end), [key("a")]);
        assert_eq!((checks.expire(end + SECOND), checks.deadline()), (Vec::new(), None));
        checks.beat(end + SECOND, "a");
        assert_eq!(checks.deadline(), Some(end + SECOND * 11));
        assert_eq!(checks.end("a"), None);
        assert_eq!(checks.deadline(), None);
    }

    proptest! {
        /// In any order of begins, ends and outcomes, each key has one run at a time, and the counts are right.
        #[test]
        fn one_run_at_a_time(steps in prop::collection::vec((0u8..4, 0usize..4), 0..80)) {
            let mut checks = Checks::default();
            let mut now = Instant(0);
            let mut under_way: Vec<(Run, Arc<str>)> = Vec::new();
            for (what, number) in steps {
                now = now + SECOND;
                let name = key(&format!("k{number}"));
                match what {
                    0 => { checks.begin_own(now, &name, tcp()); }
                    1 => { checks.end(&name); }
                    2 => if !under_way.is_empty() {
                        let (run, _) = under_way.remove(number % under_way.len());
                        checks.outcome(now, run, &Outcome::Connected);
                    },
                    _ => {
                        for start in checks.start_due(now, 10) {
                            prop_assert!(under_way.iter().all(|(_, busy)| *busy != start.key), "two runs of {}", start.key);
                            under_way.push((start.run, start.key));
                        }
                    }
                }
                prop_assert_eq!(checks.pools[0].running, under_way.len());
            }
        }
    }
}
