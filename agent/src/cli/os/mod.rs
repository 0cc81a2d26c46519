//! The commands' direct use of the operating system, one file for each subject. The rest of `cli` is portable.

pub(super) mod fs;
pub(super) mod host;
pub(super) mod net;
pub(super) mod process;
