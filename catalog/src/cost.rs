//! The cost of writes and reads that copy one value many times. The unit is a byte of memory, or work that takes as long
//! as producing one.
//!
//! No limit here decides what an entry of the log does, so all may change without a feature level.

use serde::Serialize;

/// Maximum [`weight`] of a config entry, with what a read repeats for each of its sources or services.
pub(crate) const ENTRY_MAX: usize = 8 << 20;
/// Maximum cost of a chain that a write leaves.
pub(crate) const CHAIN_MAX: usize = 16 << 20;
/// Maximum cost of a read. It has room for any chain and for the intentions of any destination that a write may leave.
pub(crate) const READ_MAX: usize = 32 << 20;
/// Maximum cost of applying one write.
pub(crate) const WRITE_MAX: usize = 64 << 20;

/// A [`Budget`] is used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overrun;

/// A cost so far, and its limit.
#[derive(Debug)]
pub(crate) struct Budget {
    spent: usize,
    limit: Option<usize>,
}

impl Budget {
    pub(crate) const UNLIMITED: Self = Self { spent: 0, limit: None };

    pub(crate) const fn new(limit: usize) -> Self {
        Self { spent: 0, limit: Some(limit) }
    }

    /// The budget for one part of the work. It has this limit unless the whole has none.
    pub(crate) fn part(&self, limit: usize) -> Self {
        Self { spent: 0, limit: self.limit.and(Some(limit)) }
    }

    pub(crate) const fn spent(&self) -> usize {
        self.spent
    }

    pub(crate) fn is_overrun(&self) -> bool {
        self.limit.is_some_and(|limit| self.spent > limit)
    }

    /// Measuring a cost takes time too, so it is not done without a limit.
    pub(crate) fn charge(&mut self, cost: impl FnOnce() -> usize) -> Result<(), Overrun> {
        if self.limit.is_some() {
            self.spent = self.spent.saturating_add(cost());
        }
        if self.is_overrun() { Err(Overrun) } else { Ok(()) }
    }
}

/// The cost of a copy: its length in a response, and more for each object and value, which are larger in memory.
pub(crate) fn weight(value: &impl Serialize) -> usize {
    serde_json::to_string(value).map_or(0, |json| json_weight(&json))
}

/// As [`weight`], of a value that is JSON already.
pub(crate) fn json_weight(json: &str) -> usize {
    let of_byte = |byte| match byte {
        b'{' => 32,
        b',' => 8,
        // Responses escape these.
        b'<' | b'>' | b'&' => 6,
        _ => 1,
    };
    json.bytes().map(of_byte).sum()
}
