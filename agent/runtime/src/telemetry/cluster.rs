//! The leader's gauges of the whole datacenter.
//!
//! Labels come from fixed sets, and name no node or service: reading metrics needs only `agent:read`. Every combination is
//! reported, also with 0, so that a missing series means that there is no leader.

use lictor_api::conditions::Active;
use lictor_api::http::Context;
use lictor_api::http::wire::WireTrouble;
use lictor_base::metrics::Row;
use lictor_base::sync::lock;
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::{AllowAll, Index, Query, Rows, Status, Store};
use lictor_dispatch::dispatch::troubles;
use lictor_gossip::{Member, MemberStatus};
use std::sync::Mutex;

/// The gauges, computed once for each state, since finding all troubles visits every failing check.
#[derive(Debug, Default)]
pub(super) struct Gauges(Mutex<Option<(Version, Vec<Row<f64>>)>>);

/// The index of the catalog, the version of the local view, and the leader's own conditions.
type Version = (Index, u64, Vec<Active>);

impl Gauges {
    pub(super) fn read(&self, context: &Context<'_>, active: &[Active]) -> Vec<Row<f64>> {
        let version = (context.view.applied, context.local.version, active.to_vec());
        let mut cached = lock(&self.0);
        cached.take_if(|(known, _)| *known != version);
        cached.get_or_insert_with(|| (version, compute(context, active))).1.clone()
    }
}

fn compute(context: &Context<'_>, active: &[Active]) -> Vec<Row<f64>> {
    let store = &context.view.store;
    let mut gauges = vec![Row::new("lictor.services.unavailable", store.unavailable_count() as f64)];
    gauges.extend(trouble_gauges(&troubles::at_leader(context, active)));
    gauges.extend(check_gauges(store));
    gauges.extend(member_gauges(&context.local.members, store));
    gauges
}

fn trouble_gauges(troubles: &[WireTrouble]) -> Vec<Row<f64>> {
    let mut gauges = Vec::new();
    for kind in [WireTrouble::SERVICE, WireTrouble::NODE, WireTrouble::SERVER, WireTrouble::AGENT] {
        for status in [Status::Warning.as_str(), Status::Critical.as_str()] {
            let count = troubles.iter().filter(|trouble| trouble.kind == kind && trouble.status == status).count();
            gauges.push(Row::new("lictor.troubles", count as f64).with("kind", kind).with("status", status));
        }
    }
    gauges
}

/// Only failing checks are visited. Maintenance is counted apart from them, since it is intended.
fn check_gauges(store: &Store) -> [Row<f64>; 4] {
    let with_status =
        |status| match (Query::HealthState { state: Some(status), meta: Vec::new() }).run(store, &AllowAll) {
            (_, Rows::Checks(checks)) => checks,
            _ => Vec::new(),
        };
    let warning = with_status(Status::Warning).len();
    let critical = with_status(Status::Critical);
    let maintenance = critical.iter().filter(|check| check.id.is_maintenance()).count();
    let counts = [
        ("passing", store.sizes().checks.saturating_sub(warning + critical.len())),
        ("warning", warning),
        ("critical", critical.len() - maintenance),
        ("maintenance", maintenance),
    ];
    counts.map(|(status, count)| Row::new("lictor.health.checks", count as f64).with("status", status))
}

/// Includes the agents without gossip, so that one alert covers all. Their former members are ignored.
fn member_gauges(members: &[Member], store: &Store) -> [Row<f64>; 3] {
    let status_of = |member: &Member| match member.status {
        MemberStatus::Alive | MemberStatus::Suspect => "alive",
        MemberStatus::Dead => "failed",
        MemberStatus::Left => "left",
    };
    let is_former = |member: &Member| store.node(&member.name).is_some_and(|node| node.is_without_gossip());
    let mut statuses: Vec<_> =
        members.iter().filter(|member| !member.is_foreign() && !is_former(member)).map(status_of).collect();
    let checks = store.nodes_without_gossip().filter_map(|node| store.check(&node.name, SERF_HEALTH));
    statuses.extend(checks.map(|check| if check.status == Status::Critical { "failed" } else { "alive" }));
    ["alive", "failed", "left"].map(|status| {
        let count = statuses.iter().filter(|own| **own == status).count();
        Row::new("lictor.members", count as f64).with("status", status)
    })
}
