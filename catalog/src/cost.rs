//! The cost of writes and reads that copy one value many times. The unit is a byte of memory, or work that takes as long
//! as producing one.
//!
//! None of these limits affects how a log entry is applied, so they may change without a new feature level.

use serde::Serialize;

/// Maximum [`weight`] of a config entry, including the fields that a read repeats for each of its sources or services.
pub(crate) const ENTRY_MAX: usize = 8 << 20;
/// Maximum cost of compiling one discovery chain. A write that would exceed it is refused.
pub(crate) const CHAIN_MAX: usize = 16 << 20;
/// Maximum cost of a read. It is enough for any discovery chain, and any destination's intentions, that can be written.
pub(crate) const READ_MAX: usize = 32 << 20;
/// Maximum cost of applying one write.
pub(crate) const WRITE_MAX: usize = 64 << 20;

/// A [`Budget`] is used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Overrun;

/// Tracks the cost of an operation against an optional limit.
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

    /// A separate budget of `limit` for one part of the work. It is unlimited if this budget is.
    pub(crate) fn part(&self, limit: usize) -> Self {
        Self { spent: 0, limit: self.limit.and(Some(limit)) }
    }

    pub(crate) const fn spent(&self) -> usize {
        self.spent
    }

    pub(crate) fn is_overrun(&self) -> bool {
        self.limit.is_some_and(|limit| self.spent > limit)
    }

    /// Adds a cost, and fails once the limit is exceeded. An unlimited budget does not call `cost`, which may be slow.
    pub(crate) fn charge(&mut self, cost: impl FnOnce() -> usize) -> Result<(), Overrun> {
        if self.limit.is_some() {
            self.spent = self.spent.saturating_add(cost());
        }
        if self.is_overrun() { Err(Overrun) } else { Ok(()) }
    }
}

/// The estimated memory for a copy of a value: its JSON length in bytes, plus a surcharge for each object and field.
pub(crate) fn weight(value: &impl Serialize) -> usize {
    serde_json::to_string(value).map_or(0, |json| json_weight(&json))
}

/// As [`weight`], of a value that is JSON already.
pub(crate) fn json_weight(json: &str) -> usize {
    let of_byte = |byte| match byte {
        b'{' => 32,
        b',' => 8,
        // JSON responses escape these characters in six bytes, such as `\u003c`.
        b'<' | b'>' | b'&' => 6,
        _ => 1,
    };
    json.bytes().map(of_byte).sum()
}
