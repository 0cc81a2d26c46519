//! What depends on the operating system.

/// The system's description of an error number.
pub(crate) fn error_text(number: i32) -> &'static str {
    nix::errno::Errno::from_raw(number).desc()
}
