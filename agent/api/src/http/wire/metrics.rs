//! Metrics in Consul's JSON format and in Prometheus' text format.

use lictor_base::date::go_date;
use lictor_base::escape::label;
use lictor_base::metrics::{Histogram, INTERVAL, Report, Row, Sample, Telemetry};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The response of `agent/metrics`. Metrics are sorted by name.
#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Metrics<'a> {
    timestamp: String,
    gauges: Vec<Gauge<'a>>,
    points: [(); 0],
    counters: Vec<Aggregate<'a>>,
    samples: Vec<Aggregate<'a>>,
}

type Labels<'a> = BTreeMap<&'static str, &'a str>;

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Gauge<'a> {
    name: String,
    value: f64,
    labels: Labels<'a>,
}

#[derive(JsonSchema, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Aggregate<'a> {
    name: String,
    count: u64,
    rate: f64,
    sum: f64,
    min: f64,
    max: f64,
    mean: f64,
    stddev: f64,
    labels: Labels<'a>,
}

fn labels<T>(row: &Row<T>) -> Labels<'_> {
    row.labels.iter().map(|(name, value)| (*name, value.as_str())).collect()
}

impl<'a> Aggregate<'a> {
    /// `None` if the count is 0, or if a filter hides the name.
    fn of(row: &'a Row<Sample>, telemetry: &Telemetry) -> Option<Self> {
        let Sample { count, sum, squares: _, min, max } = row.value;
        if count == 0 {
            return None;
        }

        let name = telemetry.event(row.name)?;
        let mean = row.value.mean();
        let stddev = row.value.deviation();
        Some(Self { name, count, rate: sum / INTERVAL.as_secs_f64(), sum, min, max, mean, stddev, labels: labels(row) })
    }
}

impl<'a> Metrics<'a> {
    pub fn of(report: &'a Report, telemetry: &Telemetry) -> Self {
        let aggregates = |rows: &'a [Row<Sample>]| {
            let mut shown: Vec<_> = rows.iter().filter_map(|row| Aggregate::of(row, telemetry)).collect();
            shown.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
            shown
        };
        let gauge =
            |row: &'a Row<f64>| Some(Gauge { name: telemetry.gauge(row.name)?, value: row.value, labels: labels(row) });
        let mut gauges: Vec<_> = report.gauges.iter().filter_map(gauge).collect();
        gauges.sort_by(|a, b| (&a.name, &a.labels).cmp(&(&b.name, &b.labels)));
        Self {
            timestamp: go_date(report.begun_ms),
            gauges,
            points: [],
            counters: aggregates(&report.counters),
            samples: aggregates(&report.samples),
        }
    }
}

/// Metrics since the start in Prometheus' text format (exposition format 0.0.4). A sample is a summary without
/// quantiles.
pub fn prometheus(report: &Report, telemetry: &Telemetry) -> String {
    // By name, because all rows of a metric must follow its TYPE line.
    let mut metrics: BTreeMap<String, (&str, Vec<String>)> = BTreeMap::new();
    let mut add = |name: Option<String>, kind: &'static str, lines: &dyn Fn(&str) -> Vec<String>| {
        if let Some(name) = name.map(|name| sanitize(&name)) {
            let lines = lines(&name);
            metrics.entry(name).or_insert((kind, Vec::new())).1.extend(lines);
        }
    };

    for row in &report.gauges {
        let labels = format_labels(row);
        add(telemetry.gauge(row.name), "gauge", &|name| vec![format!("{name}{labels} {}", row.value)]);
    }
    for row in &report.counters {
        let labels = format_labels(row);
        add(telemetry.event(row.name), "counter", &|name| vec![format!("{name}{labels} {}", row.value.sum)]);
    }
    for row in &report.samples {
        let labels = format_labels(row);
        add(telemetry.event(row.name), "summary", &|name| {
            let Sample { count, sum, .. } = row.value;
            vec![format!("{name}_sum{labels} {sum}"), format!("{name}_count{labels} {count}")]
        });
    }
    for row in &report.histograms {
        add(telemetry.event(row.name), "histogram", &|name| buckets(name, &row.value));
    }

    let mut out = String::new();
    for (name, (kind, lines)) in metrics {
        let _ = writeln!(out, "# HELP {name} {name}\n# TYPE {name} {kind}\n{}", lines.join("\n"));
    }
    out
}

/// The Prometheus lines of a histogram. Bucket counts are cumulative.
fn buckets(name: &str, histogram: &Histogram) -> Vec<String> {
    let buckets = histogram.cumulative().map(|(bound, count)| format!("{name}_bucket{{le=\"{bound}\"}} {count}"));
    buckets.chain([format!("{name}_sum {}", histogram.sum), format!("{name}_count {}", histogram.count())]).collect()
}

/// The last interval as lines of text, in the form in which go-metrics writes it on a signal.
pub fn dump(report: &Report, telemetry: &Telemetry) -> String {
    let metrics = Metrics::of(report, telemetry);
    let time = &metrics.timestamp;
    let labelled_name =
        |name: &str, labels: &Labels<'_>| labels.values().fold(name.to_owned(), |name, label| name + "." + label);

    let mut out = String::new();
    for gauge in &metrics.gauges {
        let _ = writeln!(out, "[{time}][G] '{}': {:.3}", labelled_name(&gauge.name, &gauge.labels), gauge.value);
    }
    for (kind, rows) in [('C', &metrics.counters), ('S', &metrics.samples)] {
        for row in rows {
            let Aggregate { name, count, sum, min, max, mean, stddev, labels, rate: _ } = row;
            let name = labelled_name(name, labels);
            let _ = writeln!(
                out,
                "[{time}][{kind}] '{name}': Count: {count} Min: {min:.3} Mean: {mean:.3} Max: {max:.3} Stddev: {stddev:.3} Sum: {sum:.3}"
            );
        }
    }
    out
}

/// A name that is valid in Prometheus: like go-metrics, it replaces other characters by `_`.
fn sanitize(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' || c == ':' { c } else { '_' }).collect()
}

fn format_labels<T>(row: &Row<T>) -> String {
    if row.labels.is_empty() {
        return String::new();
    }
    let pairs: Vec<String> = row.labels.iter().map(|(name, value)| format!("{name}=\"{}\"", label(value))).collect();
    format!("{{{}}}", pairs.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        let took = Sample { count: 4, sum: 16.0, squares: 72.0, min: 2.0, max: 6.0 };
        Report {
            begun_ms: 1_735_689_610_000,
            gauges: vec![
                Row::new("runtime.alloc_bytes", 4096.0),
                Row::new("members.servers", 3.0).with("datacenter", "dc1"),
            ],
            counters: vec![Row::new("raft.apply", Sample::ones(7)), Row::new("rpc.query", Sample::default())],
            samples: vec![Row::new("api.http", took).with("method", "GET").with("path", "v1.kv._")],
            histograms: Vec::new(),
        }
    }

    #[test]
    fn a_bucket_counts_what_is_below_it() {
        let mut histogram = Histogram { sum: 0.75, ..Histogram::default() };
        histogram.buckets[2] = 5;
        histogram.buckets[9] = 1;
        histogram.buckets[14] = 2;
        let lines = buckets("x", &histogram);
        for line in [
            r#"x_bucket{le="0.0005"} 0"#,
            r#"x_bucket{le="0.001"} 5"#,
            r#"x_bucket{le="10"} 6"#,
            "x_count 8",
            "x_sum 0.75",
        ] {
            assert!(lines.iter().any(|known| known == line), "{line} in {lines:#?}");
        }
        assert_eq!(lines.len(), 17);
    }

    #[test]
    fn json_is_consuls() {
        let telemetry = Telemetry { hostname: "box".to_owned(), ..Telemetry::default() };
        let shown = serde_json::to_value(Metrics::of(&report(), &telemetry)).expect("JSON");
        let expected = serde_json::json!({
            "Timestamp": "2025-01-01 00:00:10 +0000 UTC",
            "Gauges": [
                {"Name": "consul.box.members.servers", "Value": 3.0, "Labels": {"datacenter": "dc1"}},
                {"Name": "consul.box.runtime.alloc_bytes", "Value": 4096.0, "Labels": {}},
            ],
            "Points": [],
            "Counters": [{"Name": "consul.raft.apply", "Count": 7, "Rate": 0.7, "Sum": 7.0, "Min": 1.0, "Max": 1.0,
                          "Mean": 1.0, "Stddev": 0.0, "Labels": {}}],
            "Samples": [{"Name": "consul.api.http", "Count": 4, "Rate": 1.6, "Sum": 16.0, "Min": 2.0, "Max": 6.0,
                         "Mean": 4.0, "Stddev": (8.0_f64 / 3.0).sqrt(), "Labels": {"method": "GET", "path": "v1.kv._"}}],
        });
        assert_eq!(shown, expected);
    }

    #[test]
    fn prometheus_has_plain_names_and_whole_counts() {
        let telemetry = Telemetry { hostname: "a-box.example".to_owned(), ..Telemetry::default() };
        let expected = "\
# HELP consul_a_box_example_members_servers consul_a_box_example_members_servers
# TYPE consul_a_box_example_members_servers gauge
consul_a_box_example_members_servers{datacenter=\"dc1\"} 3
# HELP consul_a_box_example_runtime_alloc_bytes consul_a_box_example_runtime_alloc_bytes
# TYPE consul_a_box_example_runtime_alloc_bytes gauge
consul_a_box_example_runtime_alloc_bytes 4096
# HELP consul_api_http consul_api_http
# TYPE consul_api_http summary
consul_api_http_sum{method=\"GET\",path=\"v1.kv._\"} 16
consul_api_http_count{method=\"GET\",path=\"v1.kv._\"} 4
# HELP consul_raft_apply consul_raft_apply
# TYPE consul_raft_apply counter
consul_raft_apply 7
# HELP consul_rpc_query consul_rpc_query
# TYPE consul_rpc_query counter
consul_rpc_query 0
";
        assert_eq!(prometheus(&report(), &telemetry), expected);
    }
}
