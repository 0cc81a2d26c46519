//! Reports the state of this process to a service manager such as systemd (`Type=notify`), if one asks for it.

use lictor_catalog::Status;
use sd_notify::NotifyState;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::ExitCode;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The manager's environment variables. Child processes must not inherit them, or they report in the agent's name.
pub(crate) const VARIABLES: &[&str] = &["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// How long an agent that serves waits for its first join before it reports that it is ready.
const JOIN_WAIT: Duration = Duration::from_secs(5);
/// How long an agent loads its data before it asks for more time.
const SLOW_LOAD: Duration = Duration::from_secs(15);
/// Delay before exiting for lack of an address. It keeps restarts below the start limit of `dist/lictor.service`.
const MISSING_ADDRESS_DELAY: Duration = Duration::from_secs(5);

/// Whether the agent is embedded in another command, and so must not notify the service manager.
static IS_EMBEDDED: AtomicBool = AtomicBool::new(false);

/// Runs `agent`. Only on Windows does this also connect to the service manager.
pub fn run(agent: impl FnOnce() -> ExitCode) -> ExitCode {
    agent()
}

/// Does nothing on Unix: the service manager collects standard error, which has the same text.
pub const fn report_failure(_text: &str) {}

pub(crate) const fn has_stderr() -> bool {
    true
}

/// The state of a Windows service.
pub(crate) fn state_of(_service: &str) -> io::Result<(Status, &'static str)> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn silence_agent() {
    IS_EMBEDDED.store(true, Relaxed);
}

/// Reports that a sidecar without a program of its own is ready.
pub fn sidecar_ready() {
    send_or_warn(&[NotifyState::Ready]);
}

/// Extends the start timeout by `limit`, which is how long a sidecar may wait before it starts its program.
pub fn sidecar_waits(limit: Duration) {
    send_or_warn(&[NotifyState::ExtendTimeoutUsec(limit.as_micros().try_into().unwrap_or(u32::MAX))]);
}

fn socket_name() -> Option<OsString> {
    std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty())
}

/// The address of the service manager's socket. `None` without a service manager.
pub(super) fn address() -> io::Result<Option<SocketAddr>> {
    socket_name().as_deref().map(parse_address).transpose()
}

/// Reads a value of `NOTIFY_SOCKET`.
pub(super) fn parse_address(name: &OsStr) -> io::Result<SocketAddr> {
    match name.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name),
        _ => SocketAddr::from_pathname(name),
    }
}

/// As `sd_notify::notify`, which does not know abstract socket names.
fn notify(states: &[NotifyState<'_>]) -> io::Result<()> {
    let Some(address) = address()? else { return Ok(()) };
    let message: String = states.iter().map(|state| state.to_string() + "\n").collect();
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address).map(drop)
}

fn notify_or_warn(states: &[NotifyState<'_>]) {
    if !IS_EMBEDDED.load(Relaxed) {
        send_or_warn(states);
    }
}

fn send_or_warn(states: &[NotifyState<'_>]) {
    if let Err(error) = notify(states) {
        tracing::warn!(
            "the service manager cannot be notified at $NOTIFY_SOCKET: {}",
            lictor_base::cause::cause(&error)
        );
    }
}

/// Whether the service manager was told that the agent is ready.
static READY: AtomicBool = AtomicBool::new(false);

/// Called when the agent begins to load its data. If that is slow, extends the service manager's start timeout.
pub(crate) fn loading() {
    tokio::spawn(async {
        tokio::time::sleep(SLOW_LOAD).await;
        if !READY.load(Relaxed) {
            notify_or_warn(&[NotifyState::ExtendTimeoutUsec(u32::MAX)]);
        }
    });
}

/// Reports that the agent is ready. Only the first call has an effect.
pub(crate) fn ready() {
    if !READY.swap(true, Relaxed) {
        notify_or_warn(&[NotifyState::Ready]);
    }
}

/// Reports that the agent is ready even if it reaches no member: it answers from its cache, and the boot must go on.
pub(crate) async fn ready_without_join() {
    tokio::time::sleep(JOIN_WAIT).await;
    ready();
}

/// Called before a failed start exits. An address can come minutes after the boot, so if one is missing, this delays the exit
/// enough for the service manager never to give up.
pub fn start_failed(lacks_address: impl FnOnce() -> bool) {
    if socket_name().is_some() && lacks_address() {
        notify_or_warn(&[NotifyState::Status("this machine lacks an address that the configuration names")]);
        #[expect(
            clippy::disallowed_methods,
            reason = "the delay itself is the purpose, and the process has nothing else to do"
        )]
        std::thread::sleep(MISSING_ADDRESS_DELAY);
    }
}

/// Reports the end of a reload.
pub(crate) fn reloaded() {
    if READY.load(Relaxed) {
        notify_or_warn(&[NotifyState::Ready]);
    }
}

/// Reports the start of a reload; [`reloaded`] reports its end.
pub(crate) fn reloading() {
    if READY.load(Relaxed)
        && let Ok(now) = NotifyState::monotonic_usec_now()
    {
        notify_or_warn(&[NotifyState::Reloading, now]);
    }
}

pub(crate) fn stopping() {
    notify_or_warn(&[NotifyState::Stopping]);
}

/// The time within which the service manager expects each watchdog notification; `None` without a watchdog.
pub(crate) fn watchdog_timeout() -> Option<Duration> {
    sd_notify::watchdog_enabled()
}

pub(crate) fn notify_watchdog() {
    notify_or_warn(&[NotifyState::Watchdog]);
}
