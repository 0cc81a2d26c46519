//! Receives a set of signals.

pub use nix::sys::signal::Signal;

use nix::sys::signal::SigSet;
use std::io;
use std::task::Poll;
use tokio::signal::unix::{self, SignalKind};

/// Whether this process ignores a signal. Always false without Linux's `/proc`.
pub fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal as i32 - 1)) != 0)
}

/// Keeps the signals that a Go program survives, and SIGHUP, from ending this process. Unlike ignored signals, they
/// keep their default action in child processes.
///
/// # Errors
/// When a handler cannot be installed.
pub fn survive_harmless() -> io::Result<()> {
    survive(|_| true)
}

/// As [`survive_harmless`], but what is ignored stays so for child processes, as under `nohup`.
///
/// # Errors
/// When a handler cannot be installed.
pub fn survive_harmless_unless_ignored() -> io::Result<()> {
    survive(|signal| !Signal::try_from(*signal).is_ok_and(is_ignored))
}

fn survive(is_selected: fn(&i32) -> bool) -> io::Result<()> {
    use Signal::{SIGALRM, SIGHUP, SIGIO, SIGPROF, SIGUSR1, SIGUSR2, SIGVTALRM, SIGXCPU, SIGXFSZ};
    // Rust ignores SIGPIPE already.
    let signals =
        [SIGHUP, SIGUSR1, SIGUSR2, SIGALRM, SIGVTALRM, SIGPROF, SIGIO, SIGXCPU, SIGXFSZ].map(|signal| signal as i32);
    #[cfg(target_os = "linux")]
    let signals = signals.into_iter().chain([nix::libc::SIGPWR]).chain(nix::libc::SIGRTMIN()..=nix::libc::SIGRTMAX());

    // Handlers outlive the runtime that installs them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _context = runtime.enter();
    for signal in signals.into_iter().filter(is_selected) {
        // Valgrind reserves a real-time signal, which then never reaches the program.
        if let Err(error) = unix::signal(SignalKind::from_raw(signal))
            && error.kind() != io::ErrorKind::InvalidInput
        {
            return Err(error);
        }
    }
    Ok(())
}

/// Blocks SIGTTOU in this thread, so that it can write to the terminal from a background job. Under `stty tostop`, a
/// handler for that signal would make the write repeat for ever.
pub(crate) fn allow_background_output() {
    let _ = SigSet::from(Signal::SIGTTOU).thread_block();
}

/// A receiver of signals. Once it is created, those signals never end the process again, even after it is dropped, so
/// its owner must handle them until the process ends.
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Installs handlers for `signals`.
    ///
    /// # Errors
    /// When a handler cannot be installed.
    pub fn new(signals: &[Signal]) -> io::Result<Self> {
        let stream = |&signal: &Signal| Ok((signal, unix::signal(SignalKind::from_raw(signal as i32))?));
        signals.iter().map(stream).collect::<io::Result<_>>().map(Self)
    }

    /// Also receives these signals. One that has arrived already stays pending.
    ///
    /// # Errors
    /// When a handler cannot be installed.
    pub fn with(mut self, signals: &[Signal]) -> io::Result<Self> {
        self.0.extend(Self::new(signals)?.0);
        Ok(self)
    }

    pub async fn next(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            let mut received = self
                .0
                .iter_mut()
                .filter_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal));
            received.next().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
