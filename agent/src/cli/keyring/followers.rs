//! Tracks the agents that have a gossip key but do not gossip. They get new keys from the servers, and record in their
//! node's metadata which keys they have.

use super::{PATH, Ring};
use crate::cli::client::Client;
use crate::cli::verb::CommandError;
use lictor_catalog::model::{GOSSIP_KEYS_META, NO_GOSSIP_META, SERF_HEALTH};
use lictor_client::{Request, rows};
use lictor_gossip::Key;
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of polls for a key: 40 s, about as long as the servers need to notice that such an agent has failed.
const POLLS_MAX: usize = 160;
const HIDDEN_NODES: &str =
    "the token may not read all agents without gossip, which may need the new key: give it node:read";

/// The names of the agents without gossip that lack a gossip key.
#[derive(Default)]
pub(super) struct Lacking {
    /// The agents that can still receive the key.
    pub(super) pending: Vec<String>,
    /// The agents that have failed, or have missed an earlier rotation.
    pub(super) absent: Vec<String>,
}

/// Waits until the running agents without gossip have `key` (in base64). Returns those that still lack it.
pub(super) fn await_key(client: &Client, key: &str) -> Result<Lacking, CommandError> {
    let rings: Vec<Ring> = client.get(PATH, &[])?;
    let mut found = lacking(client, &rings, key)?;
    for _ in 0..POLLS_MAX {
        if found.pending.is_empty() {
            break;
        }
        #[expect(clippy::disallowed_methods, reason = "the command has no other work")]
        std::thread::sleep(POLL_INTERVAL);
        found = lacking(client, &rings, key)?;
    }
    Ok(found)
}

fn has_key(node: &rows::Node, key: &str) -> bool {
    let fingerprint = Key::from(lictor_config::encoding::base64(key).unwrap_or_default()).fingerprint();
    node.meta.get(GOSSIP_KEYS_META).is_some_and(|keys| keys.contains(&fingerprint))
}

fn lacking(client: &Client, rings: &[Ring], key: &str) -> Result<Lacking, CommandError> {
    let datacenters = BTreeSet::from_iter(rings.iter().filter(|ring| !ring.wan).map(|ring| ring.datacenter.as_str()));
    let installed = BTreeSet::from_iter(rings.iter().flat_map(|ring| ring.keys.keys()));
    let (meta_key, meta_value) = NO_GOSSIP_META;

    let mut found = Lacking::default();
    for &datacenter in &datacenters {
        let query = [("dc", datacenter.to_owned()), ("node-meta", format!("{meta_key}:{meta_value}"))];
        let response = client.send_ok(Request::get("/v1/catalog/nodes").queries(query.clone()))?;
        if response.is_filtered() {
            return Err(CommandError::Refused(HIDDEN_NODES.to_owned()));
        }
        let mut nodes: Vec<rows::Node> = response.json()?;
        nodes.retain(|node| node.meta.contains_key(GOSSIP_KEYS_META) && !has_key(node, key));
        if nodes.is_empty() {
            continue;
        }

        let critical: Vec<rows::Check> = client.get("/v1/health/state/critical", &query)?;
        let failed =
            BTreeSet::from_iter(critical.iter().filter(|check| &*check.id == SERF_HEALTH).map(|check| &*check.node));
        for node in nodes {
            let can_follow = !failed.contains(&*node.name) && installed.iter().any(|key| has_key(&node, key));
            let names = if can_follow { &mut found.pending } else { &mut found.absent };
            names.push(if datacenters.len() > 1 { format!("{}.{datacenter}", node.name) } else { node.name });
        }
    }
    Ok(found)
}
