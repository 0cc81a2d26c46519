//! Hands leadership over before a planned stop, and tells a leader that lacks CPU time whether this server could lead.

use crate::host::Host;
use lictor_api::call::AgentAction;
use lictor_api::rpc::leader::Promptness;
use lictor_base::sync::lock;
use lictor_core::effect::Answer;
use std::time::Duration;

/// Maximum duration of a handover. An election would take about as long.
const TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Transfers leadership to another voter if this server leads. Returns once it follows the new leader, which needs its
/// vote and reports the outcome of its last writes.
pub async fn hand_over<H: Host>(host: &H) {
    let view = host.view();
    if !view.leading || view.servers.iter().filter(|server| server.voter).count() < 2 {
        return;
    }
    let deadline = host.now() + TIMEOUT;
    let has_begun = host.act(AgentAction::TransferLeadership(None), deadline).await == Answer::Transferred;
    let deposed = host.now();
    while has_begun && host.now() < deadline {
        if host.view().heard > deposed && !host.view().leading {
            return tracing::info!("handed leadership over");
        }
        host.pause(POLL_INTERVAL, host.leadership()).await;
    }
    tracing::warn!("no other server has taken over leadership");
}

/// Reports whether this server is responsive enough to take over as leader. A timeout counts as not responsive.
pub(crate) async fn promptness<H: Host>(host: &H) -> Promptness {
    let is_prompt = host.act(AgentAction::CheckPromptness, host.now() + TIMEOUT).await == Answer::Prompt(true);
    let last_handover = *lock(&host.state().last_handover);
    Promptness { is_prompt, since_handover: last_handover.map(|at| host.now().since(at)) }
}
