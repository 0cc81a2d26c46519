//! The commands' direct use of the operating system, one file for each subject. The rest of `cli` is portable.

pub(super) mod host;
