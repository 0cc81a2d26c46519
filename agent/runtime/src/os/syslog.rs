//! The local socket of the machine's syslog, which takes either datagrams or a stream.

use socket2::{Domain, SockAddr, Socket, Type};
use std::io::{self, Write as _};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

/// Where the machine's syslog listens.
pub const SOCKET: &str = if cfg!(target_os = "macos") { "/var/run/syslog" } else { "/dev/log" };

/// A non-blocking connection to the local syslog.
#[derive(Debug)]
pub(crate) struct SyslogSocket {
    path: PathBuf,
    datagrams: UnixDatagram,
    stream: Option<Stream>,
}

impl SyslogSocket {
    pub(crate) fn new(path: &Path) -> io::Result<Self> {
        let datagrams = UnixDatagram::unbound()?;
        datagrams.set_nonblocking(true)?;
        Ok(Self { path: path.to_owned(), datagrams, stream: None })
    }

    /// Fails if nothing listens at the path.
    pub(crate) fn test(&self) -> io::Result<()> {
        match UnixDatagram::unbound()?.connect(&self.path) {
            Err(error) if needs_stream(&error) => Ok(()),
            result => result,
        }
    }

    pub(crate) fn send(&mut self, message: &str) -> io::Result<()> {
        if let Some(stream) = &mut self.stream {
            match stream.send(message) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => self.stream = None,
                result => return result,
            }
        }
        // The path is looked up each time, since syslog may have been restarted.
        match self.datagrams.send_to(message.as_bytes(), &self.path) {
            Err(error) if needs_stream(&error) => self.stream.insert(Stream::connect(&self.path)?).send(message),
            result => result.map(drop),
        }
    }
}

/// A connection to a syslog that listens on a stream socket.
#[derive(Debug)]
struct Stream {
    socket: Socket,
    /// The end of the last message, if the socket had no room for it.
    unsent: Vec<u8>,
}

impl Stream {
    fn connect(path: &Path) -> io::Result<Self> {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        socket.connect(&SockAddr::unix(path)?)?;
        Ok(Self { socket, unsent: Vec::new() })
    }

    fn send(&mut self, message: &str) -> io::Result<()> {
        while !self.unsent.is_empty() {
            let sent = self.socket.write(&self.unsent)?;
            self.unsent.drain(..sent);
        }
        // A newline ends the message.
        let mut frame = (message.replace('\n', " ") + "\n").into_bytes();
        let sent = self.socket.write(&frame)?;
        self.unsent = frame.split_off(sent);
        Ok(())
    }
}

fn needs_stream(error: &io::Error) -> bool {
    error.raw_os_error() == Some(nix::errno::Errno::EPROTOTYPE as i32)
}
