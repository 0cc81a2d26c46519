//! While an upstream instance fails, reports the upstream's request counts to the agent, so other clients can avoid it.

#[cfg(test)]
mod tests;

use crate::agent::FailureLog;
use crate::balancer::{Address, Results};
use crate::proxy::Registry;
use crate::upstream::Upstream;
use lictor_client::{Agent, ClientError, Request};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::time::Duration;

const TICK: Duration = Duration::from_secs(1);
/// The number of ticks after which an unchanged report is sent again.
const INTERVAL: u64 = 5;
const INSTANCES_MAX: usize = 200;
/// Each further working instance, up to this many, is reported at once. More than 1, as the first may be on this node.
const SERVING_MAX: usize = 3;

/// Reports the upstreams that have failing instances, forever. With `is_mesh`, the local service is not reported.
pub(crate) async fn send(agent: &impl Agent, registry: &Registry, is_mesh: bool) {
    let mut log = FailureLog::new("the report of failing instances".to_owned());
    // For each upstream: the tick of its last report and, if that was accepted, its failing and working counts.
    let mut sent = HashMap::new();
    for tick in 1..u64::MAX {
        agent.sleep(TICK).await;
        sent.retain(|_, (last, _)| tick - *last < INTERVAL);
        let is_reported = |upstream: &Upstream| {
            upstream.spec.datacenter.is_none() && upstream.is_in_mesh() == is_mesh && !upstream.options.is_passthrough
        };
        for upstream in registry.upstreams().iter().filter(|upstream| is_reported(upstream)) {
            let results = upstream.results();
            let failing = results.iter().filter(|(_, results)| results.successes == 0).count();
            let summary = (failing, (results.len() - failing).min(SERVING_MAX));
            let is_sent = |(_, last): &(u64, Option<_>)| last.is_none_or(|last| last == summary);
            if failing == 0 || sent.get(&upstream.spec).is_some_and(is_sent) {
                continue;
            }
            let result = report(agent, upstream, &results).await;
            sent.insert(upstream.spec.clone(), (tick, result.is_ok().then_some(summary)));
            match result {
                Ok(()) => log.succeeded(),
                Err(error) => log.failed(&error),
            }
        }
    }
}

fn body(service: &str, results: &[(Address, Results)]) -> Value {
    let entry = |(address, Results { successes, failures, fault }): &(Address, Results)| {
        let reason = if *failures > 0 { fault.to_string() } else { String::new() };
        json!({"Address": address.host, "Port": address.port, "Successes": successes, "Failures": failures, "Reason": reason})
    };
    let instances: Value = results.iter().take(INSTANCES_MAX).map(entry).collect();
    json!({"Service": service, "Instances": instances})
}

async fn report(agent: &impl Agent, upstream: &Upstream, results: &[(Address, Results)]) -> Result<(), ClientError> {
    let body = body(&upstream.current_spec().service, results);
    let response = agent.send(Request::put("/v1/health/reports").json(&body)).await?;
    response.success().map(drop)
}
