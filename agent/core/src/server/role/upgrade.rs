//! When the feature level rises. A rise rules out a downgrade, so it waits for a day or for the operator.
//!
//! Neither that wait nor a hold can be in the log, which earlier releases must still read. Each server measures the time
//! since its own start. A hold spreads by a tag, each server stores it, and it ends only when the level has risen.
//!
//! Each new kind of log entry and each new disk format has a feature level, to which the leader raises the cluster
//! after every server offers it. Until then, every data directory must open in the previous release.

use super::Role;
use crate::effect::Effect;
use crate::server::offered_level;
use crate::server::standing::Standing;
use crate::server::tags::{ClusterTags, HOLD_TAG, ServerTags};
use crate::upgrade::{ServerLevel, UpgradeStatus, releases_that_support};
use lictor_base::time::Instant;
use lictor_catalog::command::{FEATURE_LEVEL, SEGMENTS_LEVEL};
use lictor_gossip::Member;
use std::time::Duration;
use uuid::Uuid;

/// Levels up to this one rise without a delay, as they did in the releases that introduced them.
const UNDELAYED_LEVEL_MAX: u32 = 13;
const DELAY: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug, Default)]
pub(super) struct Upgrade {
    /// The level that is held.
    hold: Option<u32>,
    /// The value of `hold` on disk.
    stored_hold: Option<u32>,
    /// A delayed level that every server supports, and since when.
    offer: Option<(u32, Instant)>,
    /// What this server announces instead of [`FEATURE_LEVEL`].
    announced_level: Option<u32>,
}

impl Role {
    /// Takes the hold that the last run has stored, before the first turn.
    pub const fn set_hold(&mut self, level: Option<u32>) {
        self.upgrade.hold = level;
        self.upgrade.stored_hold = level;
    }

    /// For the simulator: announces the level of an earlier release.
    pub const fn announce_level(&mut self, level: Option<u32>) {
        self.upgrade.announced_level = level;
    }

    pub(crate) fn cluster_tags(&self) -> ClusterTags {
        ClusterTags {
            level: self.upgrade.announced_level,
            hold: self.upgrade.stored_hold,
            predecessors: self.predecessors().to_vec(),
        }
    }

    /// Whether [`Self::cluster_tags`] would equal `tags`. It is called in every turn, and so does not allocate.
    pub(crate) fn has_cluster_tags(&self, tags: &ClusterTags) -> bool {
        let ClusterTags { level, hold, predecessors } = tags;
        *level == self.upgrade.announced_level
            && *hold == self.upgrade.stored_hold
            && predecessors == self.predecessors()
    }

    fn predecessors(&self) -> &[Uuid] {
        self.replica.as_ref().map_or(&[], |replica| replica.store().predecessors())
    }

    pub(super) fn feature_level(&self) -> u32 {
        self.replica.as_ref().map_or(0, |replica| replica.store().feature_level())
    }

    /// The level above which a rise is delayed, unless this release has none.
    fn level_to_hold(&self) -> Option<u32> {
        Some(self.feature_level().max(UNDELAYED_LEVEL_MAX)).filter(|level| *level < FEATURE_LEVEL)
    }

    pub(super) fn begin_hold(&mut self) {
        self.upgrade.hold = self.level_to_hold();
    }

    /// Whether every live server that could raise the level has stored this one's hold.
    pub(super) fn is_hold_shared(&self) -> bool {
        let Some(hold) = self.upgrade.hold else { return true };
        let can_raise = |member: &&Member| ServerTags::of(member).is_some_and(|tags| tags.level > hold);
        let mut servers = self.servers.iter().filter(|member| member.is_live()).filter(can_raise);
        servers.all(|server| hold_of(server) == Some(hold))
    }

    /// Ends a hold whose level has risen, and stores a changed one.
    pub(super) fn store_hold(&mut self, effects: &mut Vec<Effect>) {
        let level = self.feature_level();
        let Upgrade { hold, stored_hold, .. } = &mut self.upgrade;
        hold.take_if(|held| level > *held);
        if std::mem::replace(stored_hold, *hold) != *hold {
            effects.push(Effect::KeepHold(*hold));
        }
    }

    /// Notes what the other servers hold and support.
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

    /// The voters and learners, and the live servers that are about to be added.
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

    /// The delayed level that will be reached, and when. A new cluster needs no downgrade, and does not wait.
    fn next_rise(&self) -> Option<(u32, Instant)> {
        let (level, since) = self.upgrade.offer?;
        match self.feature_level() {
            0 => Some((level, since)),
            current if current >= level || self.upgrade.hold.is_some() => None,
            _ => Some((level, since + DELAY)),
        }
    }

    /// The level that the leader raises the cluster to now. Call [`Self::watch_upgrade`] first.
    pub(super) fn next_feature_level(&self, now: Instant) -> Option<u32> {
        if let Some((level, _)) = self.next_rise().filter(|(_, due)| now >= *due) {
            return Some(level);
        }
        let has_absent_peer = || self.peers().any(|peer| !self.standing(peer).is_running());
        undelayed_level(&self.servers, self.feature_level(), &self.config.datacenter, has_absent_peer)
            .filter(|_| !self.has_peer(Standing::Unconfirmed))
    }

    pub(super) fn upgrade_status(&mut self, now: Instant) -> UpgradeStatus {
        self.watch_upgrade(now);
        UpgradeStatus {
            feature_level: self.feature_level(),
            supported_level: FEATURE_LEVEL,
            earlier_releases: releases_that_support(self.feature_level()),
            held: self.upgrade.hold.is_some(),
            rises_in_seconds: self.next_rise().map(|(_, due)| due.since(now).as_secs()),
            servers: self.server_levels(),
        }
    }
}

fn hold_of(server: &Member) -> Option<u32> {
    server.tags.get(HOLD_TAG)?.parse().ok()
}

/// The level to which the cluster may rise without a delay, if that is above `current`.
///
/// Levels up to `UNDELAYED_LEVEL_MAX` rise once every living server supports them. `SEGMENTS_LEVEL` also waits for the
/// absent servers, since no earlier release can open segments: stopping the last server for its upgrade must not rule
/// out a downgrade.
pub(in crate::server) fn undelayed_level(
    members: &[Member],
    current: u32,
    datacenter: &str,
    has_absent_peer: impl Fn() -> bool,
) -> Option<u32> {
    let mut level = offered_level(members, datacenter)?.min(UNDELAYED_LEVEL_MAX);
    if current < SEGMENTS_LEVEL && has_absent_peer() {
        level = level.min(SEGMENTS_LEVEL - 1);
    }
    (level > current).then_some(level)
}
