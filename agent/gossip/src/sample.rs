//! Which members foca knows. foca searches its whole list for every message, so it is given no more members than
//! probing needs: all live ones in a small cluster, a random sample of them in a large one. There, each member is in
//! the samples of about [`GossipConfig::probed_max`](super::GossipConfig::probed_max) others, and is probed as often as
//! if every member probed all others.

use super::core::Gossip;
use super::identity::Identity;
use super::table::{Entry, MemberUpdate, Transition};
use foca::Timer;
use lictor_base::time::Instant;
use uuid::Uuid;

impl Gossip {
    pub(super) fn is_probed(&self, id: Uuid) -> bool {
        self.probed.iter().any(|identity| identity.id == id)
    }

    /// Reports a change of a member's state to foca.
    pub(super) fn update_sample(&mut self, now: Instant, update: MemberUpdate, step: Transition) {
        let position = self.probed.iter().position(|identity| identity.id == update.id().id);
        match (step, position) {
            (Transition::WentDown, Some(position)) => {
                let evicted = self.probed.swap_remove(position);
                self.remove_from_foca(now, evicted);
                self.refill_sample(now);
            }
            (_, Some(position)) => {
                self.probed[position] = *update.id();
                self.apply_to_foca(now, update);
            }
            (Transition::CameUp, None) => self.offer_to_sample(now, update),
            (Transition::WentDown | Transition::Changed, None) => {}
        }
    }

    /// Reservoir sampling: every live member is equally likely to be in the sample.
    fn offer_to_sample(&mut self, now: Instant, update: MemberUpdate) {
        if self.probed.len() >= self.config.probed_max {
            let position = self.rng.below(self.table.live_count() as u64) as usize;
            if position >= self.probed.len() {
                return;
            }
            let evicted = self.probed.swap_remove(position);
            self.remove_from_foca(now, evicted);
        }
        self.probed.push(*update.id());
        self.apply_to_foca(now, update);
    }

    /// Refills the sample with a random live member after one has died.
    fn refill_sample(&mut self, now: Instant) {
        if self.table.live_count() <= self.probed.len() {
            return;
        }
        let from = self.rng.below(self.table.live_count() as u64) as usize;
        let in_turn = self.table.live().skip(from).chain(self.table.live().take(from));
        let found = in_turn.map(Entry::to_update).find(|update| !self.is_probed(update.id().id));
        if let Some(update) = found {
            self.probed.push(*update.id());
            self.apply_to_foca(now, update);
        }
    }

    fn apply_to_foca(&mut self, now: Instant, update: MemberUpdate) {
        self.drive_foca(now, |foca, effects| foca.apply_many(std::iter::once(update), false, effects));
    }

    /// Makes foca forget a member. It must be declared down first: foca forgets no others.
    pub(super) fn remove_from_foca(&mut self, now: Instant, identity: Identity) {
        self.drive_foca(now, |swim, effects| {
            swim.apply_many(std::iter::once(MemberUpdate::down(identity)), false, &mut *effects)?;
            swim.handle_timer(Timer::RemoveDown(identity), effects)
        });
    }
}
