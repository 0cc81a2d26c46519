//! The responses of `/v1/health/traffic`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to a sidecar's traffic report.
#[derive(Debug, JsonSchema, Serialize)]
#[schemars(rename = "TrafficInterval")]
#[serde(rename_all = "PascalCase")]
pub struct WireInterval {
    /// The time until the next report.
    pub interval_ms: u64,
}

/// The calls that sidecars have reported for about the last minute.
#[derive(Debug, Default, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "Traffic")]
#[serde(rename_all = "PascalCase")]
pub struct WireTraffic {
    /// The flows, worst first. Callers without a reporting sidecar are missing, so an empty list proves nothing.
    pub rows: Vec<WireFlow>,
    /// If the `service` parameter is given, the instances of that service that fail most or are slowest.
    pub instances: Vec<WireCalledInstance>,
    /// Why reported calls may be missing; empty if none are.
    pub incomplete: Vec<String>,
}

/// The calls from one caller to one target.
#[derive(Debug, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "TrafficRow")]
#[serde(rename_all = "PascalCase")]
pub struct WireFlow {
    /// The calling service; empty for a sidecar without one.
    pub from: String,
    /// The node of a sidecar without a service.
    pub from_node: String,
    /// The called service; empty for the requested names that have never had an instance.
    pub service: String,
    /// The called target, as `[SUBSET.]SERVICE[@DATACENTER]`.
    pub to: String,
    /// Whether the calls are TCP connections rather than requests.
    #[serde(rename = "TCP")]
    pub tcp: bool,
    /// Whether a sidecar has sent some of the calls without the mesh's mutual TLS. No intention applies to those.
    #[serde(default)]
    pub plain: bool,
    /// How many of the caller's sidecars have reported. With 0, only the calls that the target's proxies have denied or
    /// could not serve are known.
    pub sidecars: usize,
    pub rates: CallRates,
    /// Whether at least 1 % of the calls got 5xx, or were undelivered or denied, and the failures have not stopped.
    pub failing: bool,
    /// Whether the row raises the warning `calls-undelivered`. Denials by an intention for this caller do not.
    #[serde(default)]
    pub warning: bool,
    /// The median latency, as the upper bound of its bucket, such as `5 ms`; empty if no call got a response.
    pub p50: String,
    pub p99: String,
    /// A description of the latest failure of the most frequent kind.
    pub last_failure: String,
    /// The time since the last reported failure of any class; null without one, or if a sidecar does not report it.
    pub last_failure_age_ms: Option<u64>,
}

/// `[SUBSET.]SERVICE[@DATACENTER]`, without the parts that are empty.
pub fn target_name(subset: &str, service: &str, datacenter: &str) -> String {
    let dot = if subset.is_empty() { "" } else { "." };
    let at = if datacenter.is_empty() { "" } else { "@" };
    format!("{subset}{dot}{service}{at}{datacenter}")
}

/// Calls per second, by their result.
#[derive(Clone, Copy, Debug, Default, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct CallRates {
    #[serde(rename = "OK")]
    pub ok: f64,
    pub client_errors: f64,
    pub server_errors: f64,
    /// Calls per second that got no response from an instance.
    pub undelivered: f64,
    /// Calls per second that an intention denied.
    pub denied: f64,
}

impl CallRates {
    pub fn total(&self) -> f64 {
        self.ok + self.client_errors + self.server_errors + self.undelivered + self.denied
    }

    /// The share of the calls that got 5xx, or were undelivered or denied.
    pub fn failure_share(&self) -> f64 {
        (self.server_errors + self.undelivered + self.denied) / self.total()
    }
}

impl std::ops::AddAssign for CallRates {
    fn add_assign(&mut self, other: Self) {
        self.ok += other.ok;
        self.client_errors += other.client_errors;
        self.server_errors += other.server_errors;
        self.undelivered += other.undelivered;
        self.denied += other.denied;
    }
}

/// An instance or its proxy, with the mean of its callers' moving averages.
#[derive(Debug, JsonSchema, Serialize, Deserialize)]
#[schemars(rename = "TrafficInstance")]
#[serde(rename_all = "PascalCase")]
pub struct WireCalledInstance {
    /// The instance's ID; empty if no instance of the service has the address.
    #[serde(rename = "ID")]
    pub id: String,
    pub node: String,
    pub address: String,
    /// The share of attempts that failed or got 4xx or 5xx, from 0 to 1.
    pub error_share: f64,
    /// The mean latency in seconds; null if the instance has not responded.
    pub latency: Option<f64>,
}
