//! `/v1/health/reports`: what callers see of the instances of a service. An addition to Consul's API.

use super::{Context, options, parse_body};
use crate::call::{Call, Composite, Plan, Reply};
use schemars::JsonSchema;
use serde::Deserialize;

pub const PATH: &str = "/v1/health/reports";
const INSTANCES_MAX: usize = 1000;

/// A caller's recent results with the instances of one service.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct CallerReport {
    pub service: String,
    /// The failing instances, and those that have served the caller since these began to fail.
    pub instances: Vec<InstanceResults>,
}

/// How many of a caller's recent requests to one instance have succeeded and failed.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase", deny_unknown_fields)]
pub struct InstanceResults {
    /// The instance's address in the catalog, or its node's if it has none.
    pub address: String,
    pub port: u16,
    pub(crate) successes: u32,
    pub failures: u32,
    /// How the last request has failed.
    pub reason: String,
}

impl InstanceResults {
    pub const fn has_failed(&self) -> bool {
        self.failures > self.successes
    }

    pub fn requests(&self) -> u64 {
        u64::from(self.successes) + u64::from(self.failures)
    }
}

/// Only the leader has the reports.
pub(super) fn at_leader(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    Ok(if context.view.leading { Plan::Composite(Box::new(Composite::Reports)) } else { Plan::Leader })
}

pub fn parse(call: &Call) -> Result<CallerReport, Reply> {
    let report: CallerReport = parse_body(call)?;
    let problem = if report.service.is_empty() {
        "Missing service name".to_owned()
    } else if report.instances.len() > INSTANCES_MAX {
        format!("A report has at most {INSTANCES_MAX} instances: leave out some that do not fail")
    } else if report.instances.iter().any(|instance| instance.address.is_empty() || instance.port == 0) {
        "Each instance needs its Address and Port".to_owned()
    } else {
        return Ok(report);
    };
    Err(Reply::text(400, problem))
}
