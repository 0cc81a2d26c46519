//! Connections over Unix sockets.

use reqwest::ClientBuilder;
use std::io;
use std::path::Path;

/// Makes an HTTP client connect to this Unix socket, whatever the host of a URL.
#[cfg(unix)]
pub(crate) fn use_unix_socket(builder: ClientBuilder, path: &Path) -> io::Result<ClientBuilder> {
    Ok(builder.unix_socket(path))
}

#[cfg(windows)]
pub(crate) fn use_unix_socket(_builder: ClientBuilder, _path: &Path) -> io::Result<ClientBuilder> {
    Err(io::Error::other("unix sockets are not available on Windows; give a host and a port"))
}
