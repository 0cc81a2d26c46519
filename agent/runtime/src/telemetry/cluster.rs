//! The leader's gauges of the whole datacenter.
//!
//! Labels come from fixed sets, except in [`super::subjects`] and for traffic. Every combination is reported, also with
//! 0, so that a missing series means that there is no leader.

use super::subjects;
use lictor_api::conditions::Active;
use lictor_api::http::Context;
use lictor_api::http::wire::WireTrouble;
use lictor_base::metrics::Row;
use lictor_base::sync::lock;
use lictor_catalog::notification::TroubleCause;
use lictor_catalog::{AllowAll, Authorizer, Index, Query, Rows, Status, Store};
use lictor_dispatch::dispatch::alerts::{Alert, agents};
use lictor_dispatch::dispatch::troubles;
use lictor_dispatch::monitors::state::Monitoring;
use lictor_dispatch::monitors::traffic;
use lictor_local::checks::alias::follows_maintenance;
use std::sync::{Arc, Mutex};

/// The leader's gauges, cached until the state changes, since computing them visits every failing check.
#[derive(Debug, Default)]
pub(super) struct Gauges(Mutex<Option<(Version, Arc<Values>)>>);

/// The cache key of the gauges: the catalog's index, the local view's version, and the leader's own conditions.
type Version = (Index, u64, Vec<Active>);

#[derive(Debug)]
struct Values {
    counts: Vec<Row<f64>>,
    alerts: Vec<Alert>,
}

impl Gauges {
    pub(super) fn counts(&self, context: &Context<'_>, active: &[Active]) -> Vec<Row<f64>> {
        self.values(context, active).counts.clone()
    }

    pub(super) fn named(
        &self,
        context: &Context<'_>,
        active: &[Active],
        permissions: &dyn Authorizer,
    ) -> Vec<Row<f64>> {
        let values = self.values(context, active);
        // Unhealthy servers are not cached, since their health changes without a new `Version`.
        let servers = Alert::of_servers(context.view);
        values.alerts.iter().chain([&servers]).flat_map(|alert| subjects::rows(alert, permissions)).collect()
    }

    fn values(&self, context: &Context<'_>, active: &[Active]) -> Arc<Values> {
        let version = (context.view.applied, context.local.version, active.to_vec());
        let mut cached = lock(&self.0);
        cached.take_if(|(known, _)| *known != version);
        Arc::clone(&cached.get_or_insert_with(|| (version, Arc::new(compute(context, active)))).1)
    }
}

fn compute(context: &Context<'_>, active: &[Active]) -> Values {
    let store = &context.view.store;
    let troubles = troubles::at_leader(context.view, context.local, context.facts, active);
    let alerts = Alert::of_catalog(store, &context.local.members, &troubles, WireTrouble::is_critical);
    let unavailable =
        alerts.iter().filter(|alert| alert.cause == TroubleCause::Unavailable).flat_map(|alert| &alert.names);
    let agents = agents(&context.local.members, store);

    let mut counts = vec![Row::new("lictor.services.unavailable", unavailable.count() as f64)];
    counts.extend(trouble_gauges(&troubles));
    counts.extend(check_gauges(store));
    counts.extend(["alive", "failed", "left"].map(|status| {
        let count = agents.iter().filter(|(_, own)| *own == status).count();
        Row::new("lictor.members", count as f64).with("status", status)
    }));
    Values { counts, alerts }
}

/// The traffic rates between services. A pair without reports has no series, since 0 would claim that no call fails.
pub(super) fn traffic_gauges(
    monitoring: &Monitoring,
    context: &Context<'_>,
    permissions: &dyn Authorizer,
) -> Vec<Row<f64>> {
    let mut gauges = Vec::new();
    for ((caller, service), rates) in traffic::rates(monitoring, context.view, context.now, permissions) {
        let results = [
            ("ok", rates.ok),
            ("4xx", rates.client_errors),
            ("5xx", rates.server_errors),
            ("undelivered", rates.undelivered),
            ("denied", rates.denied),
        ];
        gauges.extend(results.map(|(result, rate)| {
            let row = Row::new("lictor.traffic.rate", rate).with("caller", &caller);
            row.with("service_name", &service).with("result", result)
        }));
    }
    gauges
}

fn trouble_gauges(troubles: &[WireTrouble]) -> Vec<Row<f64>> {
    let mut gauges = Vec::new();
    for kind in WireTrouble::COUNTED_KINDS {
        for status in [Status::Warning.as_str(), Status::Critical.as_str()] {
            let count = troubles.iter().filter(|trouble| trouble.kind == kind && trouble.status == status).count();
            gauges.push(Row::new("lictor.troubles", count as f64).with("kind", kind).with("status", status));
        }
    }
    gauges
}

/// The number of checks by status. Maintenance is intended, so it does not count as critical.
fn check_gauges(store: &Store) -> [Row<f64>; 4] {
    let with_status =
        |status| match (Query::HealthState { state: Some(status), meta: Vec::new() }).run(store, &AllowAll) {
            (_, Rows::Checks(checks)) => checks,
            _ => Vec::new(),
        };
    let warning = with_status(Status::Warning).len();
    let critical = with_status(Status::Critical);
    let maintenance = critical.iter().filter(|check| check.id.is_maintenance() || follows_maintenance(check)).count();

    let counts = [
        ("passing", store.sizes().checks.saturating_sub(warning + critical.len())),
        ("warning", warning),
        ("critical", critical.len() - maintenance),
        ("maintenance", maintenance),
    ];
    counts.map(|(status, count)| Row::new("lictor.health.checks", count as f64).with("status", status))
}
