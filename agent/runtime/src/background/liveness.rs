//! Proves to the service manager's watchdog that the agent works.

use crate::handle::Handle;
use crate::os::{clock, service_manager};
use lictor_api::call::AgentAction;
use lictor_core::effect::Answer;
use std::sync::Arc;

/// Notifies the watchdog as long as the state machine's thread makes progress. Returns at once when there is no watchdog.
pub(crate) async fn notify_watchdog(handle: Arc<Handle>) {
    let Some(limit) = service_manager::watchdog_timeout() else { return };
    loop {
        tokio::time::sleep(limit / 3).await;
        if handle.act(AgentAction::Turn, clock::now() + limit).await == Answer::Done {
            service_manager::notify_watchdog();
        }
    }
}
