//! How the HTTP API marks a write that may or may not have happened.

pub const HEADER: &str = "x-lictor-outcome";
/// The value of [`HEADER`].
pub const UNKNOWN: &str = "unknown";
/// The start of the response's body.
pub const TEXT: &str = "outcome unknown";

/// `header` is the value of [`HEADER`]. The body counts too, since 0.4.0 sends only that.
pub fn is_unknown(status: u16, header: Option<&str>, body: &[u8]) -> bool {
    header == Some(UNKNOWN) || (status == 500 && body.starts_with(TEXT.as_bytes()))
}
