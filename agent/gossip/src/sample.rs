//! Which members foca knows. foca searches its whole list for every message, so it is given no more members than
//! probing needs: all live ones in a small cluster, a random sample of them in a large one. There, each member is in
//! the samples of about [`GossipConfig::probed_max`](super::GossipConfig::probed_max) others, and is probed as often as
//! if every member probed all others.

use super::core::Gossip;
use super::identity::Identity;
use super::table::{Entry, Life, Step};
use foca::Timer;
use lictor_base::time::Instant;
use uuid::Uuid;

impl Gossip {
    pub(super) fn is_probed(&self, id: Uuid) -> bool {
        self.probed.iter().any(|who| who.id == id)
    }

    /// Reports a change of a member's state to foca.
    pub(super) fn tell_foca(&mut self, now: Instant, life: Life, step: Step) {
        let place = self.probed.iter().position(|who| who.id == life.id().id);
        match (step, place) {
            (Step::Fell, Some(place)) => {
                let gone = self.probed.swap_remove(place);
                self.dismiss(now, gone);
                self.replace(now);
            }
            (_, Some(place)) => {
                self.probed[place] = *life.id();
                self.introduce(now, life);
            }
            (Step::Rose, None) => self.consider(now, life),
            (Step::Fell | Step::Changed, None) => {}
        }
    }

    /// Reservoir sampling: every live member is equally likely to be in the sample.
    fn consider(&mut self, now: Instant, life: Life) {
        if self.probed.len() >= self.config.probed_max {
            let place = self.rng.below(self.table.living() as u64) as usize;
            if place >= self.probed.len() {
                return;
            }
            let gone = self.probed.swap_remove(place);
            self.dismiss(now, gone);
        }
        self.probed.push(*life.id());
        self.introduce(now, life);
    }

    /// Refills the sample with a random live member after one has died.
    fn replace(&mut self, now: Instant) {
        if self.table.living() <= self.probed.len() {
            return;
        }
        let from = self.rng.below(self.table.living() as u64) as usize;
        let in_turn = self.table.live().skip(from).chain(self.table.live().take(from));
        let found = in_turn.map(Entry::life).find(|life| !self.is_probed(life.id().id));
        if let Some(life) = found {
            self.probed.push(*life.id());
            self.introduce(now, life);
        }
    }

    fn introduce(&mut self, now: Instant, life: Life) {
        self.drive(now, |swim, caught| swim.apply_many(std::iter::once(life), false, caught));
    }

    /// Makes foca forget a member. It must be declared down first: foca forgets no others.
    pub(super) fn dismiss(&mut self, now: Instant, who: Identity) {
        self.drive(now, |swim, caught| {
            swim.apply_many(std::iter::once(Life::down(who)), false, &mut *caught)?;
            swim.handle_timer(Timer::RemoveDown(who), caught)
        });
    }
}
