//! Recognizes errors that mean that this process has run out of open files, ports, processes, threads or memory.

use super::clock;
use super::throttle::Throttle;
#[cfg(unix)]
use nix::errno::Errno;
use std::error::Error;
use std::io;

/// The cause of an [`io::Error`] when all local ports are in use. `EADDRNOTAVAIL` can also mean a missing address.
#[derive(Debug, thiserror::Error)]
#[error("no local port is free")]
pub(crate) struct NoFreePort;

/// The resource that this process lacks according to an error, and the remedy. `None` when the error is of another kind.
pub fn of(error: &(dyn Error + 'static)) -> Option<&'static str> {
    let system = error.downcast_ref::<io::Error>();
    if system.and_then(io::Error::get_ref).is_some_and(|cause| cause.is::<NoFreePort>()) {
        return Some("free ports: widen net.ipv4.ip_local_port_range");
    }
    system.and_then(io::Error::raw_os_error).and_then(resource).or_else(|| of(error.source()?))
}

#[cfg(unix)]
fn resource(code: i32) -> Option<&'static str> {
    match Errno::from_raw(code) {
        Errno::EMFILE => Some("open files: raise its limit (LimitNOFILE, ulimit -Hn)"),
        Errno::ENFILE => Some("open files, of which the machine has no more: raise fs.file-max"),
        Errno::EAGAIN => {
            Some("processes or threads: raise its limit (TasksMax, ulimit -u), unless name servers hold them up")
        }
        Errno::ENOMEM | Errno::ENOBUFS => Some("memory"),
        _ => None,
    }
}

#[cfg(windows)]
fn resource(code: i32) -> Option<&'static str> {
    use winsafe::co::ERROR;
    const WSAEMFILE: i32 = 10024;
    const WSAENOBUFS: i32 = 10055;
    let is_any = |errors: &[ERROR]| errors.iter().any(|error| error.raw().cast_signed() == code);
    if matches!(code, WSAEMFILE | WSAENOBUFS) {
        Some("sockets or free ports")
    } else if is_any(&[ERROR::MAX_THRDS_REACHED]) {
        Some("threads: name servers may hold them up")
    } else if is_any(&[
        ERROR::NOT_ENOUGH_MEMORY,
        ERROR::OUTOFMEMORY,
        ERROR::NO_SYSTEM_RESOURCES,
        ERROR::COMMITMENT_LIMIT,
    ]) {
        Some("memory")
    } else {
        None
    }
}

/// The error that the system reports when it has no thread to spare.
pub(crate) fn out_of_threads() -> io::Error {
    #[cfg(unix)]
    let code = Errno::EAGAIN as i32;
    #[cfg(windows)]
    let code = winsafe::co::ERROR::MAX_THRDS_REACHED.raw().cast_signed();
    io::Error::from_raw_os_error(code)
}

/// Lets one log line per minute through, for events that may happen thousands of times.
#[derive(Debug, Default)]
pub struct OncePerMinute(Throttle<1>);

impl OncePerMinute {
    pub const fn new() -> Self {
        Self(Throttle::new())
    }

    /// Whether a line may be logged now.
    pub fn allows(&self) -> bool {
        self.0.admit(clock::now()).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_agent_lacks_is_told_from_what_others_do() {
        for (code, lacks) in [
            (Errno::EMFILE, Some("open files")),
            (Errno::EAGAIN, Some("processes")),
            (Errno::ENOMEM, Some("memory")),
            (Errno::ECONNREFUSED, None),
            (Errno::ENOENT, None),
        ] {
            #[derive(Debug, thiserror::Error)]
            #[error("within")]
            struct Outer(#[source] io::Error);
            let error = Outer(io::Error::from_raw_os_error(code as i32));
            let found = of(&error);
            assert!(found.is_some() == lacks.is_some(), "{code}: {found:?}");
            assert!(found.unwrap_or_default().starts_with(lacks.unwrap_or_default()), "{code}: {found:?}");
        }
    }

    #[test]
    fn a_lack_is_told_once_in_a_while() {
        let told = OncePerMinute::new();
        assert!(told.allows() && !told.allows());
    }
}
