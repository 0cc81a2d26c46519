//! Enrols new agents at a server: issues their certificates (`auto_encrypt`) and settings (`auto_config`).

pub mod refresh;
mod signed;
mod stored;
mod tokens;

use crate::authorize::authorize_node_write;
use crate::host::Host;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use lictor_api::acl::invitation::InvitationKind;
use lictor_api::acl::jwt::{Claims, JwtConfigError, JwtError, JwtValidator};
use lictor_api::acl::{Issuers, LoginError, PERMISSION_DENIED, digest};
use lictor_api::ca::authority::certify_agent;
use lictor_api::ca::identity::{AgentIdentity, TokenBinding};
use lictor_api::ca::intermediate;
use lictor_api::call::filter::Filter;
use lictor_api::call::filter::shape::LOGIN;
use lictor_api::conditions::Source;
use lictor_api::http::acl::invitations::is_plain_name;
use lictor_api::rpc::{CertificateRequest, SettingsRequest};
use lictor_base::time::format_duration;
use lictor_catalog::Authorizer as _;
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::enrolment::{Invitee, MachineTokens};
use lictor_catalog::model::{Authority, Condition, ConditionKind, NodeName, Secret, Token};
use lictor_config::{AuditConfig, Authorization, DownPolicy};
use lictor_core::unserved::Unserved;
use lictor_gossip::{Key, MemberStatus};
use serde_json::json;
use signed::Invitation;
use std::sync::Arc;
use uuid::Uuid;

/// Maximum number of characters that a condition quotes of a name from an unauthenticated agent.
const QUOTE_MAX: usize = 64;

/// Why an agent gets no certificate or settings.
#[derive(Debug, thiserror::Error)]
pub enum EnrolmentError {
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
    Trust(#[from] JwtConfigError),
    #[error("Failed JWT authorization: {0}")]
    Introduction(#[from] JwtError),
    #[error("Failed JWT claim assertion: {0}")]
    Assertion(String),
    #[error("no token could be made for the agent: try again")]
    NoToken,
    #[error(transparent)]
    Unserved(#[from] Unserved),
    #[error(
        "{PERMISSION_DENIED}: a certificate needs a token with 'node:write' on {0:?}: enrol the agent by auto_config, \
         or set auto_encrypt.allow_tls on the servers"
    )]
    NoCredential(NodeName),
    #[error("the invitation for {0:?} was used already: make a new one with `lictor secure join-token`")]
    InvitationUsed(NodeName),
    #[error("Failed JWT authorization: {0}")]
    Issuer(String),
    #[error("the invitation is for node {0:?}: set node_name to that")]
    OtherNode(NodeName),
    #[error(
        "{PERMISSION_DENIED}: this needs the token of an enrolled agent, or the certificate of a server of this cluster"
    )]
    NotMember,
}

/// The credentials that an agent gets for its introduction token.
struct Credentials {
    tokens: MachineTokens<Secret>,
    /// The node name, if the servers choose it.
    name: Option<NodeName>,
    has_gossip_key: bool,
}

/// A certificate for a client agent in DER, signed by the result of [`issuer`].
pub fn certificate<H: Host>(
    host: &H,
    request: &CertificateRequest,
    (authority, identity): (Arc<Authority>, AgentIdentity),
) -> Result<Vec<u8>, EnrolmentError> {
    let authority = intermediate::limited(&authority, &host.view().store, host.unix_ms() / 1000);
    certify_agent(
        &authority,
        &request.datacenter,
        &identity,
        &request.names,
        &request.addresses,
        &request.key,
        host.unix_ms() / 1000,
    )
    .map_err(|error| EnrolmentError::Unsigned { node: request.node.clone(), cause: error.to_string() })
}

/// Authorizes a request for a certificate, and returns the CA that signs it and whom it identifies.
pub fn issuer<H: Host>(
    host: &H,
    request: &CertificateRequest,
) -> Result<(Arc<Authority>, AgentIdentity), EnrolmentError> {
    let config = &host.facts().config;
    let view = host.view();
    if !config.certifies_agents() {
        return Err(EnrolmentError::NoCertificates);
    }
    if request.datacenter != config.datacenter {
        return Err(EnrolmentError::Elsewhere);
    }

    let signer = if view.caught_up { view.store.signer() } else { None };
    let authority = signer.ok_or(Unserved::NotCaughtUp)?;
    // An outdated server must not sign: a restore may have replaced its root, and the agent's token may be deleted.
    if view.is_outdated(host.now()) {
        return Err(Unserved::NoLeader.into());
    }

    authorize_node_write(host, &view, &request.token, &request.node)
        .map_err(|error| EnrolmentError::Denied(error.to_string()))?;
    let acl = view.store.acl();
    let token = acl.token_by(&digest(&request.token)).filter(|token| token.accessor != Token::ANONYMOUS);

    // Without `allow_tls`, neither the default policy nor the anonymous token is a credential.
    let has_rule = |token: &Arc<Token>| {
        acl.rights(&token.grants, &config.datacenter, false).allows(Access::Write, Resource::Node, &request.node)
    };
    if !config.tls.auto_encrypt.give && !token.is_some_and(has_rule) {
        return Err(EnrolmentError::NoCredential(request.node.clone()));
    }

    // Bind the certificate only to a token from enrolment. Rotating an operator's token must not cut agents off.
    let token =
        token.filter(|token| tokens::is_from_enrolment(&view.store, token)).map(|token| TokenBinding::new(token));
    Ok((Arc::clone(authority), AgentIdentity { node: request.node.to_string(), token }))
}

/// The settings for an agent with a valid introduction token, as a configuration in JSON. Only the leader serves them.
/// `key` is the primary gossip key. `machine` is the secret ID by which a retry is recognized.
pub async fn settings_for<H: Host>(
    host: &H,
    request: &SettingsRequest,
    machine: Uuid,
    key: Option<&Key>,
) -> Result<String, EnrolmentError> {
    let config = &host.facts().config;
    let authorization = config.auto_config.authorization.as_ref().ok_or(EnrolmentError::NoSettings)?;
    if request.datacenter != config.datacenter {
        return Err(EnrolmentError::Elsewhere);
    }

    let credentials = match InvitationKind::of(&request.token) {
        Some(kind) if kind.is_stored() => stored::redeem(host, request, machine).await,
        _ => redeem_jwt(host, authorization, request, machine).await,
    };
    let Credentials { tokens, name, has_gossip_key } =
        credentials.inspect_err(|error| report_refusal(host, request, machine, error))?;

    let key = if has_gossip_key { key } else { None };
    let down_policy = match config.acl.down {
        DownPolicy::ExtendCache => "extend-cache",
        DownPolicy::Deny => "deny",
        DownPolicy::Allow => "allow",
    };

    let local = host.local();
    let members = local.members.iter().filter(|member| member.status == MemberStatus::Alive && member.is_server());
    let mut settings = json!({
        "primary_datacenter": config.primary_datacenter,
        "encrypt": key.map(|key| STANDARD.encode(key.reveal())).unwrap_or_default(),
        "retry_join": members.map(|member| member.address.to_string()).collect::<Vec<_>>(),
        "auto_encrypt": {"tls": true},
        "tls": {"internal_rpc": {"verify_server_hostname": config.tls.server_name.is_some()}},
        "acl": {
            "enabled": true,
            "default_policy": if config.acl.open { "allow" } else { "deny" },
            "down_policy": down_policy,
            "token_ttl": format_duration(config.acl.ttl),
            "policy_ttl": format_duration(config.acl.ttl),
            "role_ttl": format_duration(config.acl.role_ttl),
            "enable_key_list_policy": config.acl.list_keys,
            "enable_token_persistence": config.acl.persist,
            "tokens": {"agent": tokens.agent().reveal(), "dns": tokens.dns().map_or("", Secret::reveal)},
        },
    });

    if !has_gossip_key {
        settings["disable_gossip"] = true.into();
        settings["retry_join"] = json!([]);
    }
    if let Some(token) = tokens.service() {
        settings["acl"]["tokens"]["config_file_service_registration"] = token.reveal().into();
    }
    if config.audit != AuditConfig::Disabled {
        settings["audit"] = json!({"enabled": true});
    }
    if let Some(name) = name {
        settings["node_name"] = name.as_str().into();
    }
    Ok(settings.to_string())
}

/// Reports a refused enrolment as a condition of this server. The refused machine opens no port to report it on.
fn report_refusal<H: Host>(host: &H, request: &SettingsRequest, machine: Uuid, error: &EnrolmentError) {
    if matches!(error, EnrolmentError::Unserved(_) | EnrolmentError::NoToken) {
        return;
    }
    let mut subject = format!("{:?}", format!("{:.QUOTE_MAX$}", &*request.node));
    if let Some(InvitationKind::Group(group)) = InvitationKind::of(&request.token) {
        let name = Invitee::Group(group.to_owned()).name_of(&digest(&machine.to_string()));
        // Do not report a machine that is enrolled already: it continues with the tokens of another invitation.
        if host.view().store.enrolments().machine(&name).is_some_and(|machine| machine.accessors().is_some()) {
            return;
        }
        subject += &format!(" of the group {:?}", format!("{group:.QUOTE_MAX$}"));
    }
    let condition = || Condition::new(ConditionKind::JoinerRefused, format!("the machine {subject} was told: {error}"));
    host.state().conditions().note_event(Source::Enrolments, condition, host.now());
}

async fn redeem_jwt<H: Host>(
    host: &H,
    authorization: &Authorization,
    request: &SettingsRequest,
    machine: Uuid,
) -> Result<Credentials, EnrolmentError> {
    let claims = claims(authorization, host.state().issuers.as_ref(), &request.token, host.unix_ms() / 1000).await?;
    check_assertions(authorization, &claims, &request.node)?;
    if !host.view().leading {
        return Err(Unserved::NoLeader.into());
    }
    match Invitation::of(&request.token, authorization) {
        Some(invitation) => invitation.redeem(host, &request.node, machine).await,
        None => signed::create(host, &request.node).await,
    }
}

/// The claims of a valid introduction.
async fn claims(
    authorization: &Authorization,
    issuers: Option<&Issuers>,
    jwt: &str,
    unix_s: u64,
) -> Result<Claims, EnrolmentError> {
    let Some(issuers) = issuers else { return Ok(JwtValidator::read(&authorization.trust)?.claims(jwt, unix_s)?) };
    issuers.claims(&JwtValidator::parse(&authorization.trust)?, jwt, unix_s).await.map_err(|error| match error {
        LoginError::Jwt(error) => error.into(),
        LoginError::Busy => Unserved::Busy.into(),
        error => EnrolmentError::Issuer(error.to_string()),
    })
}

/// Checks the claims of an introduction token against the configured assertions for this node name.
fn check_assertions(authorization: &Authorization, claims: &Claims, node: &str) -> Result<(), EnrolmentError> {
    let holds = |assertion: &&String| {
        let condition = assertion.replace("${node}", node);
        is_plain_name(node) && Filter::compile(&condition, LOGIN).is_ok_and(|filter| filter.keeps(claims))
    };
    match authorization.assertions.iter().find(|assertion| !holds(assertion)) {
        Some(assertion) => Err(EnrolmentError::Assertion(assertion.clone())),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    /// Signed with [`KEY`]: issuer `lab`, audience `consul`, name `web`.
    const JWT: &str = "eyJhbGciOiJFUzI1NiIsInR5cCI6IkpXVCJ9.eyJpc3MiOiJsYWIiLCJhdWQiOlsiY29uc3VsIl0sImlhdCI6MTcwMDAwMDAwMCwiZXhwIjo0OTAwMDAwMDAwLCJzdWIiOiJ3ZWIiLCJuYW1lIjoid2ViIiwidGVhbSI6InJlZCIsImdyb3VwcyI6WyJkZXYiLCJvcHMiXSwibGV2ZWwiOjMsImFkbWluIjp0cnVlLCJkZWVwIjp7InVuaXQiOiJ1NyJ9fQ.om0BopvJazyEyTHfiLXfVeu3G2qjHnO7V5a1V7RaIthtEr28QXrv5ANLfoY-20IRMYcmPti9rw4OC-IwuS3qiw";
    const KEY: &str = "-----BEGIN PUBLIC KEY-----\nMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE8AiYXyXF8Hfu7dVGEvooxCmluquO\nArI3Kgvth8Yja5yaom/Ja+8XvK8fYYbS5BihMzUJ/B7i1S+5bryAVmK7rQ==\n-----END PUBLIC KEY-----\n";

    #[test]
    fn an_introduction_is_for_one_node() {
        let trust = json!({"JWTValidationPubKeys": [KEY], "BoundIssuer": "lab", "BoundAudiences": ["consul"],
                           "ClaimMappings": {"name": "node_name"}});
        let assertions = vec!["value.node_name == \"${node}\"".to_owned()];
        let authorization = Authorization { trust, assertions };
        let verified = |jwt| claims(&authorization, None, jwt, 1_800_000_000).now_or_never().expect("no I/O");
        let admitted = |node: &str| {
            check_assertions(&authorization, &verified(JWT).expect("valid"), node).map_err(|reason| reason.to_string())
        };
        assert_eq!(admitted("web"), Ok(()));
        for other in ["db", "", "x\" or value.node_name == \"web", "web\\", "web or x"] {
            let refused = admitted(other).expect_err(other);
            assert!(refused.starts_with("Failed JWT claim assertion"), "{refused}");
        }
        let refused = verified("a.b.c").expect_err("no token").to_string();
        assert!(refused.starts_with("Failed JWT authorization"), "{refused}");
    }
}
