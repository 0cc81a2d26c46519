//! tokio has no unix sockets on Windows. Every attempt to open one fails, so these types have no values.

use std::io;
use std::path::Path;
use tokio::net::TcpStream;

fn unsupported<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "unix sockets are not available on Windows"))
}

pub(crate) fn check_path(_path: &Path) -> io::Result<()> {
    unsupported()
}

pub(crate) fn bind(_path: &Path) -> io::Result<StdUnixListener> {
    unsupported()
}

/// Stands in for the standard library's unix listener. It has no values, since binding always fails.
#[derive(Debug)]
pub enum StdUnixListener {}

/// Stands in for tokio's unix listener. It has no values, since binding always fails.
#[derive(Debug)]
pub(crate) enum UnixListener {}

impl UnixListener {
    pub(crate) const fn from_std(listener: StdUnixListener) -> io::Result<Self> {
        match listener {}
    }

    pub(crate) async fn accept(&self) -> io::Result<(TcpStream, ())> {
        match *self {}
    }
}

pub(crate) enum UnixStream {}

impl UnixStream {
    pub(crate) async fn connect(_path: impl AsRef<Path>) -> io::Result<TcpStream> {
        unsupported()
    }
}

pub(crate) enum UnixDatagram {}

impl UnixDatagram {
    pub(crate) fn unbound() -> io::Result<Self> {
        unsupported()
    }

    pub(crate) fn connect(&self, _path: impl AsRef<Path>) -> io::Result<()> {
        match *self {}
    }

    pub(crate) async fn send(&self, _packet: &[u8]) -> io::Result<usize> {
        match *self {}
    }
}
