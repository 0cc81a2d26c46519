//! The suspicion timeout of Lifeguard (section IV.B): the more members confirm a suspicion independently, the less time
//! the suspect has to refute it.

use super::identity::Identity;
use lictor_base::time::Instant;
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

/// Number of independent confirmations that reduce the timeout to its minimum.
pub(super) const CONFIRMATIONS: usize = 3;
/// An unconfirmed suspicion lasts this many times the minimum.
const MAX_FACTOR: f64 = 6.0;

#[derive(Clone, Debug)]
pub(super) struct Suspicion {
    pub(super) identity: Identity,
    pub(super) incarnation: u16,
    since: Instant,
    accusers: BTreeSet<Uuid>,
    confirmations_needed: usize,
    min: Duration,
}

impl Suspicion {
    /// Starts a suspicion. `members` includes this agent and the suspect. In a cluster with too few members to confirm
    /// the suspicion, the minimum timeout applies at once.
    pub(super) fn new(identity: Identity, incarnation: u16, now: Instant, members: usize, min: Duration) -> Self {
        let confirmations_needed = if members.saturating_sub(2) < CONFIRMATIONS { 0 } else { CONFIRMATIONS };
        let min = min.mul_f64((members.max(1) as f64).log10().max(1.0));
        Self { identity, incarnation, since: now, accusers: BTreeSet::new(), confirmations_needed, min }
    }

    /// Records an accuser. Returns `true` if it is new and further confirmations still count, so that it is worth a
    /// broadcast.
    pub(super) fn confirm(&mut self, from: Uuid) -> bool {
        self.accusers.len() <= CONFIRMATIONS && self.accusers.insert(from)
    }

    pub(super) fn has_accuser_besides(&self, id: Uuid) -> bool {
        self.accusers.iter().any(|accuser| *accuser != id)
    }

    /// Whether enough accusers have reduced the timeout to its minimum.
    pub(super) fn is_confirmed(&self) -> bool {
        self.accusers.len() > self.confirmations_needed
    }

    /// The deadline that a confirmed suspicion has in a small cluster; `None` if this cluster is small. Larger ones
    /// wait longer only so that a refutation can spread.
    pub(super) fn early_deadline(&self, min: Duration) -> Option<Instant> {
        (min < self.min).then(|| self.since + min)
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.confirmations_needed == 0 {
            return self.since + self.min;
        }
        let confirmed = self.accusers.len().saturating_sub(1).min(self.confirmations_needed);
        let share = (confirmed as f64 + 1.0).ln() / (self.confirmations_needed as f64 + 1.0).ln();
        self.since + self.min.mul_f64((MAX_FACTOR - (MAX_FACTOR - 1.0) * share).max(1.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmations_shorten_a_suspicion_from_six_times_to_once_the_least() {
        let identity = Identity { id: Uuid::nil(), counter: 1, address: ([127, 0, 0, 1], 1).into() };
        let seconds = |members: usize, accusers: u128| {
            let mut suspicion = Suspicion::new(identity, 0, Instant(0), members, Duration::from_secs(3));
            for n in 0..accusers {
                assert!(suspicion.confirm(Uuid::from_u128(n)));
                assert!(!suspicion.confirm(Uuid::from_u128(n)), "a doubter counts once");
            }
            suspicion.deadline().since(Instant(0)).as_secs_f64()
        };
        assert_eq!(seconds(3, 1), 3.0);
        assert_eq!(seconds(4, 1), 3.0);
        assert_eq!(seconds(9, 1), 18.0);
        assert_eq!(seconds(9, 2), 10.5);
        assert_eq!(seconds(9, 4), 3.0);
        assert_eq!(seconds(1000, 4), 9.0);
    }
}
