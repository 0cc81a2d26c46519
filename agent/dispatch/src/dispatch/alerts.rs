//! The services and nodes that need attention. The gauge `lictor.trouble` and the notifications share this selection.

use lictor_api::http::wire::{ServiceHealth, WireTrouble};
use lictor_catalog::model::{SERF_HEALTH, folded};
use lictor_catalog::notification::TroubleCause;
use lictor_catalog::{Status, Store};
use lictor_core::view::View;
use lictor_gossip::{Member, MemberStatus};
use std::collections::BTreeMap;

/// The services or nodes that have one cause of an alert.
#[derive(Clone, Debug)]
pub struct Alert {
    pub cause: TroubleCause,
    /// Where the cause of the troubles is, such as `service` or `node`: a value of [`WireTrouble::kind`].
    pub kind: &'static str,
    /// The names, longest affected first, so that a new one never displaces a series at the gauge's limit.
    pub names: Vec<String>,
}

impl Alert {
    /// The alerts that follow from the catalog and the members, also those without names. `is_critical` selects the
    /// troubles with the cause `critical`.
    pub fn of_catalog(
        store: &Store,
        members: &[Member],
        troubles: &[WireTrouble],
        is_critical: fn(&WireTrouble) -> bool,
    ) -> Vec<Self> {
        // Do not name a failed agent whose node is gone from the catalog, or whose group replaces machines by itself.
        let is_missed = |name| store.node(name).is_some_and(|node| !node.is_of_group());
        let failed = agents(members, store).into_iter().filter(|(name, status)| *status == "failed" && is_missed(name));
        let names = failed.map(|(name, _)| name.to_owned()).collect();

        let service = WireTrouble::SERVICE;
        let mut alerts = vec![
            Self::select(TroubleCause::Unavailable, service, troubles, |one| one.health() == ServiceHealth::Down),
            Self { cause: TroubleCause::Failed, kind: WireTrouble::NODE, names },
            Self::select(TroubleCause::BelowMinimum, service, troubles, |one| {
                one.condition == WireTrouble::BELOW_MINIMUM
            }),
            Self::select(TroubleCause::Missing, service, troubles, |one| one.health() == ServiceHealth::Missing),
        ];
        alerts.extend(
            WireTrouble::COUNTED_KINDS.map(|kind| Self::select(TroubleCause::Critical, kind, troubles, is_critical)),
        );
        alerts
    }

    /// The servers that the leader finds unhealthy.
    pub fn of_servers(view: &View) -> Self {
        let unhealthy = view.servers.iter().filter(|server| !server.health.is_some_and(|health| health.healthy));
        let names = unhealthy.map(lictor_core::view::Server::label).collect();
        Self { cause: TroubleCause::Unhealthy, kind: WireTrouble::SERVER, names }
    }

    fn select(
        cause: TroubleCause,
        kind: &'static str,
        troubles: &[WireTrouble],
        has_cause: fn(&WireTrouble) -> bool,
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
}

/// The name and status of each agent. Agents without gossip are included, so that one alert covers all, and the members
/// left over from when they gossiped are ignored.
pub fn agents<'a>(members: &'a [Member], store: &'a Store) -> Vec<(&'a str, &'static str)> {
    let status_of = |member: &Member| match member.status {
        MemberStatus::Alive | MemberStatus::Suspect => "alive",
        MemberStatus::Dead => "failed",
        MemberStatus::Left => "left",
    };
    let is_former = |member: &Member| store.node(&member.name).is_some_and(|node| node.is_without_gossip());
    let members = members.iter().filter(|member| !member.is_foreign() && !is_former(member));
    let mut agents: Vec<_> = members.map(|member| (&*member.name, status_of(member))).collect();
    let checks = store.nodes_without_gossip().filter_map(|node| store.check(&node.name, SERF_HEALTH));
    agents
        .extend(checks.map(|check| (&*check.node, if check.status == Status::Critical { "failed" } else { "alive" })));
    agents
}
