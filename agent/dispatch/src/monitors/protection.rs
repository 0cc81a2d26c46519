//! Suspends `deregister_critical_service_after` for instances whose service is below its minimum of available
//! instances, and for all while no server can tell. The heartbeats of the home server bring the answer; without them,
//! an agent with a critical service asks for it. Also tells local state which services have a minimum.

use super::leader;
use super::state::RECOVERY;
use crate::forward;
use crate::host::{Host, perform, sleep};
use crate::servers::{self, Policy, Urgency, Verdict};
use lictor_api::rpc::monitor::ProtectedRequest;
use lictor_catalog::Status;
use lictor_catalog::model::ServiceId;
use lictor_core::act::AgentAction;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How often the protected instances are determined: far below the minute that one must be critical to be deregistered.
const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(2);
/// How often the services with a minimum number of instances are read. That needs no request to a server.
const MINIMUMS_INTERVAL: Duration = Duration::from_secs(2);

pub async fn run<H: Host>(host: &H) {
    futures_util::future::join(protect(host), report_minimums(host)).await;
}

async fn report_minimums<H: Host>(host: &H) {
    let mut applied = Vec::new();
    loop {
        sleep(host, MINIMUMS_INTERVAL).await;
        let minimums = if forward::follows_log(host) {
            Some(host.view().store.minimums_on(&host.facts().node_name))
        } else {
            host.state().servers().heartbeat().map(|heartbeat| heartbeat.status.minimums.clone())
        };
        if let Some(minimums) = minimums.filter(|minimums| *minimums != applied)
            && perform(host, AgentAction::SetMinimums(minimums.clone()), TIMEOUT).await
        {
            applied = minimums;
        }
    }
}

async fn protect<H: Host>(host: &H) {
    let mut until = BTreeMap::new();
    let mut applied = Vec::new();
    loop {
        sleep(host, INTERVAL).await;
        let is_critical = |check: &&std::sync::Arc<lictor_catalog::Check>| {
            check.status == Status::Critical && !check.service_id.is_empty() && !check.id.is_maintenance()
        };
        let critical: Vec<_> = host.local().checks.values().filter(is_critical).cloned().collect();
        let response = if critical.is_empty() { None } else { request(host).await };
        let below: Option<BTreeSet<_>> = response.map(|ids| ids.iter().map(ServiceId::folded).collect());
        until.retain(|_, until| host.now() < *until);
        for check in critical {
            let key = check.service_id.folded();
            if below.as_ref().is_none_or(|below| below.contains(&key)) {
                // Extend the protection: the last instances to recover need another run of their checks, and after an
                // outage the catalog may lack failures.
                let end = until.entry(key).or_default();
                *end = (host.now() + RECOVERY + check.interval).max(*end);
            }
        }
        let protected: Vec<_> = until.keys().cloned().map(ServiceId::from).collect();
        if protected != applied && perform(host, AgentAction::Protect(protected.clone()), TIMEOUT).await {
            applied = protected;
        }
    }
}

async fn request<H: Host>(host: &H) -> Option<Vec<ServiceId>> {
    if forward::follows_log(host) {
        return leader::protected(host, Some(&host.facts().node_name));
    }
    let heartbeat = host.state().servers().heartbeat();
    if let Some(protected) = heartbeat.and_then(|heartbeat| heartbeat.status.protected.clone()) {
        return Some(protected);
    }
    let judge = |protected: Option<_>| protected.map_or(Verdict::Next, Verdict::Accept);
    let policy = Policy::read(Urgency::Background);
    servers::request(host, policy, &ProtectedRequest, TIMEOUT, judge).await.ok()
}
