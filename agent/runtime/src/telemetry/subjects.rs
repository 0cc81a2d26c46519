//! The gauge `lictor.trouble`, which names the service or node of each alert.
//!
//! Reading metrics needs only `agent:read`, so a name also needs `service:read` or `node:read`. For each cause, one series
//! without a name counts the subjects that are hidden or beyond the limit.

use lictor_api::http::wire::{ServiceHealth, WireTrouble};
use lictor_base::metrics::Row;
use lictor_catalog::Authorizer;
use lictor_catalog::model::folded;
use std::collections::BTreeMap;

/// Maximum number of names for each cause.
const NAMED_MAX: usize = 100;

/// The services or nodes that have one cause of an alert.
#[derive(Clone, Debug)]
pub(super) struct Subjects {
    cause: &'static str,
    /// Where the cause of the troubles is, such as `service` or `node`: a value of [`WireTrouble::kind`].
    kind: &'static str,
    /// The names, longest affected first, so that a new one never displaces a series at the limit.
    names: Vec<String>,
}

impl Subjects {
    pub(super) fn of_nodes(cause: &'static str, kind: &'static str, names: impl Iterator<Item = String>) -> Self {
        Self { cause, kind, names: names.collect() }
    }

    /// The services that are down, except those that are only in maintenance.
    pub(super) fn unavailable(troubles: &[WireTrouble]) -> Self {
        Self::select("unavailable", WireTrouble::SERVICE, troubles, |trouble| trouble.health() == ServiceHealth::Down)
    }

    /// The subjects of the remaining causes: `below-minimum`, `missing` and `critical`.
    pub(super) fn of_troubles(troubles: &[WireTrouble]) -> Vec<Self> {
        let is_below_minimum = |trouble: &WireTrouble| trouble.condition == WireTrouble::BELOW_MINIMUM;
        let is_missing = |trouble: &WireTrouble| trouble.health() == ServiceHealth::Missing;
        let mut all = vec![
            Self::select("below-minimum", WireTrouble::SERVICE, troubles, is_below_minimum),
            Self::select("missing", WireTrouble::SERVICE, troubles, is_missing),
        ];
        all.extend(
            WireTrouble::COUNTED_KINDS.map(|kind| Self::select("critical", kind, troubles, WireTrouble::is_critical)),
        );
        all
    }

    fn select(
        cause: &'static str,
        kind: &'static str,
        troubles: &[WireTrouble],
        has_cause: impl Fn(&WireTrouble) -> bool,
    ) -> Self {
        let mut subjects = BTreeMap::new();
        for trouble in troubles.iter().filter(|trouble| trouble.kind == kind && has_cause(trouble)) {
            let name = if kind == WireTrouble::SERVICE { &trouble.service } else { &trouble.node };
            let oldest = subjects.entry(folded(name)).or_insert((&trouble.since, name));
            *oldest = (&trouble.since, name).min(*oldest);
        }
        let mut subjects = Vec::from_iter(subjects.into_values());
        subjects.sort_unstable();
        Self { cause, kind, names: subjects.into_iter().map(|(_, name)| name.clone()).collect() }
    }

    pub(super) const fn count(&self) -> usize {
        self.names.len()
    }

    pub(super) fn rows(&self, permissions: &dyn Authorizer) -> Vec<Row<f64>> {
        let row = |value| Row::new("lictor.trouble", value).with("cause", self.cause).with("kind", self.kind);
        let named = |name: &String| match self.kind {
            // Fold the case: the spelling is lost with a service's last instance, but the label must not change.
            WireTrouble::SERVICE => permissions.service_read(name).then(|| row(1.0).with("service_name", folded(name))),
            _ => permissions.node_read(name).then(|| row(1.0).with("node_name", name)),
        };
        let mut rows = Vec::from_iter(self.names.iter().filter_map(named).take(NAMED_MAX));
        rows.push(row((self.count() - rows.len()) as f64));
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::AllowAll;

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
        let rows = Subjects::unavailable(&troubles).rows(&AllowAll);
        assert_eq!((rows.len(), &*rows[0].labels[2].1), (NAMED_MAX + 1, "web"));
        assert_eq!((rows[NAMED_MAX].labels.len(), rows[NAMED_MAX].value), (2, 6.0));
    }
}
