//! When the servers refuse a running agent's token, the agent enrols again with its invitation, for new credentials.

use super::enrol::first_response;
use crate::forward::CALL_TIMEOUT;
use crate::host::Host;
use crate::servers::gossip;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_api::call::AgentAction;
use lictor_api::rpc::Failed;
use lictor_api::rpc::settings::EnrolledSettings;
use lictor_base::backoff::Backoff;
use lictor_base::time::Instant;
use lictor_config::AgentToken;
use std::net::SocketAddr;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));

/// The invitation in an agent's configuration.
pub trait AgentInvitation: Sync {
    /// Whether the invitation may be presented: a group's always, another only until the agent has got a certificate
    /// while configured with it. Otherwise agents would undo revocations, and enrol in a rebuilt cluster before its
    /// restore.
    fn is_usable(&self) -> bool;

    /// The servers that the configuration names. Gossip may know none, as after a change of its key.
    fn servers(&self) -> impl Future<Output = Vec<SocketAddr>> + Send;

    /// Requests new settings from `server`, and saves them.
    fn present(&self, server: SocketAddr) -> impl Future<Output = Result<SettingsChange, Failed>> + Send;
}

/// Two versions of the settings from the servers.
pub struct SettingsChange {
    old: EnrolledSettings,
    new: EnrolledSettings,
}

impl SettingsChange {
    pub const fn new(old: EnrolledSettings, new: EnrolledSettings) -> Self {
        Self { old, new }
    }

    /// Switches to the new tokens. One that the operator has set stays, except the agent token, which was refused.
    fn switch_tokens<H: Host>(&self, host: &H) {
        host.resolver().set_tokens(|tokens| {
            for (kind, _) in AgentToken::ALL {
                if kind == AgentToken::Agent || kind.of(tokens).reveal() == self.old.token(kind) {
                    *kind.of(tokens) = self.new.token(kind).to_owned().into();
                }
            }
        });
        host.state().cache().want(|entries| entries.switch_token(&host.resolver().secret_for_dns()));
    }

    /// Adopts the new gossip key and joins the new servers. The agent may have missed a rotation, or changed clusters.
    async fn rejoin<H: Host>(&self, host: &H) {
        if let Some(Ok(key)) = self.new.gossip_key().map(|key| STANDARD.decode(key)) {
            gossip::adopt_keys(host, vec![key.into()]).await;
        }
        let servers = self.new.servers();
        if !host.local().members.iter().any(|member| member.is_live() && servers.contains(&member.address)) {
            host.act(AgentAction::Join(servers.iter().map(ToString::to_string).collect()), host.now() + CALL_TIMEOUT)
                .await;
        }
    }
}

/// The state of the attempts to enrol again, during one renewal of the certificate.
pub(super) struct Reenrolment {
    backoff: Backoff,
    next_attempt: Instant,
    last_problem: String,
    has_succeeded: bool,
}

impl Reenrolment {
    pub(super) const fn new(now: Instant) -> Self {
        Self { backoff: BACKOFF, next_attempt: now, last_problem: String::new(), has_succeeded: false }
    }

    /// Presents the invitation if an attempt is due, and returns whether a server has accepted it.
    pub(super) async fn attempt<H: Host>(
        &mut self,
        host: &H,
        invitation: &impl AgentInvitation,
        servers: Vec<SocketAddr>,
    ) -> bool {
        if host.now() < self.next_attempt {
            return false;
        }
        let result = first_response(servers, |server| invitation.present(server)).await;
        self.next_attempt = host.now() + self.backoff.delay(&mut host.rng());
        match &result {
            Ok(change) => {
                tracing::info!("enrolled again, since the servers refused the agent's token");
                change.switch_tokens(host);
                change.rejoin(host).await;
                self.has_succeeded = true;
            }
            Err(failures) => {
                let problem = failures.to_string();
                if problem != self.last_problem {
                    tracing::warn!("the agent cannot enrol again: {problem}");
                    self.last_problem = problem;
                }
            }
        }
        result.is_ok()
    }

    /// Resyncs after a successful enrolment, since the agent can now register what the servers have refused meanwhile.
    pub(super) async fn finish<H: Host>(self, host: &H) {
        if self.has_succeeded {
            host.act(AgentAction::Resync, host.now() + CALL_TIMEOUT).await;
        }
    }
}
