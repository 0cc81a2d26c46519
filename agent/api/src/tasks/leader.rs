//! The loop behind everything that a leader must keep true in the catalog.

use crate::forward::CALL_TIMEOUT;
use crate::host::Host;
use lictor_base::backoff::Backoff;
use lictor_catalog::{Command, Index, Outcome};
use lictor_core::effect::Answer;
use lictor_core::view::View;
use std::time::Duration;

/// How often the catalog is checked while nothing is written to it.
const INTERVAL: Duration = Duration::from_secs(5);
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), INTERVAL);

/// While this server leads, proposes what `next_write` returns until that is `None`. It is called again after every
/// applied batch, so it must be cheap.
pub(super) async fn maintain<H: Host>(host: &H, mut next_write: impl FnMut(&View) -> Option<Command>) {
    let mut backoff = RETRY;
    loop {
        let (leadership, view) = (host.leadership(), host.view());
        let (leading, applied) = (view.leading, view.applied);
        let command = if leading { next_write(&view) } else { None };
        let command = command.filter(|command| !command.belongs_to_consul(&view.store));
        drop(view);
        match command {
            Some(command) => match host.write(command, host.now() + CALL_TIMEOUT).await {
                Answer::Applied(outcome) if !matches!(outcome, Outcome::Refused(_)) => backoff = RETRY,
                _ => host.pause(backoff.delay(&mut host.rng()), leadership).await,
            },
            None if leading => next_batch(host, applied).await,
            None => host.pause(INTERVAL, leadership).await,
        }
    }
}

/// Waits until this server has applied an entry after `applied`, or for [`INTERVAL`].
pub(super) async fn next_batch<H: Host>(host: &H, applied: Index) {
    host.reach(Index(applied.0 + 1), host.now() + INTERVAL).await;
}
