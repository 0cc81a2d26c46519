//! Reports the state of this process to a service manager such as systemd (`Type=notify`), if one asks for it.

use super::clock;
use crate::driver::handle::Handle;
use lictor_api::call::Act;
use lictor_core::effect::Answer;
use sd_notify::NotifyState;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The manager's environment variables. Child processes must not inherit them, or they report in the agent's name.
pub const VARIABLES: &[&str] = &["NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID"];

/// As `sd_notify::notify`, which does not know abstract socket names.
fn notify(states: &[NotifyState<'_>]) -> io::Result<()> {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else { return Ok(()) };
    let address = match name.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => <SocketAddr as std::os::linux::net::SocketAddrExt>::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&name)?,
    };
    let message: String = states.iter().map(|state| state.to_string() + "\n").collect();
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address).map(drop)
}

fn tell(states: &[NotifyState<'_>]) {
    if let Err(error) = notify(states) {
        tracing::warn!(
            "the service manager cannot be notified at $NOTIFY_SOCKET: {}",
            lictor_base::cause::cause(&error)
        );
    }
}

/// Whether the service manager was told that the agent is ready.
static READY: AtomicBool = AtomicBool::new(false);

/// The agent has joined the cluster, or has none to join.
pub fn ready() {
    READY.store(true, Relaxed);
    tell(&[NotifyState::Ready]);
}

/// The configuration was read again.
pub fn reloaded() {
    // An agent that has not joined yet is not ready either.
    if READY.load(Relaxed) {
        ready();
    }
}

/// The configuration is being read again; [`reloaded`] ends this.
pub fn reloading() {
    if READY.load(Relaxed)
        && let Ok(now) = NotifyState::monotonic_usec_now()
    {
        tell(&[NotifyState::Reloading, now]);
    }
}

pub fn stopping() {
    tell(&[NotifyState::Stopping]);
}

/// Notifies the watchdog as long as the agent's thread makes progress. Returns at once when there is no watchdog.
pub async fn show_life(handle: Arc<Handle>) {
    let Some(limit) = sd_notify::watchdog_enabled() else { return };
    loop {
        tokio::time::sleep(limit / 3).await;
        if handle.act(Act::Turn, clock::now() + limit).await == Answer::Done {
            tell(&[NotifyState::Watchdog]);
        }
    }
}
