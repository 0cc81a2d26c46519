//! The leader of a primary asks the other datacenters how far they have copied it, and reports those that miss its
//! changes.
//!
//! It reads their HTTP status of replication, which every release with federation has.

use crate::authorize::TokenPurpose;
use crate::host::{Host, sleep};
use crate::state::State;
use crate::wan;
use bytes::Bytes;
use futures_util::future::join_all;
use lictor_api::conditions::Source;
use lictor_api::http::wan::{SecondaryStatus, WanStatus, primary};
use lictor_api::rpc::wan::WanError;
use lictor_catalog::Store;
use lictor_catalog::model::{Condition, ConditionKind};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(4);
const TIMEOUT: Duration = Duration::from_secs(4);

/// The replication status that another datacenter reports.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    /// The datacenter that it copies; empty if it copies none.
    source_datacenter: String,
    replicated_index: u64,
    last_success: String,
    last_error: String,
    last_error_message: String,
    lag_seconds: Option<u64>,
    returned_tokens: Option<usize>,
    configured_primary: Option<String>,
}

impl Report {
    /// Why this secondary is behind, if it is. `current` is the range of the primary's indexes since the last round.
    fn problem(&self, current: &RangeInclusive<u64>) -> Option<&str> {
        let is_current = current.contains(&self.replicated_index) && self.lag_seconds.is_none_or(|lag| lag == 0);
        let has_failed = self.last_error > self.last_success;
        (!is_current).then_some(if has_failed {
            &self.last_error_message
        } else {
            "the latest changes have not arrived"
        })
    }
}

/// Why another datacenter has sent no report.
#[derive(Debug, thiserror::Error)]
enum ReportError {
    #[error("its leader does not respond")]
    Unreachable,
    #[error(transparent)]
    Request(WanError),
    #[error("{path} responds there with {status} {}", String::from_utf8_lossy(body))]
    Status { path: &'static str, status: u16, body: Bytes },
    #[error(transparent)]
    Decode(serde_json::Error),
}

/// The results of one round.
#[derive(Default)]
struct Findings {
    secondaries: Vec<SecondaryStatus>,
    problems: BTreeMap<ConditionKind, Vec<String>>,
}

impl Findings {
    fn add(&mut self, kind: ConditionKind, problem: String) {
        self.problems.entry(kind).or_default().push(problem);
    }
}

pub async fn run<H: Host>(host: &H, state: &State) {
    let config = &host.facts().config;
    loop {
        let earlier = host.view().store.shared_index().0;
        sleep(host, host.now().until_tick(INTERVAL)).await;
        let is_primary = host.view().leading && primary(config, &host.view().store) == config.datacenter;
        let Findings { secondaries, problems } = if is_primary {
            examine(host, state.federation().status(host.now()), earlier).await
        } else {
            Findings::default()
        };
        state.federation().set_secondaries(secondaries);
        let conditions = problems.into_iter().map(|(kind, problems)| Condition::new(kind, problems.join("; ")));
        state.conditions().set(Source::Secondaries, conditions, host.now());
    }
}

/// The secondaries named by the replication tokens in a restored store. A rebuilt primary knows them in no other way.
fn restored_secondaries(store: &Store) -> impl Iterator<Item = &str> {
    let tokens = store.last_restore().into_iter().flat_map(|_| store.acl().tokens());
    tokens.filter_map(|token| match TokenPurpose::of(token) {
        Some(TokenPurpose::Replication { secondary }) => Some(secondary),
        _ => None,
    })
}

async fn request<H: Host>(host: &H, datacenter: &str) -> Result<Report, ReportError> {
    let path = if host.resolver().enabled() { "/v1/acl/replication" } else { "/v1/operator/replication" };
    match wan::get(host, datacenter, path, TIMEOUT).await {
        Ok(reply) if reply.status == 200 => serde_json::from_slice(&reply.body).map_err(ReportError::Decode),
        Ok(reply) => Err(ReportError::Status { path, status: reply.status, body: reply.body }),
        Err(WanError::Unreachable { .. }) => Err(ReportError::Unreachable),
        Err(error) => Err(ReportError::Request(error)),
    }
}

async fn examine<H: Host>(host: &H, mut status: WanStatus, earlier_index: u64) -> Findings {
    status.datacenters.sort_unstable();
    let reports = join_all(status.datacenters.iter().map(|(name, _)| request(host, name))).await;

    let own = &host.facts().config.datacenter;
    let current = earlier_index..=host.view().store.shared_index().0;
    // Without ACLs and without `primary_datacenter`, the datacenters are independent on purpose.
    let expects_copies = status.names_primary || host.resolver().enabled();
    let mut findings = Findings::default();

    for datacenter in restored_secondaries(&host.view().store).filter(|name| !status.names(own).contains(name)) {
        let remedy = "join it with `lictor join -wan`, or delete the token if it is gone";
        let detail = format!("{datacenter} has a replication token, but is not in the WAN: {remedy}");
        findings.add(ConditionKind::SecondaryStalled, detail);
    }

    for ((datacenter, _), report) in status.datacenters.into_iter().zip(reports) {
        let last =
            status.secondaries.iter().find(|last| last.datacenter == datacenter).map(|last| last.replicated_index);
        let (replicated_index, problem) = match report {
            Ok(report) if report.source_datacenter == *own => {
                if let Some(count) = report.returned_tokens {
                    let list = format!("`lictor troubles -datacenter={datacenter}` lists them");
                    findings
                        .add(ConditionKind::TokensReturned, format!("{datacenter} has noticed {count}, and {list}"));
                }
                (report.replicated_index, report.problem(&current).map(str::to_owned))
            }
            Ok(Report { source_datacenter: source, configured_primary, .. }) => {
                if expects_copies || configured_primary.is_some() {
                    let source = if source.is_empty() { "no other datacenter" } else { &source };
                    let detail = format!("{own} is a primary, but {datacenter} copies {source}");
                    findings.add(ConditionKind::TwoPrimaries, detail);
                }
                continue;
            }
            Err(cause) if expects_copies || last.is_some() => {
                (last.unwrap_or(0), Some(format!("its state is unknown: {cause}")))
            }
            Err(_) => continue,
        };

        if let Some(problem) = &problem {
            findings.add(ConditionKind::SecondaryStalled, format!("{datacenter}: {problem}"));
        }
        let problem = problem.unwrap_or_default();
        findings.secondaries.push(SecondaryStatus { datacenter, replicated_index, problem });
    }
    findings
}
