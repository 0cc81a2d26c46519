//! Enrolment with a JWT, and the rule that a signed invitation admits one machine.
//!
//! The accessors of an invitation's tokens are derived from it, so a retry finds them and creates no others. The last
//! one is the receipt: a token without permissions, which records the machine and expires after the invitation.

use super::tokens;
use super::{Credentials, EnrolmentError};
use crate::authorize::{AGENT_TOKEN, DNS_TOKEN};
use crate::forward::CALL_TIMEOUT;
use crate::host::Host;
use lictor_api::acl::digest;
use lictor_api::acl::invitation::InvitationKind;
use lictor_catalog::enrolment::MachineTokens;
use lictor_catalog::model::{Grants, NodeName, Secret, Token};
use lictor_catalog::{AclCommand, AclRow, Command};
use lictor_config::Authorization;
use std::sync::Arc;
use uuid::Uuid;

const RECEIPT: &str = "Used invitation of node";
/// How long a receipt outlives its invitation: more than the default leeway and the clocks' difference, in seconds.
const RECEIPT_MARGIN: u64 = 3600;

fn credentials(agent: &Token, dns: Secret) -> Credentials {
    Credentials { tokens: MachineTokens::new(agent.secret.clone(), Some(dns), None), name: None, has_gossip_key: true }
}

/// Creates the token of an agent whose JWT is not an invitation.
pub(super) async fn create<H: Host>(host: &H, node: &NodeName) -> Result<Credentials, EnrolmentError> {
    let agent = ensure(host, tokens::agent(host, node)).await?;
    Ok(credentials(&agent, host.facts().config.acl.tokens.dns.clone()))
}

pub(super) struct Invitation<'a> {
    content: &'a str,
    receipt_expires_ms: u64,
}

impl<'a> Invitation<'a> {
    /// Parses a verified JWT as an invitation; `None` if it is not one.
    pub(super) fn of(jwt: &'a str, authorization: &Authorization) -> Option<Self> {
        let InvitationKind::Signed { content, expires_s } = InvitationKind::of(jwt)? else { return None };
        let leeway = authorization.trust["ClockSkewLeeway"].as_u64().unwrap_or_default() / 1_000_000_000;
        let receipt_expires_ms = expires_s.saturating_add(leeway + RECEIPT_MARGIN).saturating_mul(1000);
        Some(Self { content, receipt_expires_ms })
    }

    fn accessor(&self, purpose: &str) -> Uuid {
        derived(&format!("{purpose} {}", self.content))
    }

    /// Returns the invitation's tokens, if this machine is the first to use it.
    pub(super) async fn redeem<H: Host>(
        &self,
        host: &H,
        node: &NodeName,
        machine: Uuid,
    ) -> Result<Credentials, EnrolmentError> {
        let receipt = match stored(host, self.accessor(RECEIPT)) {
            Some(receipt) => receipt,
            None => self.create_tokens(host, node, machine).await?,
        };
        let used = || EnrolmentError::InvitationUsed(node.clone());
        let agent = stored(host, self.accessor(AGENT_TOKEN)).ok_or_else(used)?;
        let is_same_machine = receipt.digest == digest(receipt_secret(&agent, machine).reveal());
        let dns = match stored(host, self.accessor(DNS_TOKEN)) {
            Some(copy) => copy.secret.clone(),
            // The servers' DNS token did not exist yet to be copied, as at their first start, so return it instead.
            None if tokens::shared_dns(host).is_none_or(|shared| shared.create_index > agent.create_index) => {
                host.resolver().tokens().dns
            }
            None => Secret::default(),
        };
        if is_same_machine { Ok(credentials(&agent, dns)) } else { Err(used()) }
    }

    /// Creates the invitation's tokens and returns its receipt, which is another machine's if that one was faster.
    async fn create_tokens<H: Host>(
        &self,
        host: &H,
        node: &NodeName,
        machine: Uuid,
    ) -> Result<Arc<Token>, EnrolmentError> {
        let agent = ensure(host, Token { accessor: self.accessor(AGENT_TOKEN), ..tokens::agent(host, node) }).await?;
        if let Some(dns) = tokens::dns(host, node) {
            ensure(host, Token { accessor: self.accessor(DNS_TOKEN), ..dns }).await?;
        }
        let accessor = self.accessor(RECEIPT);
        let secret = receipt_secret(&agent, machine);
        let expires_ms = Some(self.receipt_expires_ms);
        ensure(host, Token { accessor, secret, expires_ms, ..tokens::described(RECEIPT, node, Grants::default()) })
            .await
    }
}

fn receipt_secret(agent: &Token, machine: Uuid) -> Secret {
    derived(&format!("{} {}", agent.secret.reveal(), machine)).to_string().into()
}

fn derived(text: &str) -> Uuid {
    let digest = digest(text);
    uuid::Builder::from_random_bytes(std::array::from_fn(|at| digest[at])).into_uuid()
}

fn stored<H: Host>(host: &H, accessor: Uuid) -> Option<Arc<Token>> {
    host.view().store.acl().token(accessor).cloned()
}

/// Creates a token at the leader, unless one has its accessor, and returns the one that the catalog then holds.
async fn ensure<H: Host>(host: &H, token: Token) -> Result<Arc<Token>, EnrolmentError> {
    let token = tokens::complete(host, token);
    let accessor = token.accessor;
    let _ = host.write(Command::Acl(AclCommand::Create(AclRow::Token(token))), host.now() + CALL_TIMEOUT).await;
    stored(host, accessor).ok_or(EnrolmentError::NoToken)
}
