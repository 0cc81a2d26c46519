//! The tokens that enrolment creates, and the rule that an invitation admits one machine.
//!
//! The accessors of an invitation's tokens are derived from it, so a retry finds them and creates no others. The last
//! one is the receipt: a token without permissions, which records the machine and expires after the invitation.

use super::EnrolmentError;
use crate::authorize::DNS_TOKEN;
use crate::forward::CALL_TIMEOUT;
use crate::host::Host;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lictor_api::acl::{digest, generate_ids};
use lictor_catalog::model::{Grants, NodeIdentity, NodeName, Secret, Token};
use lictor_catalog::{AclCommand, AclRow, Command};
use lictor_config::Authorization;
use serde_json::Value;
use std::sync::Arc;
use uuid::Uuid;

/// The issuer of the JWTs of `lictor secure join-token`. Those of other issuers can be used again, as in Consul.
const ISSUER: &str = "lictor";
/// The description of an agent's token, before its quoted node name.
pub const AGENT_TOKEN: &str = "Auto Config Token for Node";
const RECEIPT: &str = "Used invitation of node";
/// How long a receipt outlives its invitation: more than the default leeway and the clocks' difference, in seconds.
const RECEIPT_MARGIN: u64 = 3600;
/// How long a machine without an id may retry, unless its node joins first.
const RETRY_WINDOW_MS: u64 = 120_000;

/// The secrets that an enrolled agent uses.
pub(super) struct Secrets {
    pub(super) agent: Secret,
    pub(super) dns: Secret,
}

pub(super) fn is_from_enrolment(token: &Token) -> bool {
    token.description.starts_with(AGENT_TOKEN)
}

/// Creates the token of an agent whose JWT is not an invitation.
pub(super) async fn create<H: Host>(host: &H, node: &NodeName) -> Result<Secrets, EnrolmentError> {
    let agent = ensure(host, agent_token(host, host.secret(), node)).await?;
    Ok(Secrets { agent: agent.secret.clone(), dns: host.facts().config.acl.tokens.dns.clone() })
}

pub(super) struct Invitation<'a> {
    /// The JWT without its signature. ECDSA signatures are malleable, so a holder could derive a second valid one.
    signed: &'a str,
    receipt_expires_ms: u64,
}

impl<'a> Invitation<'a> {
    /// `None` if this verified JWT is not an invitation.
    pub(super) fn of(jwt: &'a str, authorization: &Authorization) -> Option<Self> {
        let (signed, _) = jwt.rsplit_once('.')?;
        let claims: Value = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(signed.split_once('.')?.1).ok()?).ok()?;
        let leeway = authorization.trust["ClockSkewLeeway"].as_u64().unwrap_or_default() / 1_000_000_000;
        let receipt_expires_ms = claims["exp"].as_u64()?.saturating_add(leeway + RECEIPT_MARGIN).saturating_mul(1000);
        (claims["iss"] == ISSUER).then_some(Self { signed, receipt_expires_ms })
    }

    fn accessor(&self, purpose: &str) -> Uuid {
        derived(&format!("{purpose} {}", self.signed))
    }

    /// Returns the invitation's tokens, if this machine is the first to use it. Earlier releases name no machine.
    pub(super) async fn redeem<H: Host>(
        &self,
        host: &H,
        node: &NodeName,
        machine: Option<Uuid>,
    ) -> Result<Secrets, EnrolmentError> {
        let receipt = match stored(host, self.accessor(RECEIPT)) {
            Some(receipt) => receipt,
            None => self.create_tokens(host, node, machine).await?,
        };
        let used = || EnrolmentError::InvitationUsed(node.clone());
        let agent = stored(host, self.accessor(AGENT_TOKEN)).ok_or_else(used)?;
        let is_for = |machine| receipt.digest == digest(receipt_secret(&agent, machine).reveal());
        let has_joined = host.view().store.node(node).is_some_and(|row| row.modify_index > receipt.create_index);
        let is_recent = host.unix_ms() < receipt.created_ms + RETRY_WINDOW_MS;
        let is_same_machine = if is_for(None) { is_recent && !has_joined } else { is_for(machine) };
        let dns = match stored(host, self.accessor(DNS_TOKEN)) {
            Some(copy) => copy.secret.clone(),
            // It did not exist when it would have been copied, as during the first start of the servers.
            None if shared_dns_token(host).is_none_or(|shared| shared.create_index > agent.create_index) => {
                host.resolver().tokens().dns
            }
            None => Secret::default(),
        };
        if is_same_machine { Ok(Secrets { agent: agent.secret.clone(), dns }) } else { Err(used()) }
    }

    /// Returns the receipt, which is that of another machine if that was faster.
    async fn create_tokens<H: Host>(
        &self,
        host: &H,
        node: &NodeName,
        machine: Option<Uuid>,
    ) -> Result<Arc<Token>, EnrolmentError> {
        let agent = ensure(host, agent_token(host, self.accessor(AGENT_TOKEN), node)).await?;
        let token = |purpose| Token {
            accessor: self.accessor(purpose),
            description: format!("{purpose} {node:?}"),
            ..Token::default()
        };
        // A copy, so that it can be revoked with the machine.
        if let Some(shared) = shared_dns_token(host) {
            ensure(host, Token { grants: shared.grants.clone(), expires_ms: shared.expires_ms, ..token(DNS_TOKEN) })
                .await?;
        }
        let secret = receipt_secret(&agent, machine);
        let expires_ms = Some(self.receipt_expires_ms);
        ensure(host, Token { secret, expires_ms, ..token(RECEIPT) }).await
    }
}

fn receipt_secret(agent: &Token, machine: Option<Uuid>) -> Secret {
    derived(&format!("{} {}", agent.secret.reveal(), machine.unwrap_or_default())).to_string().into()
}

fn derived(text: &str) -> Uuid {
    let digest = digest(text);
    uuid::Builder::from_random_bytes(std::array::from_fn(|at| digest[at])).into_uuid()
}

fn agent_token<H: Host>(host: &H, accessor: Uuid, node: &NodeName) -> Token {
    let identity = NodeIdentity { node: node.to_string(), datacenter: host.facts().config.datacenter.clone() };
    let grants = Grants { nodes: vec![identity], ..Grants::default() };
    Token { accessor, description: format!("{AGENT_TOKEN} {node:?}"), grants, ..Token::default() }
}

fn shared_dns_token<H: Host>(host: &H) -> Option<Arc<Token>> {
    host.view().store.acl().token_by(&digest(host.resolver().tokens().dns.reveal())).cloned()
}

fn stored<H: Host>(host: &H, accessor: Uuid) -> Option<Arc<Token>> {
    host.view().store.acl().token(accessor).cloned()
}

/// Creates a token at the leader, unless one has its accessor, and returns the one that the catalog then holds.
async fn ensure<H: Host>(host: &H, token: Token) -> Result<Arc<Token>, EnrolmentError> {
    let accessor = token.accessor;
    let mut command =
        AclCommand::Create(AclRow::Token(Arc::new(Token { local: true, created_ms: host.unix_ms(), ..token })));
    generate_ids(&mut command, || host.secret());
    host.write(Command::Acl(command), host.now() + CALL_TIMEOUT).await;
    stored(host, accessor).ok_or(EnrolmentError::NoToken)
}
