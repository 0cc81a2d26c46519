//! When the feature level rises. A rise rules out a downgrade, so it waits for a day or for the operator.
//!
//! Neither that wait nor a hold can be in the log, which the previous release must still read. Each server measures the
//! time since its own start. A hold spreads by a tag, each server stores it, and it ends only when the level has risen.
//!
//! Each new kind of log entry and each new disk format has a feature level, to which the leader raises the cluster
//! after every server offers it. Until then, every data directory must open in the previous release.
//!
//! [`LEVEL_MIN`] has neither a wait nor a hold: a leader commits it before any other write, so no code above the replica
//! knows a lower level. A server that does not support it, or the cluster's level, is outdated, and gets no message of consensus.

use super::Role;
use crate::effect::Effect;
use crate::server::standing::Standing;
use crate::server::tags::{ClusterTags, HOLD_TAG, ServerTags};
use crate::upgrade::{LEVEL_MIN, PREVIOUS_RELEASE, ServerLevel, UpgradeStatus};
use lictor_base::time::Instant;
use lictor_catalog::command::FEATURE_LEVEL;
use lictor_gossip::Member;
use std::time::Duration;
use uuid::Uuid;

const DELAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// The feature level at which the operator has held the upgrade, if any.
    hold: Option<u32>,
    /// The value of `hold` on disk.
    stored_hold: Option<u32>,
    /// A higher feature level that every server supports, and since when.
    offer: Option<(u32, Instant)>,
}

impl Role {
    /// Restores the held feature level that the last run has stored. Must be called before the first turn.
    pub fn set_hold(&mut self, level: Option<u32>) {
        self.upgrade.hold = level;
        self.upgrade.stored_hold = level;
        if let Some(held) = self.upgrade.hold.take_if(|held| *held < LEVEL_MIN) {
            tracing::warn!(
                "the hold at feature level {held} ends: this release raises the cluster to level {LEVEL_MIN} when it leads"
            );
        }
    }

    pub(crate) fn cluster_tags(&self) -> ClusterTags {
        ClusterTags { hold: self.upgrade.stored_hold, predecessors: self.predecessors().to_vec() }
    }

    /// Whether [`Self::cluster_tags`] would equal `tags`. It is called in every turn, and so does not allocate.
    pub(crate) fn has_cluster_tags(&self, tags: &ClusterTags) -> bool {
        let ClusterTags { hold, predecessors } = tags;
        *hold == self.upgrade.stored_hold && predecessors == self.predecessors()
    }

    fn predecessors(&self) -> &[Uuid] {
        self.replica.as_ref().map_or(&[], |replica| replica.store().predecessors())
    }

    pub(super) fn feature_level(&self) -> u32 {
        self.replica.as_ref().map_or(0, |replica| replica.store().feature_level())
    }

    /// The feature level that a hold would keep; `None` if it is already this release's highest.
    fn level_to_hold(&self) -> Option<u32> {
        Some(self.needed_level()).filter(|level| *level < FEATURE_LEVEL)
    }

    pub(super) fn begin_hold(&mut self) {
        self.upgrade.hold = self.level_to_hold();
    }

    /// Whether every live server that could raise the feature level has stored this server's hold.
    pub(super) fn is_hold_shared(&self) -> bool {
        let Some(hold) = self.upgrade.hold else { return true };
        let can_raise = |member: &&Member| ServerTags::of(member).is_some_and(|tags| tags.level > hold);
        let mut servers = self.servers.iter().filter(|member| member.is_live()).filter(can_raise);
        servers.all(|server| hold_of(server) == Some(hold))
    }

    /// Ends the hold if the feature level has risen above it, and persists any change of the hold.
    pub(super) fn store_hold(&mut self, effects: &mut Vec<Effect>) {
        let level = self.feature_level();
        let Upgrade { hold, stored_hold, .. } = &mut self.upgrade;
        hold.take_if(|held| level > *held);
        if std::mem::replace(stored_hold, *hold) != *hold {
            effects.push(Effect::KeepHold(*hold));
        }
    }

    /// Adopts another server's hold, and tracks the highest feature level that all servers support.
    pub(super) fn watch_upgrade(&mut self, now: Instant) {
        let Some(current) = self.level_to_hold() else {
            self.upgrade.offer = None;
            return;
        };
        if self.servers.iter().any(|member| member.is_server() && hold_of(member) == Some(current)) {
            self.begin_hold();
        }
        let common = self.server_levels().iter().map(|server| server.level).min().flatten();
        let offered = common.map(|level| level.min(FEATURE_LEVEL)).filter(|level| *level > current);
        if offered != self.upgrade.offer.map(|(level, _)| level) {
            self.upgrade.offer = offered.map(|level| (level, now));
        }
    }

    /// The feature level that each voter, learner and other running server supports.
    pub(super) fn server_levels(&self) -> Vec<ServerLevel> {
        let peers = self.peers().map(|peer| peer.node);
        let live = self.servers.iter().filter(|member| Standing::of_node(Some(member)).is_running());
        let mut ids: Vec<_> = peers.chain(live.map(|member| member.id)).collect();
        ids.sort_unstable();
        ids.dedup();
        let server = |id| {
            let member = self.servers.iter().find(|member| member.id == id);
            ServerLevel {
                id,
                name: member.map_or_else(|| id.to_string(), |member| member.name.to_string()),
                alive: Standing::of_node(member).is_running(),
                level: member.and_then(ServerTags::of).map(|tags| tags.level),
            }
        };
        let mut servers: Vec<_> = ids.into_iter().map(server).collect();
        servers.sort_by(|server, other| server.name.cmp(&other.name));
        servers
    }

    /// The next feature level, and when the cluster rises to it. A new cluster needs no downgrade, and does not wait.
    fn next_rise(&self) -> Option<(u32, Instant)> {
        let (level, since) = self.upgrade.offer?;
        match self.feature_level() {
            0 => Some((level, since)),
            current if current >= level || self.upgrade.hold.is_some() => None,
            _ => Some((level, since + DELAY)),
        }
    }

    /// The feature level to which the leader should raise the cluster now, if any.
    pub(super) fn due_level(&mut self, now: Instant) -> Option<u32> {
        self.watch_upgrade(now);
        let (level, due) = self.next_rise()?;
        (now >= due).then_some(level)
    }

    /// On a leader below the minimum feature level: proposes a rise, and returns whether it did. It waits while an
    /// outdated voter or learner runs, so that a mistaken upgrade can be undone.
    pub(super) fn raise_to_minimum(&mut self, now: Instant) -> bool {
        if self.feature_level() >= self.config.level_min() {
            return false;
        }
        // Look at `claimants`, not `servers`: the server port may not have confirmed an outdated server's tags yet.
        let is_outdated = |member: &Member| {
            let offered = ServerTags::of(member).map(|tags| tags.level);
            Standing::of_node(Some(member)).is_running() && offered.is_some_and(|level| level < self.config.level_min())
        };
        let is_blocked = self.peers().filter_map(|peer| self.claimants.get(&peer.node)).any(is_outdated);
        let Some(replica) = &mut self.replica else { return false };
        replica.is_level_blocked = is_blocked;
        if is_blocked || !replica.awaits_level() {
            return false;
        }

        let level = self.due_level(now).unwrap_or_else(|| self.config.level_min());
        self.replica.as_mut().is_some_and(|replica| replica.propose_first_level(level))
    }

    /// The feature level that a server must support.
    pub(super) fn needed_level(&self) -> u32 {
        self.feature_level().max(self.config.level_min())
    }

    /// Finds the servers that do not support [`Self::needed_level`].
    pub(super) fn update_outdated(&mut self) {
        let servers = self.servers.iter().filter_map(ServerTags::of);
        self.outdated =
            servers.filter(|tags| tags.level < self.needed_level()).filter_map(|tags| tags.engine).collect();
    }

    pub(super) fn upgrade_status(&mut self, now: Instant) -> UpgradeStatus {
        self.watch_upgrade(now);
        let can_roll_back = self.feature_level() <= LEVEL_MIN;
        UpgradeStatus {
            feature_level: self.feature_level(),
            supported_level: FEATURE_LEVEL,
            earlier_releases: Vec::from_iter(can_roll_back.then(|| PREVIOUS_RELEASE.to_owned())),
            held: self.upgrade.hold.is_some(),
            rises_in_seconds: self.next_rise().map(|(_, due)| due.since(now).as_secs()),
            servers: self.server_levels(),
        }
    }
}

fn hold_of(server: &Member) -> Option<u32> {
    server.tags.get(HOLD_TAG)?.parse().ok()
}
