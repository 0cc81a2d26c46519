//! Notices another running agent with this one's node ID. Gossip refuses such an agent, but without gossip, the two
//! overwrite each other's node.

use lictor_base::time::Instant;
use lictor_catalog::Node;
use lictor_catalog::model::{Condition, ConditionKind, HOST_NAME_META, VERSION_META};
use std::time::Duration;

/// How long an overwrite of the node is remembered. This is longer than the interval of full syncs in a small cluster.
const MEMORY: Duration = Duration::from_secs(150);

/// The last time that the catalog had this agent's ID at another address.
#[derive(Debug)]
pub(super) struct Overwrite {
    at: Instant,
    /// The addresses of both agents, sorted so that both report the same text.
    addresses: [String; 2],
    /// Whether the node was overwritten more than once. Once may be due to a restore or an address change.
    is_repeated: bool,
}

impl Overwrite {
    /// Updates the last overwrite after a read: records one if `listed` has this agent's ID at another address.
    pub(super) fn after_read(last: Option<Self>, own: &Node, listed: Option<&Node>, now: Instant) -> Option<Self> {
        let last = last.filter(|last| now.since(last.at) < MEMORY);
        let is_twin = |listed: &&Node| {
            let is_agent = listed.is_without_gossip() && listed.meta.contains_key(VERSION_META);
            is_agent && listed.id == own.id && location(listed) != location(own)
        };
        let Some(twin) = listed.filter(is_twin) else { return last };

        let mut addresses = [own, twin].map(location);
        addresses.sort_unstable();
        Some(Self { at: now, addresses, is_repeated: last.is_some() })
    }

    pub(super) fn condition(&self) -> Option<Condition> {
        let [first, second] = &self.addresses;
        let detail = format!("the agents at {first} and {second} have one node ID");
        self.is_repeated.then(|| Condition::new(ConditionKind::DuplicateAgent, detail))
    }
}

/// A node's address with its host name, because machines behind different NATs may have the same address.
fn location(node: &Node) -> String {
    match node.meta.get(HOST_NAME_META) {
        Some(host) => format!("{} ({host})", node.address),
        None => node.address.clone(),
    }
}
