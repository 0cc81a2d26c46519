//! The gauge `lictor.trouble`, which names the service or node of each alert.
//!
//! Reading metrics needs only `agent:read`, so a name also needs `service:read` or `node:read`. For each cause, one series
//! without a name counts the subjects that are hidden or beyond the limit.

use lictor_api::http::wire::WireTrouble;
use lictor_base::metrics::Row;
use lictor_catalog::Authorizer;
use lictor_catalog::model::folded;
use lictor_dispatch::dispatch::alerts::Alert;

/// Maximum number of names for each cause.
const NAMED_MAX: usize = 100;

pub(super) fn rows(alert: &Alert, permissions: &dyn Authorizer) -> Vec<Row<f64>> {
    let row = |value| Row::new("lictor.trouble", value).with("cause", alert.cause.as_str()).with("kind", alert.kind);
    let named = |name: &String| match alert.kind {
        // Fold the case: the spelling is lost with a service's last instance, but the label must not change.
        WireTrouble::SERVICE => permissions.service_read(name).then(|| row(1.0).with("service_name", folded(name))),
        // The name is that of the reporting server, which changes with each election.
        WireTrouble::CLUSTER => None,
        _ => permissions.node_read(name).then(|| row(1.0).with("node_name", name)),
    };
    let mut rows = Vec::from_iter(alert.names.iter().filter_map(named).take(NAMED_MAX));
    rows.push(row((alert.names.len() - rows.len()) as f64));
    rows
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::{AllowAll, Store};

    #[test]
    fn the_oldest_subjects_are_named_once_and_the_others_counted() {
        let trouble = |service: String, since: &str| WireTrouble {
            kind: WireTrouble::SERVICE.to_owned(),
            health: "down".to_owned(),
            since: since.to_owned(),
            service,
            ..WireTrouble::default()
        };
        let mut troubles = Vec::from_iter((0..NAMED_MAX + 5).map(|number| trouble(format!("job{number}"), "2030")));
        troubles.extend([trouble("Web".to_owned(), "2020"), trouble("web".to_owned(), "2040")]);
        let alerts = Alert::of_catalog(&Store::default(), &[], &troubles, WireTrouble::is_critical);
        let rows = rows(&alerts[0], &AllowAll);
        assert_eq!((rows.len(), &*rows[0].labels[2].1), (NAMED_MAX + 1, "web"));
        assert_eq!((rows[NAMED_MAX].labels.len(), rows[NAMED_MAX].value), (2, 6.0));
    }
}
