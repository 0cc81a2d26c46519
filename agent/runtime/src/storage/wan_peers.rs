//! The servers of other datacenters, so that a server knows those datacenters after a restart, also while they are away.

use super::deferred;
use lictor_gossip::{Member, MemberStatus};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::{fs, io};
use uuid::Uuid;

const FILE: &str = "wan-peers";
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct File {
    format: u32,
    servers: Vec<Server>,
}

#[derive(Serialize, Deserialize)]
struct Server {
    id: Uuid,
    name: String,
    address: SocketAddr,
    tags: BTreeMap<String, String>,
}

/// The saved servers, as failed members. `None` if the file cannot be read.
pub(crate) fn read(dir: &Path) -> Option<Vec<Member>> {
    let path = dir.join(FILE);
    if !path.exists() {
        return Some(Vec::new());
    }

    let bytes = fs::read(&path).unwrap_or_default();
    let Ok(File { format: FORMAT, servers }) = serde_json::from_slice(&bytes) else {
        tracing::warn!("{} is damaged or of another release, and is ignored", path.display());
        return None;
    };

    let member = |Server { id, name, address, tags }| Member {
        id,
        name: name.into(),
        address,
        status: MemberStatus::Dead,
        tags: Arc::new(tags),
    };
    Some(servers.into_iter().map(member).collect())
}

pub(crate) fn write(dir: &Path, members: Vec<Member>) -> io::Result<()> {
    let server = |Member { id, name, address, tags, .. }| Server {
        id,
        name: name.to_string(),
        address,
        tags: Arc::unwrap_or_clone(tags),
    };
    let file = File { format: FORMAT, servers: members.into_iter().map(server).collect() };
    deferred::replace(&dir.join(FILE), &serde_json::to_vec(&file)?)
}

pub(crate) fn remove(dir: &Path) {
    // Ignore errors, since most agents have no such file.
    let _ = deferred::remove(&dir.join(FILE));
}
