//! Describes why an HTTP request has failed.

use lictor_pki::{describe, tls_error};

/// Describes the innermost cause of the error, which is the most specific.
pub(crate) fn causes(error: &reqwest::Error) -> String {
    if let Some(error) = tls_error(error) {
        return describe(error);
    }
    let mut cause: &dyn std::error::Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.downcast_ref::<std::io::Error>().map_or_else(|| cause.to_string(), lictor_base::cause::cause)
}
