//! Ends the sessions that the machine's programs have held before a reboot.
//!
//! The failure of the node would end them, but a machine may boot faster than that is detected. New sessions wait for this
//! task, so that it cannot end one of them.

use super::rows::fetch_own_rows;
use super::{Submitter, submit};
use crate::forward::retry_delay;
use crate::host::{Host, with_timeout};
use lictor_base::backoff::Backoff;
use lictor_catalog::model::SERF_HEALTH;
use lictor_catalog::{Command, Outcome, SessionCommand, Status};
use lictor_core::effect::PushResult;
use lictor_core::unserved::Unserved;
use lictor_local::{Credential, FetchResult};
use std::time::Duration;

const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(2));

/// Notes whether the machine has rebooted since the agent's last run. Call it before the agent serves requests.
pub fn prepare<H: Host>(host: &H, has_rebooted: bool) {
    host.state().is_reboot_pending.send_replace(has_rebooted);
}

/// Ends the sessions from before a reboot, if any. Then `record_boot` stores the current boot for the next start.
pub async fn run<H: Host>(host: &H, record_boot: impl Future<Output = ()>) {
    let mut backoff = RETRY;
    while is_pending(host) {
        let leadership = host.leadership();
        if end_sessions(host).await.is_some() {
            break;
        }
        host.pause(retry_delay(host, backoff.delay(&mut host.rng())), leadership).await;
    }
    record_boot.await;
    host.state().is_reboot_pending.send_replace(false);
}

fn is_pending<H: Host>(host: &H) -> bool {
    *host.state().is_reboot_pending.borrow()
}

/// Makes one attempt to end this node's sessions from before the reboot. `None` if it must be repeated.
async fn end_sessions<H: Host>(host: &H) -> Option<()> {
    let FetchResult::Rows(rows) = fetch_own_rows(host, None, || {}).await? else { return None };
    let node = host.facts().node_name.clone();
    let has_failed = rows.check(&node, SERF_HEALTH).is_some_and(|check| check.status == Status::Critical);
    if has_failed {
        return Some(());
    }
    let command = Command::Session(SessionCommand::Reboot { node, index: rows.index() });
    let token = host.resolver().credential(&Credential::Agent);
    match submit(host, command, Submitter::Token(&token), || {}).await {
        PushResult::Applied(Outcome::Refused(refusal)) => {
            let reason = lictor_api::http::refusal::text(&refusal);
            tracing::warn!("the sessions from before the machine's reboot are not ended: {reason}");
            Some(())
        }
        PushResult::Applied(_) => Some(()),
        PushResult::Failed => None,
    }
}

/// Waits until a client of this agent may create a session.
pub(crate) async fn completion<H: Host>(host: &H) -> Result<(), Unserved> {
    if !is_pending(host) {
        return Ok(());
    }
    let mut changes = host.state().is_reboot_pending.subscribe();
    let wait = async { changes.wait_for(|is_pending| !is_pending).await.is_ok() };
    with_timeout(host, host.facts().config.rpc_hold_timeout, wait).await.map(drop).ok_or(Unserved::NoLeader)
}
