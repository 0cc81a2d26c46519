//! Metrics as values: samples, the report of one interval, and the names of its rows.
//!
//! Nothing here counts or reads a clock. Events are counted where they happen (`runtime/src/telemetry/meter.rs`, and
//! [`Counts`] inside the agent itself); the JSON and Prometheus formats are in `http/wire/metrics.rs`. The semantics
//! are those of go-metrics, which Consul uses.

use std::time::Duration;

/// The length of an interval. A report covers the last complete one.
pub const INTERVAL: Duration = Duration::from_secs(10);

/// Summary of a set of values.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Sample {
    pub count: u64,
    pub sum: f64,
    /// The sum of the values' squares.
    pub squares: f64,
    /// The smallest value. Like `max`, it is meaningless while `count` is 0.
    pub min: f64,
    pub max: f64,
}

impl Sample {
    /// The summary of `count` increments by one.
    pub const fn ones(count: u64) -> Self {
        let sum = count as f64;
        Self { count, sum, squares: sum, min: 1.0, max: 1.0 }
    }

    /// Adds the values of another sample.
    pub fn merge(&mut self, other: &Self) {
        if other.count == 0 {
            return;
        }
        let first = self.count == 0;
        self.min = if first { other.min } else { self.min.min(other.min) };
        self.max = if first { other.max } else { self.max.max(other.max) };
        self.count += other.count;
        self.sum += other.sum;
        self.squares += other.squares;
    }

    pub const fn mean(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.sum / self.count as f64 }
    }

    /// The standard deviation of a sample (n - 1), as in go-metrics.
    pub fn deviation(&self) -> f64 {
        let count = self.count as f64;
        let divisor = count * (count - 1.0);
        // Rounding may make the difference slightly negative when all values are equal.
        if divisor > 0.0 { ((count * self.squares - self.sum * self.sum).max(0.0) / divisor).sqrt() } else { 0.0 }
    }
}

/// Upper bounds of a histogram's buckets, in seconds. A last bucket is unbounded.
pub const BOUNDS: [f64; 14] =
    [0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0];

/// How many durations fell into each bucket since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Histogram {
    pub buckets: [u64; BOUNDS.len() + 1],
    /// The sum of all recorded durations, in seconds.
    pub sum: f64,
}

impl Histogram {
    /// The position of the bucket that a duration falls into.
    pub fn bucket(seconds: f64) -> usize {
        BOUNDS.partition_point(|bound| *bound < seconds)
    }

    /// Each bound with the cumulative count up to it, as Prometheus expects. The last bound is `+Inf`.
    pub fn cumulative(&self) -> impl Iterator<Item = (String, u64)> {
        let totals = self.buckets.iter().scan(0, |total, count| {
            *total += count;
            Some(*total)
        });
        BOUNDS.iter().map(f64::to_string).chain(["+Inf".to_owned()]).zip(totals)
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

/// One metric: its name without prefix, its labels and its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Row<T> {
    pub name: &'static str,
    pub labels: Vec<(&'static str, String)>,
    pub value: T,
}

impl<T> Row<T> {
    pub const fn new(name: &'static str, value: T) -> Self {
        Self { name, labels: Vec::new(), value }
    }

    #[must_use]
    pub fn with(mut self, label: &'static str, value: impl Into<String>) -> Self {
        self.labels.push((label, value.into()));
        self
    }
}

/// All metrics of an interval, or since the start.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// Start of the interval, in ms since 1970.
    pub begun_ms: u64,
    pub gauges: Vec<Row<f64>>,
    pub counters: Vec<Row<Sample>>,
    pub samples: Vec<Row<Sample>>,
    /// The histograms. Only the report of all metrics since the start has them.
    pub histograms: Vec<Row<Histogram>>,
}

/// Counters of the agent itself, since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub joined: u64,
    pub left: u64,
    pub failed: u64,
    pub updated: u64,
    pub packets_refused: u64,
    pub packets_malformed: u64,
    pub requests_refused: u64,
    pub dials_dropped: u64,
    /// Local health score of Lifeguard: 0 is healthy, 8 the worst.
    pub health_score: u32,
    /// Number of checks whose status keeps changing.
    pub flapping: usize,
}

/// How metrics are named, and which are shown (the `telemetry` block).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Telemetry {
    /// `metrics_prefix`.
    pub prefix: String,
    /// The host name that is inserted into the names of gauges; empty with `disable_hostname`.
    pub hostname: String,
    /// Whether the Prometheus format is served (`prometheus_retention_time` is not 0).
    pub prometheus: bool,
    /// `prefix_filter`: prefixes, and whether names that begin with them are shown. The longest matching prefix
    /// decides.
    pub filters: Vec<(String, bool)>,
    /// `filter_default`: whether names without a matching prefix are shown.
    pub filter_default: bool,
    /// Where metrics are sent: `statsd`, `statsite` and `dogstatsd` are each the `host:port` of such a server.
    pub statsd: Option<String>,
    pub statsite: Option<String>,
    pub dogstatsd: Option<String>,
    /// Added to each metric for DogStatsD.
    pub dogstatsd_tags: Vec<String>,
}

impl Default for Telemetry {
    fn default() -> Self {
        Self {
            prefix: "consul".to_owned(),
            hostname: String::new(),
            prometheus: false,
            filters: Vec::new(),
            filter_default: true,
            statsd: None,
            statsite: None,
            dogstatsd: None,
            dogstatsd_tags: Vec::new(),
        }
    }
}

impl Telemetry {
    /// The whole name of a gauge; `None` when it is filtered out.
    pub fn gauge(&self, name: &str) -> Option<String> {
        self.join(&[&self.prefix, &self.hostname, name])
    }

    /// The whole name of a counter or sample; `None` when it is filtered out.
    pub fn event(&self, name: &str) -> Option<String> {
        self.join(&[&self.prefix, name])
    }

    fn join(&self, parts: &[&str]) -> Option<String> {
        let parts: Vec<&str> = parts.iter().copied().filter(|part| !part.is_empty()).collect();
        let name = parts.join(".");
        let longest =
            self.filters.iter().filter(|(prefix, _)| name.starts_with(prefix)).max_by_key(|(prefix, _)| prefix.len());
        longest.map_or(self.filter_default, |(_, shown)| *shown).then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(values: &[f64]) -> Sample {
        let mut sample = Sample::default();
        for &value in values {
            sample.merge(&Sample { count: 1, sum: value, squares: value * value, min: value, max: value });
        }
        sample
    }

    #[test]
    fn a_sample_knows_its_spread() {
        let sample = sample(&[2.0, 4.0, 4.0, 6.0]);
        assert_eq!((sample.count, sample.sum, sample.min, sample.max, sample.mean()), (4, 16.0, 2.0, 6.0, 4.0));
        assert!((sample.deviation() - (8.0_f64 / 3.0).sqrt()).abs() < 1e-12);
        assert_eq!(Sample::ones(3).deviation(), 0.0);
        assert_eq!((Sample::default().mean(), Sample::default().deviation()), (0.0, 0.0));
    }

    #[test]
    fn the_longest_filter_decides() {
        let telemetry = Telemetry {
            hostname: "box".to_owned(),
            filters: vec![("consul.raft".to_owned(), false), ("consul.raft.apply".to_owned(), true)],
            ..Telemetry::default()
        };
        assert_eq!(telemetry.event("raft.apply").as_deref(), Some("consul.raft.apply"));
        assert_eq!(telemetry.event("raft.commitTime"), None);
        assert_eq!(telemetry.gauge("runtime.alloc_bytes").as_deref(), Some("consul.box.runtime.alloc_bytes"));
        let closed = Telemetry { filter_default: false, ..telemetry };
        assert_eq!(closed.event("dns.domain_query"), None);
        assert!(closed.event("raft.apply").is_some());
    }
}
