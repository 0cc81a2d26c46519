//! What a server gives to agents that are new: a certificate, and the settings that they lack.

use super::doors::may_register;
use super::host::Host;
use super::walk::{By, submit};
use crate::acl::jwt::{BadJwt, BadTrust, Trust};
use crate::acl::{digest, draw};
use crate::ca::authority::certify_agent;
use crate::call::filter::Filter;
use crate::call::filter::shape::LOGIN;
use crate::config::Authorization;
use crate::gossip::{Key, MemberStatus};
use crate::rpc::{AskedCertificate, AskedSettings};
use crate::unserved::Unserved;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_catalog::model::{Authority, Grants, NodeIdentity, NodeName, Secret, Token};
use lictor_catalog::{AclCommand, AclRow, Command};
use serde_json::json;
use std::sync::Arc;

/// Why an agent gets nothing.
#[derive(Debug, thiserror::Error)]
pub enum NotEnrolled {
    #[error("this server gives no certificates to agents: set auto_encrypt.allow_tls on the servers")]
    NoCertificates,
    #[error("this server gives no settings to agents: set auto_config.authorization on the servers")]
    NoSettings,
    #[error("this server is of another datacenter")]
    Elsewhere,
    #[error("{0}")]
    Denied(String),
    #[error("no certificate can be signed for {node:?}: {cause}")]
    Unsigned { node: NodeName, cause: String },
    #[error("auto_config.authorization: {0}")]
    Trust(#[from] BadTrust),
    #[error("Failed JWT authorization: {0}")]
    Introduction(#[from] BadJwt),
    #[error("Failed JWT claim assertion: {0}")]
    Assertion(String),
    #[error("no token could be made for the agent: try again")]
    NoToken,
    #[error(transparent)]
    Unserved(#[from] Unserved),
}

/// A certificate for a client agent, in DER, by the cluster's own authority.
///
/// # Errors
/// [`NotEnrolled`].
pub fn certificate<H: Host>(host: &H, asked: &AskedCertificate) -> Result<Vec<u8>, NotEnrolled> {
    let (authority, valid_for) = (issuer(host, asked)?, (&asked.names[..], &asked.addresses[..]));
    certify_agent(&authority, &asked.datacenter, &asked.node, valid_for, &asked.key, host.unix_ms() / 1000)
        .map_err(|error| NotEnrolled::Unsigned { node: asked.node.clone(), cause: error.to_string() })
}

/// Authorizes a request for a certificate, and returns the CA that signs it.
pub(crate) fn issuer<H: Host>(host: &H, asked: &AskedCertificate) -> Result<Arc<Authority>, NotEnrolled> {
    let (config, view) = (&host.facts().config, host.view());
    if !config.tls.auto_encrypt.give {
        return Err(NotEnrolled::NoCertificates);
    }
    if asked.datacenter != config.datacenter {
        return Err(NotEnrolled::Elsewhere);
    }
    let authority = view.store.authority().filter(|_| view.caught_up).ok_or(Unserved::NotCaughtUp)?;
    // Its root may have been replaced by a restore, and the agent's token deleted.
    if view.is_outdated(host.now()) {
        return Err(Unserved::NoLeader.into());
    }
    may_register(host, &view, &asked.token, &asked.node).map_err(NotEnrolled::Denied)?;
    Ok(Arc::clone(authority))
}

/// The settings for an agent that has shown its introduction, as a configuration in JSON. Only the leader gives them.
/// `key`: the one that seals gossip.
///
/// # Errors
/// [`NotEnrolled`].
pub async fn settings<H: Host>(host: &H, asked: &AskedSettings, key: Option<&Key>) -> Result<String, NotEnrolled> {
    let config = &host.facts().config;
    let authorization = config.auto_config.authorization.as_ref().ok_or(NotEnrolled::NoSettings)?;
    if asked.datacenter != config.datacenter {
        return Err(NotEnrolled::Elsewhere);
    }
    admit(authorization, &asked.token, &asked.node, host.unix_ms() / 1000)?;
    if !host.view().leading {
        return Err(Unserved::NoLeader.into());
    }
    let token = token_for(host, &asked.node).await.ok_or(NotEnrolled::NoToken)?;
    let local = host.local();
    let members = local.members.iter().filter(|member| member.status == MemberStatus::Alive && member.is_server());
    let settings = json!({
        "primary_datacenter": config.primary_datacenter,
        "encrypt": key.map(|key| STANDARD.encode(key.reveal())).unwrap_or_default(),
        "retry_join": members.map(|member| member.address.to_string()).collect::<Vec<_>>(),
        "auto_encrypt": {"tls": true},
        "tls": {"internal_rpc": {"verify_server_hostname": config.tls.server_name.is_some()}},
        "acl": {
            "enabled": true,
            "default_policy": if config.acl.open { "allow" } else { "deny" },
            "tokens": {"agent": token.reveal(), "dns": config.acl.tokens.dns.reveal()},
        },
    });
    Ok(settings.to_string())
}

/// Whether an introduction is for a node of this name.
fn admit(authorization: &Authorization, jwt: &str, node: &str, unix_s: u64) -> Result<(), NotEnrolled> {
    let claims = Trust::read(&authorization.trust)?.claims(jwt, unix_s)?;
    // Another character could end the text that the name stands in.
    let is_plain = node.chars().all(|c| c.is_alphanumeric() || matches!(c, '-' | '_' | '.'));
    let holds = |assertion: &&String| {
        let condition = assertion.replace("${node}", node);
        is_plain && Filter::compile(&condition, LOGIN).is_ok_and(|filter| filter.keeps(&claims))
    };
    match authorization.assertions.iter().find(|assertion| !holds(assertion)) {
        Some(assertion) => Err(NotEnrolled::Assertion(assertion.clone())),
        None => Ok(()),
    }
}

/// A new token with which the agent speaks for its node.
async fn token_for<H: Host>(host: &H, node: &NodeName) -> Option<Secret> {
    let datacenter = host.facts().config.datacenter.clone();
    let token = Token {
        description: format!("Auto Config Token for Node {node:?}"),
        grants: Grants { nodes: vec![NodeIdentity { node: node.to_string(), datacenter }], ..Grants::default() },
        local: true,
        created_ms: host.unix_ms(),
        ..Token::default()
    };
    let mut command = AclCommand::Create(AclRow::Token(Arc::new(token)));
    draw(&mut command, || host.secret());
    let AclCommand::Create(AclRow::Token(drawn)) = &command else { return None };
    let secret = drawn.secret.clone();
    submit(host, Command::Acl(command), By::Leader, || {}).await;
    // If the answer was lost, the command was repeated, and refused as the token was there.
    host.view().store.acl().token_by(&digest(secret.reveal())).map(|_| secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Signed with [`KEY`]: issuer `lab`, audience `consul`, name `web`.
    const JWT: &str = "eyJhbGciOiJFUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJsYWIiLCJhdWQiOlsiY29uc3VsIl0sImlhdCI6MTcwMDAwMDAwMCwiZXhwIjo0OTAwMDAwMDAwLCJzdWIiOiJ3ZWIiLCJuYW1lIjoid2ViIiwidGVhbSI6InJlZCIsImdyb3VwcyI6WyJkZXYiLCJvcHMiXSwibGV2ZWwiOjMsImFkbWluIjp0cnVlLCJkZWVwIjp7InVuaXQiOiJ1NyJ9fQ.om0BopvJazyEyTHfiLXfVeu3G2qjHnO7V5a1V7RaIthtEr28QXrv5ANLfoY-20IRMYcmPti9rw4OC-IwuS3qiw";
    const KEY: &str = "-----BEGIN PUBLIC KEY-----\nMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE8AiYXyXF8Hfu7dVGEvooxCmluquO\nArI3Kgvth8Yja5yaom/Ja+8XvK8fYYbS5BihMzUJ/B7i1S+5bryAVmK7rQ==\n-----END PUBLIC KEY-----\n";

    #[test]
    fn an_introduction_is_for_one_node() {
        let trust = json!({"JWTValidationPubKeys": [KEY], "BoundIssuer": "lab", "BoundAudiences": ["consul"],
                           "ClaimMappings": {"name": "node_name"}});
        let assertions = vec!["value.node_name == \"${node}\"".to_owned()];
        let authorization = Authorization { trust, assertions };
        let admitted = |node: &str| admit(&authorization, JWT, node, 1_800_000_000).map_err(|why| why.to_string());
        assert_eq!(admitted("web"), Ok(()));
        for other in ["db", "", "x\" or value.node_name == \"web", "web\\", "web or x"] {
            let refused = admitted(other).expect_err(other);
            assert!(refused.starts_with("Failed JWT claim assertion"), "{refused}");
        }
        let refused = admit(&authorization, "a.b.c", "web", 0).expect_err("no token").to_string();
        assert!(refused.starts_with("Failed JWT authorization"), "{refused}");
    }
}
