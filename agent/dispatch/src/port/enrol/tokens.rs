//! The tokens that enrolment creates. They get their accessors and secrets in [`complete`].

use crate::authorize::{AGENT_TOKEN, DNS_TOKEN, SERVICE_TOKEN, TokenPurpose};
use crate::host::Host;
use lictor_api::acl::{digest, generate_token_ids};
use lictor_catalog::Store;
use lictor_catalog::model::{Grants, NodeIdentity, NodeName, ServiceIdentity, Token};
use std::sync::Arc;

pub(super) fn described(purpose: &str, node: &NodeName, grants: Grants) -> Token {
    Token { description: format!("{purpose} {node:?}"), grants, ..Token::default() }
}

pub(super) fn agent<H: Host>(host: &H, node: &NodeName) -> Token {
    let identity = NodeIdentity { node: node.to_string(), datacenter: host.facts().config.datacenter.clone() };
    described(AGENT_TOKEN, node, Grants { nodes: vec![identity], ..Grants::default() })
}

/// Whether `token` is the agent token of an enrolled machine.
pub(super) fn is_from_enrolment(store: &Store, token: &Token) -> bool {
    TokenPurpose::of(token) == Some(TokenPurpose::Agent) || store.enrolments().invitation_of(token.accessor).is_some()
}

/// A copy of the servers' DNS token, so that it can be revoked with the machine.
pub(super) fn dns<H: Host>(host: &H, node: &NodeName) -> Option<Token> {
    let shared = shared_dns(host)?;
    Some(Token { expires_ms: shared.expires_ms, ..described(DNS_TOKEN, node, shared.grants.clone()) })
}

pub(super) fn shared_dns<H: Host>(host: &H) -> Option<Arc<Token>> {
    host.view().store.acl().token_by(&digest(host.resolver().tokens().dns.reveal())).cloned()
}

pub(super) fn service(node: &NodeName, services: &[String]) -> Option<Token> {
    let identity = |service: &String| ServiceIdentity { service: service.clone(), datacenters: Vec::new() };
    let grants = Grants { services: services.iter().map(identity).collect(), ..Grants::default() };
    (!services.is_empty()).then(|| described(SERVICE_TOKEN, node, grants))
}

/// Generates the accessor and the secret, unless the token has them.
pub(super) fn complete<H: Host>(host: &H, token: Token) -> Arc<Token> {
    let mut token = Arc::new(Token { local: true, created_ms: host.unix_ms(), ..token });
    generate_token_ids(&mut token, || host.secret());
    token
}
