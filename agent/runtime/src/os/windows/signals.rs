//! Events of the console and controls of a service, under the names of the signals that mean the same.

use super::service_manager;
use std::io;
use std::task::{Context, Poll};
use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};

/// Unix signals, with Linux's numbers. Only the first four have a meaning on Windows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    SIGHUP = 1,
    SIGINT = 2,
    SIGKILL = 9,
    SIGTERM = 15,
    SIGQUIT = 3,
    SIGUSR1 = 10,
    SIGUSR2 = 12,
    SIGALRM = 14,
    SIGCONT = 18,
    SIGTSTP = 20,
    SIGTTIN = 21,
    SIGTTOU = 22,
    SIGWINCH = 28,
}

impl std::fmt::Display for Signal {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{self:?}")
    }
}

pub const fn is_ignored(_signal: Signal) -> bool {
    false
}

/// Does nothing: on Windows, every console event is meant to end the process.
pub const fn survive_harmless() -> io::Result<()> {
    Ok(())
}

pub use survive_harmless as survive_harmless_unless_ignored;

pub(crate) const fn allow_background_output() {}

type Source = Box<dyn FnMut(&mut Context<'_>) -> Poll<Option<()>> + Send>;

/// A receiver of signals. While it exists, they do not end the process.
pub struct Signals(Vec<(Signal, Source)>);

impl Signals {
    /// Installs handlers for `signals`.
    ///
    /// # Errors
    /// When a handler cannot be installed.
    pub fn new(signals: &[Signal]) -> io::Result<Self> {
        let mut sources: Vec<(Signal, Source)> = Vec::new();
        macro_rules! add {
            ($signal:expr, $receiver:expr) => {{
                let mut receiver = $receiver;
                sources.push(($signal, Box::new(move |context| receiver.poll_recv(context))));
            }};
        }

        for &signal in signals {
            match signal {
                // At a shutdown, a service also gets the console's event, which would count as a second request.
                _ if service_manager::is_service() => add!(signal, service_manager::subscribe(signal)),
                Signal::SIGINT => {
                    add!(signal, ctrl_c()?);
                    add!(signal, ctrl_break()?);
                }
                Signal::SIGTERM => {
                    add!(signal, ctrl_close()?);
                    add!(signal, ctrl_shutdown()?);
                }
                _ => {}
            }
        }
        Ok(Self(sources))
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
            let received = self.0.iter_mut().find_map(|(signal, poll)| poll(context).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}
