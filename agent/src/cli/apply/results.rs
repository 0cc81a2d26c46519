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
    /// The URL or address of each kind of check, and the names of a virtual host.
    Definition([String; 4], [String; 2]),
    /// For a check that another program updates, the address and port of its instance or node.
    Owner(String, u16),
}

impl Target {
    fn of(node: &ExternalNode, check: &Check) -> Self {
        let Some(definition) = monitored_definition(check) else {
            let (address, port) = node.address_of(&check.service_id);
            return Self::Owner(address.to_owned(), port);
        };

        let hosts = definition.header.iter().filter(|(name, _)| name.eq_ignore_ascii_case("host"));
        let host = hosts.flat_map(|(_, values)| values).cloned().collect();
        let h2ping = definition.extra().get("H2PING").map(ToString::to_string).unwrap_or_default();
        // A new password names no other server.
        let mut public = definition.clone();
        public.hide_secrets();
        Self::Definition([public.http, public.tcp, public.grpc, h2ping], [host, public.tls_server_name])
    }
}

/// Two checks of one target may ask different questions, such as whether it is a primary or a replica.
fn question(check: &Check) -> Result<Option<Kind>, &str> {
    monitored_definition(check).map(|definition| monitored::kind(definition).ok()).ok_or(&check.name)
}

/// The checks of some nodes, by their targets.
#[derive(Debug, Default)]
pub(super) struct Results<'a>(BTreeMap<Target, Vec<&'a Check>>);

impl<'a> Results<'a> {
    pub(super) fn of(nodes: impl IntoIterator<Item = &'a ExternalNode>) -> Self {
        let mut results = BTreeMap::<_, Vec<_>>::new();
        for node in nodes {
            for check in node.checks.values() {
                results.entry(Target::of(node, check)).or_default().push(check);
            }
        }
        Self(results)
    }

    /// The check whose result applies to this check of a node: one that asks its target the same, or else its own earlier
    /// version with that target. Of several others, the worst.
    pub(super) fn find(&self, node: &ExternalNode, check: &Check) -> Option<&'a Check> {
        let asked = question(check);
        let is_own =
            |stored: &Check| folded(&stored.node) == folded(node.name()) && folded(&stored.id) == folded(&check.id);
        let candidates = self.0.get(&Target::of(node, check))?.iter();
        let ranked = candidates.map(|stored| ((question(stored) == asked, is_own(stored), stored.status), *stored));
        let applicable = ranked.filter(|((asks_same, is_own, _), _)| *asks_same || *is_own);
        applicable.max_by_key(|(rank, _)| *rank).map(|(_, stored)| stored)
    }
}
