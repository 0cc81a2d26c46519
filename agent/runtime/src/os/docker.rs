//! Where Docker listens on this machine: a unix socket, or on Windows a named pipe.

use reqwest::ClientBuilder;
use std::io;
use std::path::Path;

pub(crate) const SCHEME: &str = if cfg!(windows) { "npipe" } else { "unix" };
pub(crate) const DEFAULT_PATH: &str = if cfg!(windows) { "//./pipe/docker_engine" } else { "/var/run/docker.sock" };

/// Makes a client connect to this path, whatever the host of a URL.
pub(crate) fn connect_to(builder: ClientBuilder, path: &str) -> ClientBuilder {
    #[cfg(unix)]
    return builder.unix_socket(path);
    #[cfg(windows)]
    return builder.windows_named_pipe(path.replace('/', "\\"));
}

/// Whether a connection has failed only because Docker has not yet accepted earlier ones.
pub(crate) fn is_busy(error: &io::Error) -> bool {
    const ERROR_PIPE_BUSY: i32 = 231;
    if cfg!(windows) {
        error.raw_os_error() == Some(ERROR_PIPE_BUSY)
    } else {
        error.kind() == io::ErrorKind::WouldBlock
    }
}

/// Whether this path, or its directory, is the mount of a deleted file. A new socket never appears there.
pub(crate) fn is_dead_mount(path: &str) -> bool {
    #[cfg(unix)]
    let is_deleted = |metadata| std::os::unix::fs::MetadataExt::nlink(&metadata) == 0;
    #[cfg(windows)]
    let is_deleted = |_| false;
    Path::new(path).ancestors().find_map(|path| path.metadata().ok()).is_some_and(is_deleted)
}
