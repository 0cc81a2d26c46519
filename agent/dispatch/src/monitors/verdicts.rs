//! While this server leads, writes what the votes of monitors and callers decide, and reports the targets on which monitors
//! decide nothing.

use super::leader::is_live;
use super::state::Tally;
use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, unless};
use crate::state::State;
use lictor_api::conditions::Source;
use lictor_catalog::Command;
use lictor_catalog::health::HealthCommand;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_millis(250);
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// The delay after a write, which may not have had room for all verdicts.
const INTERVAL_AFTER_WRITE: Duration = Duration::from_millis(50);

pub async fn run<H: Host>(host: &H, state: &State) {
    loop {
        let leadership = host.leadership();
        // Update the traffic table even without reports, so that it knows when this server began to lead.
        drop(state.monitoring().traffic(&host.view(), host.now()));
        let (command, mut interval, new_voter) = {
            let mut tally = state.monitoring().tally();
            let command = next_write(host, &mut tally);
            state.conditions().set(Source::Verdicts, tally.conditions(host.now()), host.now());
            let is_idle = !tally.has_monitors() && tally.callers.is_empty();
            (command, if is_idle { IDLE_INTERVAL } else { INTERVAL }, Arc::clone(&tally.work).notified_owned())
        };
        if let Some(command) = command {
            // Ignore a failure: lost verdicts are computed again.
            let _ = host.write(Command::Health(command), host.now() + CALL_TIMEOUT).await;
            interval = INTERVAL_AFTER_WRITE;
        }
        unless(new_voter, host.pause(interval, leadership)).await;
    }
}

fn next_write<H: Host>(host: &H, tally: &mut Tally) -> Option<HealthCommand> {
    let view = host.view();
    let local = host.local();
    let now = host.now();
    tally.set_epoch(view.epoch);
    if !view.leading {
        *tally = Tally::default();
        return None;
    }
    let mut verdicts = tally.callers.decide(&view.store, now);
    if tally.has_monitors() || view.store.expects_monitors() {
        tally.retain_monitors(|node| is_live(&local, &view.store, node), now);
        tally.update_targets(&view.store, now);
        verdicts.extend(tally.decide(&view.store, now));
    } else {
        tally.forget_targets();
    }
    (!verdicts.is_empty() || (tally.has_assignments() && !view.store.has_had_monitors()))
        .then_some(HealthCommand::Verdicts(verdicts))
}
