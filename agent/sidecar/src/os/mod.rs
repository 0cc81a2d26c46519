//! The sidecar's direct use of the operating system, one file for each subject. The rest of the crate is portable.

pub(crate) mod executable;
pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod tcp;
