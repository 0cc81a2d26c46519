//! While this server leads, expires the TTL checks of instances without an agent, and removes those that stay critical.

use crate::dispatch::shared::observe;
use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, sleep, unless};
use crate::state::Timeouts;
use lictor_catalog::Command;
use lictor_catalog::shared_node::{SharedNodeCommand, Timeout};
use std::time::Duration;

/// How often a leader without timers looks for new ones. It is below the gap that the timers would take for a pause.
const IDLE_INTERVAL: Duration = Duration::from_millis(800);
/// How long a follower sleeps between checks. It is woken early when it begins to lead.
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(60);
const REMOVAL_INTERVAL: Duration = Duration::from_secs(5);

pub async fn run<H: Host>(host: &H) {
    let default_limit = host.facts().config.check_config.default_deregister_after;
    let mut next_removal = host.now();
    loop {
        let leadership = host.leadership();
        let now = host.now();
        let mut decisions = observe(host).due_expiries(now);
        if now >= next_removal {
            next_removal = now + REMOVAL_INTERVAL;
            decisions.extend(observe(host).due_removals(&host.view().store, default_limit, now));
        }
        if decisions.is_empty() {
            let interval = match (host.view().leading, host.state().timeouts().is_empty()) {
                (false, _) => FOLLOWER_INTERVAL,
                (true, true) => IDLE_INTERVAL,
                (true, false) => Timeouts::INTERVAL,
            };
            host.pause(interval, leadership).await;
            continue;
        }
        for (check, ..) in decisions.iter().filter(|(.., timeout)| *timeout == Timeout::Removal) {
            tracing::info!(?check, "deregistering the subject of a check that was critical for too long");
        }
        // Decisions that are lost are made again.
        let command = Command::SharedNode(SharedNodeCommand::Timeouts(decisions));
        unless(keep_observing(host), host.write(command, now + CALL_TIMEOUT)).await;
        observe(host).finish_proposal();
    }
}

/// Keeps updating the timers during a write, so that they do not take a slow write for a pause of the process.
async fn keep_observing<H: Host>(host: &H) {
    loop {
        sleep(host, Timeouts::INTERVAL).await;
        drop(observe(host));
    }
}
