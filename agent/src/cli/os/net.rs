//! Connections over Unix sockets.

use std::path::Path;

/// Makes an HTTP client connect to this Unix socket, whatever the host of a URL.
pub(crate) fn use_unix_socket(builder: reqwest::ClientBuilder, path: &Path) -> reqwest::ClientBuilder {
    builder.unix_socket(path)
}
