//! The leader's work during a move from Consul.
//!
//! While the bridge runs, `mirror` keeps each side's nodes in the other, as `plan` and `diff` decide, and `copy` follows
//! Consul's ACLs, config entries and queries. `finish` imports the rest, and `end` follows it or a stop. Each phase begins
//! anew after an election, and reads both sides before it writes.

mod arrivals;
mod copy;
mod diff;
mod end;
mod finish;
mod later_use;
mod mirror;
mod plan;
mod servers;
#[cfg(test)]
mod tests;

use futures_util::future::{OptionFuture, join};
use lictor_api::conditions::{Conditions, Source};
use lictor_catalog::bridge::{Bridge, BridgeCommand, Phase};
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_catalog::{Command, Outcome};
use lictor_dispatch::bridge::consul::{Consul, ConsulError};
use lictor_dispatch::bridge::state::{BridgeState, Findings};
use lictor_dispatch::forward::CALL_TIMEOUT;
use lictor_dispatch::host::{Host, sleep, unless};
use lictor_dispatch::state::State;
use std::sync::Arc;
use std::time::Duration;

/// How often a server without a bridge looks for one.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
/// How often a server with a bridge looks for a change of the bridge.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of problems that one task of the bridge reports.
const PROBLEMS_MAX: usize = 20;

#[derive(Debug, thiserror::Error)]
enum BridgeError {
    #[error(transparent)]
    Consul(#[from] ConsulError),
    #[error("lictor refuses a write: {0}")]
    Refused(String),
    #[error("the leader or the bridge has changed")]
    Outdated,
    #[error("{0}")]
    Blocked(String),
    #[error(transparent)]
    Snapshot(#[from] crate::snapshot::Error),
}

/// The state of the bridge during one phase on one leader.
struct Context<'a, H> {
    host: &'a H,
    bridge: Arc<Bridge>,
    consul: Consul<'a, H>,
    state: &'a BridgeState,
    conditions: &'a Conditions,
}

pub async fn run<H: Host>(host: &H, state: &State) {
    let conditions = state.conditions();
    let Some(state) = state.bridge() else { return };
    let current_bridge = || {
        let view = host.view();
        let term = view.leading.then(|| (view.epoch, view.store.last_restore()));
        view.store.bridge().map(|bridge| (Arc::clone(bridge), term))
    };
    loop {
        let leadership = host.leadership();
        let current = current_bridge();
        let Some((consul, bridge, term)) =
            current.clone().and_then(|(bridge, term)| Some((Consul::of(host, &bridge)?, bridge, term)))
        else {
            host.pause(IDLE_INTERVAL, leadership).await;
            continue;
        };
        let changed = async {
            while current_bridge() == current {
                sleep(host, POLL_INTERVAL).await;
            }
        };
        let context = Context { host, bridge, consul, state, conditions };
        let work = || OptionFuture::from(term.map(|_| context.work()));
        // Boxed, so that a cluster without a bridge has a small task.
        unless(changed, Box::pin(join(context.consul.probe(), work()))).await;
        let mut findings = state.findings();
        *findings = Findings { last_error: findings.last_error.take(), ..Findings::default() };
        conditions.set(Source::Bridge, None, host.now());
    }
}

impl<H: Host> Context<'_, H> {
    async fn work(&self) {
        tracing::info!(phase = ?self.bridge.phase(), "this server runs the bridge to Consul");
        loop {
            let result = match self.bridge.phase() {
                Phase::Running => return join(mirror::run(self), copy::run(self)).await.0,
                Phase::Holding => finish::hold(self).await,
                Phase::Importing => finish::import(self).await,
                Phase::Finished(index) => end::watch(self, index).await,
                Phase::Stopped | Phase::Closed => end::stop(self).await,
            };
            self.report("phase", result.map(|()| Vec::new()));
            sleep(self.host, RETRY_DELAY).await;
        }
    }

    /// Replaces the problems of one task.
    fn report(&self, task: &str, result: Result<Vec<String>, BridgeError>) {
        let mut problems = result.unwrap_or_else(|error| vec![error.to_string()]);
        problems.truncate(PROBLEMS_MAX);
        let mut findings = self.state.findings();
        findings.problems.insert(task.to_owned(), problems);
        let detail = Some(findings.all_problems().join("; ")).filter(|detail| !detail.is_empty());
        self.conditions.set(
            Source::Bridge,
            detail.map(|detail| Condition::new(ConditionKind::Bridge, detail)),
            self.host.now(),
        );
    }

    async fn write(&self, command: Command) -> Result<(), BridgeError> {
        match self.host.write(command, self.host.now() + CALL_TIMEOUT).await {
            Ok(Outcome::Refused(why)) => Err(BridgeError::Refused(lictor_api::http::refusal::text(&why))),
            Ok(outcome) if outcome != Outcome::Matched(false) => Ok(()),
            _ => Err(BridgeError::Outdated),
        }
    }

    /// Writes a command of the bridge, which has no effect if the phase has changed meanwhile.
    async fn write_in_phase(&self, command: BridgeCommand) -> Result<(), BridgeError> {
        self.write(Command::Bridge(Some(self.bridge.index()), command)).await
    }
}
