//! Runs the checks that the leader assigns to this monitor, and reports their results.

use super::leader;
use super::state::Worker;
use crate::host::{Host, sleep, unless, with_timeout};
use crate::servers::{self, Policy, Prefer, Traffic, Urgency, Verdict};
use crate::state::State;
use futures_util::future::{FutureExt as _, abortable, join};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use lictor_api::conditions::Source;
use lictor_api::rpc::monitor::{Report, Response};
use lictor_api::rpc::transport::RpcError;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_config::MonitorConfig;
use lictor_local::checks::{Outcome, Probe, Start};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How often due checks are started, and changed votes are sent.
const TICK: Duration = Duration::from_millis(100);
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(4);

/// Runs this agent's monitor while it is enabled. `probe` must connect only to what the configuration allows.
pub async fn run<H: Host, F: Future<Output = Outcome>>(
    host: &H,
    state: &State,
    probe: impl Fn(Probe, Arc<MonitorConfig>) -> F,
) {
    loop {
        let (config, change) = state.monitoring().config();
        if config.is_enabled() {
            let checks = check(host, state, |request| probe(request, Arc::clone(&config)));
            unless(change, Box::pin(join(checks, report(host, state, &config)))).await;
            *state.monitoring().worker() = Worker::default();
            state.conditions().set(Source::Monitor, None, host.now());
        } else {
            change.await;
        }
    }
}

async fn check<H: Host, F: Future<Output = Outcome>>(host: &H, state: &State, probe: impl Fn(Probe) -> F) {
    let mut running = FuturesUnordered::new();
    let mut handles = BTreeMap::new();
    loop {
        let starts = state.monitoring().worker().checks.start_due(host.now(), 0);
        for Start { run, probe: request, .. } in starts {
            let (outcome, handle) = abortable(probe(request));
            handles.insert(run, handle);
            running.push(outcome.map(move |outcome| (run, outcome.unwrap_or(Outcome::Stopped))));
        }
        let cancelled = std::mem::take(&mut state.monitoring().worker().cancelled);
        cancelled.iter().filter_map(|run| handles.get(run)).for_each(|handle| handle.abort());
        let collect = async {
            while let Some((run, outcome)) = running.next().await {
                handles.remove(&run);
                state.monitoring().worker().finish(run, outcome, host.now());
            }
            std::future::pending::<()>().await;
        };
        with_timeout(host, TICK, collect).await;
    }
}

async fn report<H: Host>(host: &H, state: &State, config: &MonitorConfig) {
    let worker = || state.monitoring().worker();
    let mut refusal = None;
    let zone = host.facts().config.locality.as_ref().map(|place| format!("{}/{}", place.region, place.zone));

    loop {
        let next = host.now() + REPORT_INTERVAL;
        let token = host.resolver().secret_for(config.token().reveal()).into();
        let report = Report {
            token,
            zone: zone.as_deref().unwrap_or_default().trim_matches('/').to_owned(),
            ..worker().report(host.now())
        };

        let response = send(host, report).await;
        let is_accepted = matches!(response, Response::Accepted(_));
        match response {
            Response::Accepted(response) => {
                refusal = response.is_denied.then(|| "it may write none of the targets".to_owned());
                worker().accept(response, config, host.now());
            }
            Response::TokenError(error) => {
                refusal = Some(error);
                worker().set_targets(&BTreeSet::new());
            }
            Response::NotLeader | Response::NotReady => worker().resend(),
        }

        let token = refusal
            .iter()
            .map(|cause| Condition::new(ConditionKind::MonitorToken, format!("acl.tokens.monitor: {cause}")));
        state.conditions().set(Source::Monitor, token.chain(worker().checks.conditions()), host.now());

        while host.now() < next {
            sleep(host, TICK).await;
            if is_accepted && worker().is_urgent() {
                break;
            }
        }
    }
}

/// Sends a report directly to the leader, since followers forward only the reports of agents without gossip.
async fn send<H: Host>(host: &H, report: Report) -> Response {
    if host.view().leading {
        return leader::receive(host, Some(&host.facts().node_name), true, report);
    }
    let report = &report;
    let policy = Policy { prefer: Prefer::Leader, traffic: Traffic::Bulk, ..Policy::read(Urgency::Caller) };
    let judge = |response| match response {
        Ok(Response::NotLeader) | Err(RpcError::Unsupported { .. } | RpcError::Denied(_)) => Verdict::Next,
        Ok(response) => Verdict::Accept(response),
        // Do not try the next server: the ages in this report are outdated by now, so the caller builds a new one.
        Err(_) => Verdict::Accept(Response::NotLeader),
    };
    let response = servers::send(host, policy, |link| async move { Ok(link.send(report, TIMEOUT).await) }, judge);
    response.await.unwrap_or(Response::NotLeader)
}
