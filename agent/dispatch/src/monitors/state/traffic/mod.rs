//! The leader's table of traffic: the latest report of each sidecar. `flows` adds them up.
//!
//! Each report covers its sidecar's whole window, so a lost one needs no repair, and a new leader needs no history.

mod flows;
mod recency;
#[cfg(test)]
mod tests;

pub(crate) use flows::{Averages, Flow, Source, add_up};

use lictor_api::http::traffic::TrafficReport;
use lictor_base::time::Instant;
use lictor_core::view::View;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const INTERVAL: Duration = Duration::from_secs(10);
const INTERVAL_MAX: Duration = Duration::from_secs(600);
/// Maximum number of reports per second from all sidecars. Their intervals are lengthened to stay below it.
const REPORT_RATE_MAX: f64 = 200.0;
/// How long a report stays in the table, in report intervals.
const REPORT_LIFETIME: u32 = 3;
const ROWS_MAX: usize = 100_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// How long a summary is cached, per row of the table. This bounds the share of time spent on computing summaries.
const REUSE_PER_ROW: Duration = Duration::from_micros(20);

/// The accessor of a token.
type Token = Option<Uuid>;
/// The node, the service and the ID of a sidecar.
type Sidecar = (Arc<str>, String, String);

#[derive(Debug, thiserror::Error)]
#[error("the leader holds {ROWS_MAX} rows of traffic, and this token has the most: report later")]
pub(crate) struct TooManyRows;

#[derive(Debug)]
pub(crate) struct StoredReport {
    node: Arc<str>,
    report: TrafficReport,
    received: Instant,
    /// The time until the next report.
    interval: Duration,
}

impl StoredReport {
    const fn rows(&self) -> usize {
        1 + self.report.targets.len() + self.report.denials.len() + self.report.failed_connections.len()
    }

    fn expiry(&self) -> Instant {
        self.received + self.interval * REPORT_LIFETIME
    }

    /// The time of an event whose age the report gives.
    fn time_of(&self, age_ms: u32) -> Instant {
        self.received - Duration::from_millis(age_ms.into())
    }
}

/// The reports that are charged to one token.
#[derive(Debug, Default)]
struct Account {
    reports: BTreeMap<Sidecar, Arc<StoredReport>>,
    rows: usize,
}

/// The sum of the reports at one moment.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    pub(crate) flows: Vec<Flow>,
    /// Whether some sidecars may not have reported to this leader yet.
    pub(crate) is_early: bool,
    /// Whether a report was refused or evicted.
    pub(crate) has_overflowed: bool,
}

#[derive(Debug, Default)]
pub(crate) struct TrafficTable {
    /// The epoch in which this server leads, and since when.
    leadership: Option<(u64, Instant)>,
    /// The longest report interval that a sidecar has stated while this leader's table was still incomplete.
    inherited_interval: Duration,
    accounts: BTreeMap<Token, Account>,
    rows: usize,
    /// The reports per second that one token may send; `None` while the total is within `REPORT_RATE_MAX`.
    token_rate: Option<f64>,
    next_sweep: Option<Instant>,
    overflow_end: Option<Instant>,
    /// The cached summary, and when it expires.
    summary: Option<(Arc<Summary>, Instant)>,
}

impl TrafficTable {
    /// Starts anew after a change of leadership, and removes expired reports.
    pub(crate) fn advance(&mut self, view: &View, now: Instant) {
        let epoch = view.leading.then_some(view.epoch);
        if self.leadership.map(|(epoch, _)| epoch) != epoch {
            *self = Self { leadership: epoch.map(|epoch| (epoch, now)), ..Self::default() };
        }
        if self.next_sweep > Some(now) {
            return;
        }

        self.next_sweep = Some(now + SWEEP_INTERVAL);
        self.accounts.retain(|_, account| {
            let expired = account.reports.extract_if(.., |_, stored| stored.expiry() <= now);
            let rows: usize = expired.map(|(_, stored)| stored.rows()).sum();
            account.rows -= rows;
            self.rows -= rows;
            account.rows > 0
        });
        self.token_rate = token_rate(self.accounts.values().map(|account| account.reports.len()).collect());
    }

    /// Stores a sidecar's report, and returns the time until its next one.
    pub(crate) fn receive(
        &mut self,
        token: Token,
        node: Arc<str>,
        report: TrafficReport,
        now: Instant,
    ) -> Result<Duration, TooManyRows> {
        let sidecars = self.accounts.get(&token).map_or(0, |account| account.reports.len());
        let seconds = self.token_rate.map_or(0.0, |rate| sidecars as f64 / rate);
        let mut interval = Duration::from_secs_f64(seconds).clamp(INTERVAL, INTERVAL_MAX);
        let is_empty = report.targets.is_empty() && report.denials.is_empty() && report.failed_connections.is_empty();
        if self.is_early(now) && !is_empty {
            // Keep the sidecar's previous interval: a new leader does not know the number of sidecars yet.
            interval = interval.max(Duration::from_millis(report.interval_ms.into()).min(INTERVAL_MAX));
            self.inherited_interval = self.inherited_interval.max(Duration::from_millis(report.interval_ms.into()));
        }

        let sidecar = (Arc::clone(&node), report.service.clone(), report.id.clone());
        self.remove(token, &sidecar);
        if is_empty {
            return Ok(INTERVAL);
        }

        let stored = StoredReport { node, report, received: now, interval };
        self.make_room(token, &stored)?;
        let account = self.accounts.entry(token).or_default();
        account.rows += stored.rows();
        self.rows += stored.rows();
        account.reports.insert(sidecar, Arc::new(stored));
        Ok(interval)
    }

    fn remove(&mut self, token: Token, sidecar: &Sidecar) -> Option<Arc<StoredReport>> {
        let account = self.accounts.get_mut(&token)?;
        let stored = account.reports.remove(sidecar)?;
        account.rows -= stored.rows();
        self.rows -= stored.rows();
        Some(stored)
    }

    /// Evicts reports of the token that has the most rows, unless that is the sender's.
    fn make_room(&mut self, token: Token, new: &StoredReport) -> Result<(), TooManyRows> {
        let own = self.accounts.get(&token).map_or(0, |account| account.rows) + new.rows();
        while self.rows + new.rows() > ROWS_MAX {
            let largest = self.accounts.iter().max_by_key(|(_, account)| account.rows);
            let victim = largest
                .filter(|(_, account)| account.rows > own)
                .and_then(|(token, account)| Some((*token, account.reports.keys().next()?.clone())));
            let evicted = victim.and_then(|(token, sidecar)| self.remove(token, &sidecar));
            self.overflow_end = self.overflow_end.max(Some(evicted.as_deref().unwrap_or(new).expiry()));
            evicted.ok_or(TooManyRows)?;
        }
        Ok(())
    }

    fn is_early(&self, now: Instant) -> bool {
        let wait = 2 * self.inherited_interval.clamp(INTERVAL, INTERVAL_MAX);
        self.leadership.is_none_or(|(_, since)| now.since(since) < wait)
    }

    /// The last summary, if it is recent enough.
    pub(crate) fn cached_summary(&self, now: Instant) -> Option<Arc<Summary>> {
        self.summary.as_ref().filter(|(_, end)| now < *end).map(|(summary, _)| Arc::clone(summary))
    }

    /// A summary without flows, and the reports from which the caller adds them up without holding the table.
    /// Other readers get the last summary meanwhile.
    pub(crate) fn begin_summary(&mut self, now: Instant) -> (Summary, Vec<Arc<StoredReport>>) {
        if let Some((last, _)) = self.summary.take() {
            self.cache_summary(last, now);
        }
        let summary =
            Summary { flows: Vec::new(), is_early: self.is_early(now), has_overflowed: self.overflow_end > Some(now) };
        (summary, self.accounts.values().flat_map(|account| account.reports.values().cloned()).collect())
    }

    pub(crate) fn cache_summary(&mut self, summary: Arc<Summary>, now: Instant) {
        self.summary = Some((summary, now + REUSE_PER_ROW * self.rows as u32));
    }
}

/// The limit of reports per second for the tokens with the most sidecars, such that the others keep [`INTERVAL`] and
/// the total stays within `REPORT_RATE_MAX`. `None` if no limit is needed.
fn token_rate(mut sidecar_counts: Vec<usize>) -> Option<f64> {
    sidecar_counts.sort_unstable();
    let mut remaining = REPORT_RATE_MAX;
    for (position, count) in sidecar_counts.iter().enumerate() {
        let share = remaining / (sidecar_counts.len() - position) as f64;
        let rate = *count as f64 / INTERVAL.as_secs_f64();
        if rate > share {
            return Some(share);
        }
        remaining -= rate;
    }
    None
}
