//! Unix domain sockets.

pub(crate) use std::os::unix::net::UnixListener as StdUnixListener;
pub(crate) use tokio::net::{UnixDatagram, UnixListener, UnixStream};

use std::io;
use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

/// Fails if no socket can have this path, as when it is too long.
pub(crate) fn check_path(path: &Path) -> io::Result<()> {
    std::os::unix::net::SocketAddr::from_pathname(path).map(drop)
}

/// Binds a listener. A socket file without a listener is left over from an earlier agent, and is replaced.
pub(crate) fn bind(path: &Path) -> io::Result<StdUnixListener> {
    let stale = std::fs::symlink_metadata(path).is_ok_and(|meta| meta.file_type().is_socket())
        && std::os::unix::net::UnixStream::connect(path).is_err();
    if stale {
        std::fs::remove_file(path)?;
    }
    let listener = StdUnixListener::bind(path)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}
