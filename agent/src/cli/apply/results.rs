//! Keeps check results across changes. A result belongs to the check's target, such as a URL: it survives the renaming
//! of a check, an instance or a node, and is never applied to another target.

use super::definitions::monitored_definition;
use super::node::ExternalNode;
use lictor_catalog::Check;
use lictor_catalog::model::folded;
use lictor_local::checks::{Kind, monitored};
use std::collections::BTreeMap;

/// What a check tests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    /// The URL or address in the check's definition, with one element for each type of check.
    Definition([String; 4]),
    /// For a check that another program updates, the service, address and port of its instance, or the address of its node.
    Owner(String, String, u16),
}

impl Target {
    fn of(node: &ExternalNode, check: &Check) -> Self {
        let Some(definition) = monitored_definition(check) else {
            let service = node.services.get(&*folded(&check.service_id)).map(|service| service.name.to_string());
            let (address, port) = node.address_of(&check.service_id);
            return Self::Owner(service.unwrap_or_default(), address.to_owned(), port);
        };
        let h2ping = definition.extra().get("H2PING").map(ToString::to_string).unwrap_or_default();
        Self::Definition([
            without_user(&definition.http),
            without_user(&definition.tcp),
            definition.grpc.clone(),
            h2ping,
        ])
    }
}

/// Removes the credentials from a URL, so that a new password does not make it a different target.
fn without_user(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    format!("{scheme}://{}", &rest[authority.rfind('@').map_or(0, |at| at + 1)..])
}

/// What a check asks of its target, such as whether it is a replica. `Err` has the name of a check without a target.
fn question(check: &Check) -> Result<Option<Kind>, &str> {
    monitored_definition(check).map(|definition| monitored::kind(definition).ok()).ok_or(&check.name)
}

/// The stored checks of some nodes with their results, indexed by target.
#[derive(Debug, Default)]
pub(super) struct Results<'a> {
    checks: BTreeMap<Target, Vec<&'a Check>>,
    /// The ping checks, by the address of their node.
    pings: BTreeMap<&'a str, &'a Check>,
}

impl<'a> Results<'a> {
    pub(super) fn of(nodes: impl IntoIterator<Item = &'a ExternalNode>) -> Self {
        let mut results = Self::default();
        for node in nodes {
            for check in node.checks.values() {
                results.checks.entry(Target::of(node, check)).or_default().push(check);
            }
            results.pings.extend(node.ping.as_deref().map(|ping| (&*node.node.address, ping)));
        }
        results
    }

    pub(super) fn ping(&self, address: &str) -> Option<&'a Check> {
        self.pings.get(address).copied()
    }

    /// Finds the stored check of the same target whose result `check` inherits. In order of preference, it has the same
    /// `question`, is an earlier version of `check`, or has the same service. The worst status breaks ties.
    pub(super) fn find(&self, node: &ExternalNode, check: &Check) -> Option<&'a Check> {
        let asked = question(check);
        let service = node.services.get(&*folded(&check.service_id)).map(|service| &service.name);
        let rank = |stored: &Check| {
            let is_own = folded(&stored.node) == folded(node.name()) && folded(&stored.id) == folded(&check.id);
            // Without a target, only its name says what a check is about.
            let is_of_service = asked.is_ok() && service == Some(&stored.service_name);
            ([question(stored) == asked, is_own, is_of_service], stored.status)
        };
        let ranked = self.checks.get(&Target::of(node, check))?.iter().map(|stored| (rank(stored), *stored));
        let applicable = ranked.filter(|((likeness, _), _)| likeness.contains(&true));
        applicable.max_by_key(|(rank, _)| *rank).map(|(_, stored)| stored)
    }
}
