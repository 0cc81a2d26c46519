//! `/v1/health/traffic`: the calls that sidecars have counted. An addition to Consul's API.

use super::{Context, options, parse_body};
use crate::call::{Call, Composite, Plan, Reply};
use lictor_base::metrics::BOUNDS;
use schemars::JsonSchema;
use serde::Deserialize;

pub const PATH: &str = "/v1/health/traffic";
/// The failure that a sidecar reports for a connection with another protocol at an HTTP listener.
pub const NOT_HTTP: &str = "the caller does not speak HTTP";
/// The failure that a sidecar reports if a public listener cannot connect to its program.
pub const PROGRAM_UNREACHABLE: &str = "the target's proxy cannot reach its program";
pub const PROGRAM_REMEDY: &str = "Start the program, or register the port that it listens on, and let a check connect to \
    it. The proxy's log has the address that it tries.";
const TARGETS_MAX: usize = 200;
const DENIALS_MAX: usize = 50;
const INSTANCES_MAX: usize = 3;
/// In bytes.
const TEXT_MAX: usize = 255;

/// What one sidecar has counted in its window. It replaces that sidecar's previous report.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct TrafficReport {
    /// The caller; empty for a sidecar without a service.
    pub service: String,
    /// Distinguishes the sidecars of one node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Whether the calls go through the mesh, so that intentions apply.
    pub mesh: bool,
    pub window_ms: u32,
    /// The interval at which the sidecar reports at present.
    pub interval_ms: u32,
    pub targets: Vec<TargetCalls>,
    /// The calls to `Service` that its proxy has denied.
    pub denials: Vec<DeniedCalls>,
    /// The connections to `Service` that its proxy has accepted, but could not serve.
    pub failed_connections: Vec<FailedConnections>,
    /// Whether targets or callers were left out, because there were too many.
    pub truncated: bool,
}

/// The calls to one target.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct TargetCalls {
    /// Empty for the requested names that have never had an instance.
    pub service: String,
    /// A subset or a tag.
    pub subset: String,
    /// Empty for the caller's own.
    pub datacenter: String,
    /// Whether the calls are connections, and no requests.
    #[serde(rename = "TCP")]
    pub tcp: bool,
    /// Whether a call was sent without the mesh's mutual TLS.
    pub plain: bool,
    pub calls: u32,
    pub client_errors: u32,
    pub server_errors: u32,
    pub undelivered: u32,
    /// Whether most of the latest calls were delivered.
    pub recovered: bool,
    /// The count in each bucket of the sidecar's latency histogram.
    pub latency: Vec<u32>,
    /// A fixed phrase, without any part of a request.
    pub last_failure: String,
    /// The `HOST:PORT` of the instance at which that failure occurred, if any.
    pub failed_at: String,
    /// The time since a call got 5xx or was undelivered; without such a call, since one got 4xx.
    pub failure_age_ms: Option<u32>,
    /// The time since the end of the last interval in which a call did neither.
    pub success_age_ms: Option<u32>,
    /// The instances that fail most or are slowest.
    pub instances: Vec<InstanceAverages>,
}

/// A caller's moving averages for one instance.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct InstanceAverages {
    /// `HOST:PORT`
    pub address: String,
    pub error_percent: u16,
    /// In microseconds; 0 if it has not responded.
    pub latency_us: u32,
}

/// The calls of one source that a proxy has denied.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct DeniedCalls {
    pub source: String,
    /// Whether the calls are connections, and no requests.
    #[serde(rename = "TCP")]
    pub tcp: bool,
    pub calls: u32,
    /// How many of them an intention that names the source has denied.
    pub intended: u32,
    /// The time since the last of them.
    pub failure_age_ms: Option<u32>,
}

/// The connections of one source that have failed at a proxy for one reason. To their caller, they merely end.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct FailedConnections {
    pub source: String,
    /// A fixed phrase.
    pub failure: String,
    pub calls: u32,
    /// The time since the last of them.
    pub failure_age_ms: u32,
}

/// Why a report is refused.
#[derive(Debug, thiserror::Error)]
enum ReportError {
    #[error("WindowMs must be positive")]
    NoWindow,
    #[error("it has more than {1} {0}; leave out some that do not fail")]
    TooMany(&'static str, usize),
    #[error("a text has more than {TEXT_MAX} bytes, or a control character")]
    Text,
    #[error("Calls must be positive, and at least the sum of the other counts")]
    Counts,
    #[error("ErrorPercent must be at most 100")]
    Percent,
    #[error("a denial needs its Source, and the report's Service")]
    UnnamedDenial,
    #[error("failed connections need their Source and Failure, and the report's Service")]
    UnnamedFailure,
}

fn check_length<T>(items: &[T], name: &'static str, max: usize) -> Result<(), ReportError> {
    if items.len() > max { Err(ReportError::TooMany(name, max)) } else { Ok(()) }
}

fn check_texts(texts: &[&String]) -> Result<(), ReportError> {
    let is_valid = |text: &&String| text.len() <= TEXT_MAX && !text.contains(char::is_control);
    if texts.iter().all(is_valid) { Ok(()) } else { Err(ReportError::Text) }
}

fn check_counts(calls: u32, parts: &[u32]) -> Result<(), ReportError> {
    let sum: u64 = parts.iter().copied().map(u64::from).sum();
    if calls == 0 || sum > calls.into() { Err(ReportError::Counts) } else { Ok(()) }
}

impl TargetCalls {
    fn check(&self) -> Result<(), ReportError> {
        check_texts(&[&self.service, &self.subset, &self.datacenter, &self.last_failure, &self.failed_at])?;
        check_counts(self.calls, &[self.client_errors, self.server_errors, self.undelivered])?;
        check_length(&self.latency, "buckets of latency", BOUNDS.len() + 1)?;
        check_length(&self.instances, "instances of one target", INSTANCES_MAX)?;
        if self.instances.iter().any(|instance| instance.error_percent > 100) {
            return Err(ReportError::Percent);
        }
        self.instances.iter().try_for_each(|instance| check_texts(&[&instance.address]))
    }
}

impl TrafficReport {
    fn check(&self) -> Result<(), ReportError> {
        if self.window_ms == 0 {
            return Err(ReportError::NoWindow);
        }
        check_texts(&[&self.service, &self.id])?;
        check_length(&self.targets, "targets", TARGETS_MAX)?;
        check_length(&self.denials, "denials", DENIALS_MAX)?;
        check_length(&self.failed_connections, "rows of failed connections", DENIALS_MAX)?;

        for denial in &self.denials {
            if denial.source.is_empty() || self.service.is_empty() {
                return Err(ReportError::UnnamedDenial);
            }
            check_texts(&[&denial.source])?;
            check_counts(denial.calls, &[denial.intended])?;
        }
        for failed in &self.failed_connections {
            if failed.source.is_empty() || failed.failure.is_empty() || self.service.is_empty() {
                return Err(ReportError::UnnamedFailure);
            }
            check_texts(&[&failed.source, &failed.failure])?;
            check_counts(failed.calls, &[])?;
        }
        self.targets.iter().try_for_each(TargetCalls::check)
    }
}

/// Only the leader has the reports.
pub(super) fn at_leader(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    Ok(if context.view.leading { Plan::Composite(Box::new(Composite::Traffic)) } else { Plan::Leader })
}

pub fn parse(call: &Call) -> Result<TrafficReport, Reply> {
    let report: TrafficReport = parse_body(call)?;
    report.check().map_err(|error| Reply::text(400, format!("Invalid report: {error}")))?;
    Ok(report)
}
