//! The result of a check belongs to what was checked. It follows that target when a check, an instance or a node is renamed,
//! and never passes to another target.

use super::definitions::monitored_definition;
use super::node::ExternalNode;
use lictor_catalog::Check;
use lictor_catalog::model::folded;
use lictor_local::checks::{Kind, monitored};
use std::collections::BTreeMap;

/// What a check tests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    /// The URL or address of each kind of check.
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

/// A new password names no other server.
fn without_user(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    format!("{scheme}://{}", &rest[authority.rfind('@').map_or(0, |at| at + 1)..])
}

/// Two checks of one target may ask different questions, such as whether it is a primary or a replica.
fn question(check: &Check) -> Result<Option<Kind>, &str> {
    monitored_definition(check).map(|definition| monitored::kind(definition).ok()).ok_or(&check.name)
}

/// The checks of some nodes, by their targets.
#[derive(Debug, Default)]
pub(super) struct Results<'a> {
    checks: BTreeMap<Target, Vec<&'a Check>>,
    /// By the address of their node.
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

    /// The check whose result applies to this check of a node. It has the same target, and asks it the same, or else is its
    /// own earlier version, or belongs to the same service. Of several others, it is the worst.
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
