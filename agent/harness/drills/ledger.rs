//! The acknowledged writes, and whether the catalog must still have them. Each write has a key of its own.

use lictor_harness::cluster::Result;
use std::collections::BTreeSet;
use std::ops::Range;

/// A place in the order of events.
pub type Moment = u64;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Kept,
    /// It overlapped the beginning or the end of a loss. The next check decides.
    Open,
    Undone,
}

struct Write {
    key: String,
    during: Range<Moment>,
    fate: Fate,
}

#[derive(Default)]
pub struct Ledger {
    clock: Moment,
    writes: Vec<Write>,
    /// Where a write that is acknowledged late may have been lost: it began before this.
    last_loss: Moment,
}

impl Ledger {
    pub fn now(&mut self) -> Moment {
        self.clock += 1;
        self.clock
    }

    pub fn acknowledged(&mut self, key: String, begun: Moment) {
        let fate = if begun < self.last_loss { Fate::Open } else { Fate::Kept };
        let during = begun..self.now();
        self.writes.push(Write { key, during, fate });
    }

    pub fn count(&self) -> usize {
        self.writes.len()
    }

    /// Writes that were acknowledged after `since`, and have begun by now, may be lost.
    pub fn may_lose(&mut self, since: Moment) {
        self.last_loss = self.now();
        for write in self.writes.iter_mut().filter(|write| write.during.end > since && write.fate == Fate::Kept) {
            write.fate = Fate::Open;
        }
    }

    /// A backup that was saved during `saved` has been restored, by a command that began at `begun`.
    pub fn restored(&mut self, saved: &Range<Moment>, begun: Moment) {
        self.may_lose(saved.start);
        for write in self.writes.iter_mut().filter(|write| write.during.start > saved.end && write.during.end < begun) {
            write.fate = Fate::Undone;
        }
    }

    /// Compares with the keys that a read has returned, which began at `read_at`.
    pub fn check(&self, keys: &BTreeSet<String>, read_at: Moment) -> Result<()> {
        for (fate, present, what) in [(Fate::Kept, false, "are lost"), (Fate::Undone, true, "have outlasted a restore")]
        {
            let known = self.writes.iter().filter(|write| write.during.end < read_at && write.fate == fate);
            let wrong: Vec<&str> =
                known.map(|write| &*write.key).filter(|key| keys.contains(*key) == present).collect();
            if let (Some(first), Some(last)) = (wrong.first(), wrong.last()) {
                return Err(format!("{} acknowledged writes {what}, from {first} to {last}", wrong.len()).into());
            }
        }
        Ok(())
    }

    /// What a consistent read has shown of the open writes holds from now on.
    pub fn decide(&mut self, keys: &BTreeSet<String>, read_at: Moment) {
        for write in self.writes.iter_mut().filter(|write| write.during.end < read_at && write.fate == Fate::Open) {
            write.fate = if keys.contains(&write.key) { Fate::Kept } else { Fate::Undone };
        }
    }
}
