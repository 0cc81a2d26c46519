//! Servers that are members of the same gossip, but can never be peers. The operator is warned of each, once.

use super::Role;
use crate::server::lineage;
use crate::server::tags::ServerTags;
use lictor_gossip::Member;
use uuid::Uuid;

impl Role {
    /// Warns of servers that have become incompatible. Must be called before `members` replaces `self.servers`.
    pub(super) fn warn_of_foreign_servers(&self, members: &[Member]) {
        let Some(ours) = self.cluster else { return };
        for member in members {
            let Some(why) = incompatibility(member, ours) else { continue };
            let before = self.servers.iter().find(|old| old.id == member.id).and_then(|old| incompatibility(old, ours));
            if before.as_ref() != Some(&why) {
                tracing::warn!("server {} at {} {why}", member.name, member.address);
            }
        }
    }
}

/// Why a member that is a server cannot belong to this cluster.
fn incompatibility(member: &Member, ours: Uuid) -> Option<String> {
    if !member.is_live() {
        return None;
    }

    let tags = ServerTags::of(member)?;
    let Some(theirs) = tags.cluster else {
        return tags.algorithm.fits(ours).err().map(|mismatch| format!("is refused: {mismatch}"));
    };
    // Do not warn of another generation of this cluster: the servers of the older one report that themselves.
    let related = theirs == ours || lineage::supersedes(theirs, ours) || lineage::supersedes(ours, theirs);
    (!related).then(|| {
        format!(
            "belongs to cluster {theirs}, this one to {ours}: they were recovered separately and stay two; save a \
             backup of both, stop the servers whose data is not needed, and move their directories raft away"
        )
    })
}
