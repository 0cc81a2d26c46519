//! Windows has no limit of open files that a process could reach.

pub use std::os::windows::io::AsRawSocket as Descriptor;

/// Pools that take a share of the limit take it of this number, which is that of the ephemeral ports.
const NOMINAL_LIMIT: u64 = 16_384;

/// There are no limits to raise.
#[derive(Clone, Copy, Debug)]
pub enum OpenFiles {}

impl OpenFiles {
    pub const fn raise() -> Option<Self> {
        None
    }
}

pub(crate) const fn limit() -> Option<u64> {
    Some(NOMINAL_LIMIT)
}

pub(crate) const fn is_reserved(_connection: &impl Descriptor) -> bool {
    false
}
