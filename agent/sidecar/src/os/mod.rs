//! The sidecar's direct use of the operating system, one file for each subject. The rest of the crate is portable.

#[cfg(unix)]
mod executable;
#[cfg_attr(windows, path = "no_program.rs")]
pub(crate) mod program;
pub(crate) mod tcp;
