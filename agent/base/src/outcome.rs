//! How the HTTP API marks a write that may or may not have happened.

pub const HEADER: &str = "x-lictor-outcome";
/// The value of [`HEADER`] for a write whose outcome is unknown.
pub const UNKNOWN: &str = "unknown";
/// The start of the response's body for a write whose outcome is unknown.
pub const TEXT: &str = "outcome unknown";

/// Whether a response reports an unknown outcome: by `header`, the value of [`HEADER`], or by its body, as 0.4.0 does.
pub fn is_unknown(status: u16, header: Option<&str>, body: &[u8]) -> bool {
    header == Some(UNKNOWN) || (status == 500 && body.starts_with(TEXT.as_bytes()))
}
