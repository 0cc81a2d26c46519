//! The agents without gossip that have a gossip key. They take its successors from the servers, and name them in their
//! nodes.

use super::{PATH, Ring};
use crate::cli::client::{Client, ClientError};
use lictor_catalog::model::{GOSSIP_KEYS_META, NO_GOSSIP_META, SERF_HEALTH};
use lictor_client::rows;
use lictor_gossip::Key;
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// For about as long as the servers need to notice the failure of such an agent.
const POLLS_MAX: usize = 160;

/// The names of those that lack a key.
#[derive(Default)]
pub(super) struct Lacking {
    pub(super) live: Vec<String>,
    pub(super) failed: Vec<String>,
}

/// Waits until the live ones have this key, which is in base64.
pub(super) fn await_key(client: &Client, key: &str) -> Result<Lacking, ClientError> {
    let fingerprint = Key::from(lictor_config::encoding::base64(key).unwrap_or_default()).fingerprint();
    let rings: Vec<Ring> = client.get(PATH, &[])?;
    let datacenters = BTreeSet::from_iter(rings.iter().filter(|ring| !ring.wan).map(|ring| ring.datacenter.as_str()));

    let mut found = lacking(client, &datacenters, &fingerprint)?;
    for _ in 0..POLLS_MAX {
        if found.live.is_empty() {
            break;
        }
        #[expect(clippy::disallowed_methods, reason = "the command has no other work")]
        std::thread::sleep(POLL_INTERVAL);
        found = lacking(client, &datacenters, &fingerprint)?;
    }
    Ok(found)
}

fn lacking(client: &Client, datacenters: &BTreeSet<&str>, fingerprint: &str) -> Result<Lacking, ClientError> {
    let (meta_key, meta_value) = NO_GOSSIP_META;
    let mut found = Lacking::default();
    for &datacenter in datacenters {
        let query = [("dc", datacenter.to_owned()), ("node-meta", format!("{meta_key}:{meta_value}"))];
        let mut nodes: Vec<rows::Node> = client.get("/v1/catalog/nodes", &query)?;
        nodes.retain(|node| node.meta.get(GOSSIP_KEYS_META).is_some_and(|keys| !keys.contains(fingerprint)));
        if nodes.is_empty() {
            continue;
        }

        let critical: Vec<rows::Check> = client.get("/v1/health/state/critical", &query)?;
        let failed =
            BTreeSet::from_iter(critical.iter().filter(|check| &*check.id == SERF_HEALTH).map(|check| &*check.node));
        for node in nodes {
            let names = if failed.contains(&*node.name) { &mut found.failed } else { &mut found.live };
            names.push(if datacenters.len() > 1 { format!("{}.{datacenter}", node.name) } else { node.name });
        }
    }
    Ok(found)
}
