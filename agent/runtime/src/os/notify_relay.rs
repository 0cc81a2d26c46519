//! Passes the messages of a sidecar's program on to systemd, without `MAINPID`. Otherwise systemd would stop the program
//! instead of the sidecar, and so skip the drain.

use super::clock;
use super::exhaustion::OncePerMinute;
use super::service_manager::{address, parse_address};
use lictor_base::cause::cause;
use nix::errno::Errno;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, UnixCredentials, recvmsg, sendmsg, setsockopt, sockopt,
};
use std::ffi::{OsStr, OsString};
use std::fs::{self, Permissions};
use std::io::{self, IoSlice, IoSliceMut};
use std::net::Shutdown;
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::Path;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

/// Maximum size of a notification that systemd accepts, in bytes.
const MESSAGE_MAX: usize = 4096;
/// Maximum number of file descriptors that Linux passes in one message.
const DESCRIPTORS_MAX: usize = 253;
/// How long the program's last messages may delay the sidecar's exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The prefixes of the lines that are not relayed.
type Prefixes = &'static [&'static str];

/// Relays a program's `sd_notify` messages to systemd, on its own thread, until it is dropped.
pub struct NotifyRelay {
    name: OsString,
    socket: Arc<UnixDatagram>,
    /// Closes when the thread ends.
    end: Mutex<mpsc::Receiver<()>>,
}

impl NotifyRelay {
    /// Starts the relay; `None` without a service manager. If the program `may_restart`, its `STOPPING` messages are
    /// dropped too, since systemd would stop the unit.
    ///
    /// # Errors
    /// If the socket or the thread cannot be created.
    pub fn start(may_restart: bool) -> io::Result<Option<Self>> {
        // The prefix covers `MAINPIDFD` too. systemd closes a descriptor that no line asks for.
        let removed: Prefixes = if may_restart { &["MAINPID", "STOPPING="] } else { &["MAINPID"] };
        address()?.map(|manager| Self::to(manager, removed)).transpose()
    }

    fn to(manager: SocketAddr, removed: Prefixes) -> io::Result<Self> {
        let (name, socket) = bind()?;
        let (running, end) = mpsc::channel();
        let socket = Arc::new(socket);
        let relay = Self { name, socket: Arc::clone(&socket), end: Mutex::new(end) };
        setsockopt(&socket, sockopt::PassCred, &true)?;
        std::thread::Builder::new().name("notify".to_owned()).spawn(move || {
            run(&socket, &manager, removed);
            drop(running);
        })?;
        Ok(relay)
    }

    /// The program's `NOTIFY_SOCKET`.
    pub fn name(&self) -> &OsStr {
        &self.name
    }
}

impl Drop for NotifyRelay {
    fn drop(&mut self) {
        if self.socket.shutdown(Shutdown::Read).is_ok() {
            let _ended = lictor_base::sync::lock(&self.end).recv_timeout(FLUSH_TIMEOUT);
        }
        if Path::new(&self.name).is_absolute() {
            let _may_be_gone = fs::remove_file(&self.name);
        }
    }
}

/// Binds the relay's socket to a file, since some libraries do not support abstract names. An abstract name is the
/// fallback for units without a writable directory.
fn bind() -> io::Result<(OsString, UnixDatagram)> {
    let file = format!("lictor-notify-{}-{:x}", std::process::id(), clock::now().0);
    let runtime = std::env::var_os("RUNTIME_DIRECTORY").unwrap_or_default();
    let directories = std::env::split_paths(&runtime).chain([std::env::temp_dir()]);
    for path in directories.map(|directory| directory.join(&file)).filter(|path| path.is_absolute()) {
        if let Ok(socket) = UnixDatagram::bind(&path) {
            // The program may change its user. As systemd does, the relay checks the sender of each message.
            fs::set_permissions(&path, Permissions::from_mode(0o666))?;
            return Ok((path.into(), socket));
        }
    }
    let name = OsString::from(format!("@{file}"));
    let socket = UnixDatagram::bind_addr(&parse_address(&name)?)?;
    Ok((name, socket))
}

fn run(socket: &UnixDatagram, manager: &SocketAddr, removed: Prefixes) {
    let log_throttle = OncePerMinute::new();
    while let Some(received) = Message::receive(socket).transpose() {
        if let Err(error) = received.and_then(|message| message.forward(manager, removed))
            && log_throttle.allows()
        {
            tracing::warn!("a message for the service manager is lost: {}", cause(&error));
        }
    }
}

/// One notification. It owns its file descriptors, which come with `FDSTORE` and `BARRIER`.
struct Message {
    text: Vec<u8>,
    descriptors: Vec<RawFd>,
    sender: UnixCredentials,
}

impl Message {
    /// Receives the next message. `None` once the socket is shut down and empty.
    fn receive(socket: &UnixDatagram) -> io::Result<Option<Self>> {
        let mut text = vec![0; MESSAGE_MAX + 1];
        let mut space = nix::cmsg_space!(UnixCredentials, [RawFd; DESCRIPTORS_MAX]);
        let mut buffers = [IoSliceMut::new(&mut text)];
        let received = loop {
            match recvmsg::<()>(socket.as_raw_fd(), &mut buffers, Some(&mut space), MsgFlags::MSG_CMSG_CLOEXEC) {
                Err(Errno::EINTR) => {}
                result => break result?,
            }
        };

        let mut descriptors = Vec::new();
        let mut sender = None;
        for control in received.cmsgs()? {
            match control {
                ControlMessageOwned::ScmRights(more) => descriptors.extend(more),
                ControlMessageOwned::ScmCredentials(credentials) => sender = Some(credentials),
                _ => {}
            }
        }

        let length = received.bytes;
        text.truncate(length);
        Ok(sender.map(|sender| Self { text, descriptors, sender }))
    }

    /// Whether the sender belongs to this unit, or could signal the sidecar anyway.
    fn is_permitted(&self) -> bool {
        let cgroup = |process: &str| fs::read(format!("/proc/{process}/cgroup")).ok();
        [0, nix::unistd::getuid().as_raw()].contains(&self.sender.uid())
            || cgroup(&self.sender.pid().to_string()).is_some_and(|theirs| Some(theirs) == cgroup("self"))
    }

    fn forward(&self, manager: &SocketAddr, removed: Prefixes) -> io::Result<()> {
        if !self.is_permitted() {
            return Err(io::Error::other(format!("the process {} is not part of this unit", self.sender.pid())));
        }
        if self.text.len() > MESSAGE_MAX {
            return Err(io::Error::other(format!("it is longer than {MESSAGE_MAX} bytes")));
        }

        let is_relayed = |line: &&[u8]| !removed.iter().any(|prefix| line.starts_with(prefix.as_bytes()));
        let lines = self.text.split_inclusive(|byte| *byte == b'\n').filter(is_relayed);
        let text = Vec::from_iter(lines.flatten().copied());
        if text.is_empty() {
            return Ok(());
        }

        // Connect for each message, since systemd has a new socket after its own restart.
        let socket = UnixDatagram::unbound()?;
        socket.connect_addr(manager)?;
        let rights = (!self.descriptors.is_empty()).then(|| ControlMessage::ScmRights(&self.descriptors));
        sendmsg::<()>(socket.as_raw_fd(), &[IoSlice::new(&text)], rights.as_slice(), MsgFlags::empty(), None)?;
        Ok(())
    }
}

impl Drop for Message {
    fn drop(&mut self) {
        for &descriptor in &self.descriptors {
            let _is_released_anyway = nix::unistd::close(descriptor);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read as _;

    #[test]
    fn messages_and_descriptors_arrive_without_the_main_pid() {
        let address = parse_address(format!("@lictor-test-manager-{}", std::process::id()).as_ref()).unwrap();
        let manager = UnixDatagram::bind_addr(&address).unwrap();
        setsockopt(&manager, sockopt::PassCred, &true).unwrap();
        manager.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        let relay = NotifyRelay::to(address, &["MAINPID"]).unwrap();
        let name = relay.name().to_owned();
        let program = UnixDatagram::unbound().unwrap();
        program.connect_addr(&parse_address(&name).unwrap()).unwrap();
        for text in ["", "MAINPID=7", "READY=1\nMAINPID=7\nMAINPIDFD=1\nSTATUS=MAINPID"] {
            program.send(text.as_bytes()).unwrap();
        }
        let (mut reader, writer) = io::pipe().unwrap();
        let descriptors = [writer.as_raw_fd()];
        let rights = [ControlMessage::ScmRights(&descriptors)];
        sendmsg::<()>(program.as_raw_fd(), &[IoSlice::new(b"BARRIER=1")], &rights, MsgFlags::empty(), None).unwrap();
        drop((writer, relay));

        for expected in [(&b"READY=1\nSTATUS=MAINPID"[..], 0), (b"BARRIER=1", 1)] {
            let message = Message::receive(&manager).unwrap().unwrap();
            assert_eq!((&message.text[..], message.descriptors.len()), expected);
        }
        assert_eq!(reader.read(&mut [0]).unwrap(), 0, "all copies of the descriptor are closed");
        assert!(!Path::new(&name).exists());
    }
}
