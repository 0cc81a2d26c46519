//! The reconciliation loop of the leader's tasks.

use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, sleep};
use lictor_base::backoff::Backoff;
use lictor_catalog::{Command, Index, Outcome};
use lictor_core::view::View;
use std::time::Duration;

/// How often the catalog is checked while nothing is written to it.
const INTERVAL: Duration = Duration::from_secs(5);
/// How often the catalog is checked under sustained writes, that is after more than [`BURST_MAX`] in quick succession.
const BUSY_INTERVAL: Duration = Duration::from_millis(20);
const BURST_MAX: u32 = 64;
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), INTERVAL);

/// While this server leads, proposes what `next_write` returns until that is `None`. It is called again after
/// applied batches, so it must be cheap.
pub(super) async fn maintain<H: Host>(host: &H, mut next_write: impl FnMut(&View) -> Option<Command>) {
    let mut backoff = RETRY;
    let mut batches = Batches::default();
    loop {
        let leadership = host.leadership();
        let view = host.view();
        let leading = view.leading;
        let applied = view.applied;
        let command = if leading { next_write(&view) } else { None };
        let command = command.filter(|command| !command.belongs_to_consul(&view.store));
        drop(view);
        match command {
            Some(command) => match host.write(command, host.now() + CALL_TIMEOUT).await {
                Ok(outcome) if !matches!(outcome, Outcome::Refused(_)) => backoff = RETRY,
                _ => host.pause(backoff.delay(&mut host.rng()), leadership).await,
            },
            None if leading => batches.next(host, applied).await,
            None => host.pause(INTERVAL, leadership).await,
        }
    }
}

/// Waits for newly applied log entries, with a rate limit, so that a busy cluster does not wake a task for each write.
#[derive(Default)]
pub(super) struct Batches {
    /// How many waits in a row have ended within [`BUSY_INTERVAL`].
    burst: u32,
}

impl Batches {
    /// Waits until this server has applied an entry after `applied`, or for [`INTERVAL`].
    pub(super) async fn next<H: Host>(&mut self, host: &H, applied: Index) {
        if self.burst > BURST_MAX {
            sleep(host, host.now().until_tick(BUSY_INTERVAL)).await;
        }
        let start = host.now();
        host.reach(Index(applied.0 + 1), start + INTERVAL).await;
        self.burst = if host.now().since(start) < BUSY_INTERVAL { self.burst.saturating_add(1) } else { 0 };
    }
}
