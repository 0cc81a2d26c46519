//! `/v1/connect/...` and `/v1/agent/connect/...`: the root certificate, certificates of services, and which services
//! may connect to each other.
//!
//! A server with `connect.enabled = false` answers as Consul does. Client agents need no setting: they get the server's
//! answer.

use super::{Context, decode_error, options, parse_body, wire};
use crate::ca::authority::Certificate;
use crate::ca::provider::uses_vault;
use crate::ca::{pem, rotation};
use crate::call::{Call, Certify, Composite, Encoding, Form, LeafRead, Method, Params, Plan, Reply, WriteAnswer};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use lictor_base::boolean::parse_bool;
use lictor_base::json::Object;
use lictor_bodies::connect::{CertificateSettings, Connection, SigningRequest};
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::mesh::Intention;
use lictor_catalog::{Command, Index, MeshCommand, MeshQuery, Query};
use lictor_config::Resolved;
use lictor_config::signing::{self as settings, CaConfigError, CaSettings};
use lictor_config::vault::VaultSettings;
use percent_encoding::percent_decode_str;
use schemars::JsonSchema;
use serde::Serialize;
use std::time::Duration;

/// Maximum length of a service's name in a certificate, in bytes; the URI with it has at most 2048 (SPIFFE ID, §2.3).
const NAME_MAX: usize = 255;
/// Length of an uncompressed point on P-256 in bytes.
const PUBLIC_KEY_LEN: usize = 65;

pub(super) fn enabled(context: &Context<'_>) -> Result<(), Reply> {
    if !context.facts.config.connect {
        return Err(Reply::text(500, "Connect must be enabled in order to use this endpoint"));
    }
    Ok(())
}

pub(crate) fn roots(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    roots_as(context, call, Form::Plain).map_err(super::mesh::failed_read)
}

/// As [`roots`], for agents, which have them cached.
pub(crate) fn cached_roots(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    roots_as(context, call, Form::Kept)
}

fn roots_as(context: &Context<'_>, call: &Call, plain: Form) -> Result<Plan, Reply> {
    enabled(context)?;
    let form = match call.params.get("pem") {
        None => plain,
        Some("") => Form::Pem,
        Some(text) if parse_bool(text) == Some(true) => Form::Pem,
        Some(text) if parse_bool(text) == Some(false) => plain,
        Some(_) => return Err(Reply::text(400, "The 'pem' query parameter must be a boolean value")),
    };
    options::read_as(context, call, Query::Mesh(MeshQuery::Roots), Encoding { form, ..Encoding::default() })
}

pub(crate) fn configuration(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    let encoding = Encoding { form: Form::Configuration, ..Encoding::default() };
    options::read_as(context, call, Query::Mesh(MeshQuery::Roots), encoding)
}

/// Replaces the settings of the CA, and its root if they name another one.
pub(crate) fn set_configuration(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    options::here(context, call)?;
    let CertificateSettings { provider, force_without_cross_signing: forced, config, .. } = parse_body(call)?;
    settings::provided_by(&provider)
        .map_err(|error| Reply::text(500, format!("could not initialize provider: {error}")))?;
    let config = Object::of(&config).map_err(decode_error)?;
    let settings = CaSettings::of(&provider, &config).map_err(settings_error)?;
    let store = &context.view.store;
    // These settings make the server send a local file to Vault, and that file could hold a management token.
    if settings.vault.as_ref().is_some_and(VaultSettings::sends_files) {
        context.require(Access::Write, Resource::Acl, "")?;
    }
    let is_rsa = matches!(settings.key_kind, Some(("rsa", _)));
    if !context.view.leading {
        return Ok(Plan::Leader);
    }
    // Generating an RSA key and calling Vault take too long for a handler.
    if is_rsa || settings.vault.is_some() || uses_vault(store) {
        return Ok(Plan::Composite(Box::new(Composite::Ca { settings: Box::new(settings), forced })));
    }

    let active =
        store.authority().ok_or_else(|| super::answer::refused_write(&lictor_catalog::Refusal::NoAuthority))?;
    let invalid = |error: rotation::RootError| Reply::text(500, error.to_string());
    let update = rotation::update(active, &settings, forced, context.unix_ms).map_err(invalid)?;
    if let Some(new) = &update.successor
        && context.facts.config.certifies_agents()
    {
        rotation::verify_trial_agent(&new.root, &new.root, context.unix_ms / 1000).map_err(invalid)?;
    }
    if super::wan::is_federated(context) {
        rotation::check_path_lengths(active, &update).map_err(invalid)?;
    }
    Ok(Plan::Write(Command::Mesh(MeshCommand::ConfigureCa(Box::new(update))), WriteAnswer::Empty))
}

fn settings_error(problem: CaConfigError) -> Reply {
    match problem {
        CaConfigError::Field(field) => decode_error(field),
        problem => Reply::text(500, format!("error configuring provider: {problem}")),
    }
}

pub(crate) fn leaf(context: &Context<'_>, call: &Call, service: &str) -> Result<Plan, Reply> {
    options::here(context, call)?;
    let service = validate_service_name(service)?.to_owned();
    let blocking = options::blocking(context.facts, call)?;
    let pretty = super::pretty(context.facts, call);
    let token = call.secret().to_owned().into();
    Ok(Plan::Leaf(LeafRead { service, blocking, pretty, token }))
}

/// An agent has generated a key for a service, and asks the leader to sign a certificate for it.
pub(crate) fn sign(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    enabled(context)?;
    let SigningRequest { service, public_key } = parse_body(call)?;
    let key = STANDARD.decode(public_key).ok().filter(|key| key.len() == PUBLIC_KEY_LEN && key[0] == 4);
    let key = key.ok_or_else(|| Reply::text(400, "PublicKey must be an uncompressed point on P-256 in base64"))?;
    validate_service_name(&service)?;
    context.require(Access::Write, Resource::Service, &service)?;
    Ok(Plan::Certify(Certify { service, key }))
}

/// Builds the request that `sign` handles.
pub fn signing_request(service: &str, public_key: &[u8], token: &str) -> Call {
    let body =
        serde_json::json!(SigningRequest { service: service.to_owned(), public_key: STANDARD.encode(public_key) });
    let call = Call::new(Method::Put, "/v1/internal/connect/sign", Params::default());
    Call { body: body.to_string().into(), token: token.to_owned(), ..call }
}

/// The response to `sign`: a certificate, and how long it is valid.
pub fn signed(certificate: &Certificate, index: Index, life: Duration) -> Reply {
    signed_with(certificate, &[], index, life)
}

/// As [`signed`]. The certificate is followed by these intermediate ones in DER.
pub fn signed_with(certificate: &Certificate, chain: &[&[u8]], index: Index, life: Duration) -> Reply {
    let mut leaf = wire::Leaf::of(certificate, index.0);
    leaf.cert_pem.extend(chain.iter().map(|intermediate| pem::certificate(intermediate)));
    Reply::json(wire::shown(&leaf, false)).with("cache-control", format!("max-age={}", life.as_secs()))
}

/// Reads the leader's response.
///
/// # Errors
/// The response itself if the leader did not sign, or what is wrong with it.
pub fn read_signed(reply: Reply) -> Result<(wire::Leaf, Duration), Reply> {
    if reply.status != 200 {
        return Err(reply);
    }
    let leaf = serde_json::from_slice(&reply.body)
        .map_err(|error| Reply::text(500, format!("the leader's answer is no certificate: {error}")))?;
    let life = reply.header("cache-control").and_then(|value| value.strip_prefix("max-age=")?.parse().ok());
    let life = life.ok_or_else(|| Reply::text(500, "the leader does not say how long the certificate is valid"))?;
    Ok((leaf, Duration::from_secs(life)))
}

fn validate_service_name(service: &str) -> Result<&str, Reply> {
    match service.len() {
        0 => Err(Reply::text(400, "Missing service name")),
        1..=NAME_MAX => Ok(service),
        _ => Err(Reply::text(400, format!("A service whose name is longer than {NAME_MAX} bytes has no certificate"))),
    }
}

/// Whether a client may connect to a service, by the intentions. TLS has verified its trust domain.
pub(crate) fn authorize(context: &Context<'_>, call: &Call, _: &str) -> Result<Plan, Reply> {
    let Connection { target, client_cert_uri: uri, .. } = parse_body(call)?;
    if target.is_empty() {
        return Err(Reply::text(400, "Target service must be specified"));
    }
    context.require(Access::Write, Resource::Service, &target)?;
    match SpiffeKind::of(&uri) {
        None => Err(Reply::text(400, "ClientCertURI not a valid Connect identifier")),
        Some(SpiffeKind::Other) => Err(Reply::text(400, "ClientCertURI not a valid Service identifier")),
        Some(SpiffeKind::Service) => {
            let source =
                percent_decode_str(uri.rsplit('/').next().unwrap_or_default()).decode_utf8_lossy().into_owned();
            Ok(Plan::Composite(Box::new(Composite::Authorization { source, destination: target })))
        }
    }
}

/// The response to `authorize`, given the intention that decides.
pub fn verdict(intention: Option<&Intention>, allows_by_default: bool, config: &Resolved) -> Verdict {
    let Some(intention) = intention else {
        let is_set = config.intentions_allow.is_some();
        let reason = if is_set { "Default intention policy" } else { "Default behavior configured by ACLs" };
        return Verdict { authorized: allows_by_default, reason: reason.to_owned() };
    };

    let Intention { source_name, destination_name, precedence, action, permissions, .. } = intention;
    let (layer, effect) = match permissions.len() {
        0 => ("L4", format!("Action: {}", action.to_uppercase())),
        count => ("L7", format!("Permissions: {count}")),
    };
    let mut reason = format!(
        "Matched {layer} intention: default/{source_name} => default/{destination_name} (Precedence: {precedence}, {effect})"
    );
    if action == "allow" && !intention.allows_connection() {
        reason.push_str(", which requires a JWT that cannot be verified here");
    }
    Verdict { authorized: intention.allows_connection(), reason }
}

/// Whether a service may connect to the target, and the intention or default policy that decides it.
#[derive(JsonSchema, Serialize)]
#[schemars(rename = "Authorization")]
#[serde(rename_all = "PascalCase")]
pub struct Verdict {
    authorized: bool,
    reason: String,
}

/// The kind of identity in a certificate's URI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SpiffeKind {
    Service,
    /// An agent, a server, a gateway or a root.
    Other,
}

impl SpiffeKind {
    /// `None`: the URI is not valid.
    fn of(uri: &str) -> Option<Self> {
        let rest = uri.strip_prefix("spiffe://")?;
        let (domain, path) = rest.split_once('/').unwrap_or((rest, ""));
        if domain.is_empty() {
            return None;
        }

        let parts: Vec<&str> = path.split('/').collect();
        let parts = match &parts[..] {
            ["ap", partition, rest @ ..] if !partition.is_empty() => rest,
            parts => parts,
        };
        if parts[1.min(parts.len())..].iter().any(|part| part.is_empty()) {
            return None;
        }

        match parts {
            ["ns", _, "dc", _, "svc", _] => Some(Self::Service),
            ["agent", "client", "dc", _, "id", _]
            | ["agent", "server", "dc", _]
            | ["gateway", "mesh", "dc", _]
            | [""] => Some(Self::Other),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uris_name_services_and_others() {
        for (uri, expected) in [
            ("spiffe://x.consul/ns/default/dc/dc1/svc/web", Some(SpiffeKind::Service)),
            ("spiffe://x.consul/ap/p/ns/default/dc/dc1/svc/web", Some(SpiffeKind::Service)),
            ("spiffe://x.consul/agent/client/dc/dc1/id/n1", Some(SpiffeKind::Other)),
            ("spiffe://x.consul/agent/server/dc/dc1", Some(SpiffeKind::Other)),
            ("spiffe://x.consul/gateway/mesh/dc/dc1", Some(SpiffeKind::Other)),
            ("spiffe://x.consul", Some(SpiffeKind::Other)),
            ("spiffe:///ns/default/dc/dc1/svc/web", None),
            ("spiffe://x.consul/ns/default/dc/dc1/svc/", None),
            ("spiffe://x.consul/ns//dc/dc1/svc/web", None),
            ("spiffe://x.consul/ns/default/dc/dc1/svc/web/more", None),
            ("https://x.consul/ns/default/dc/dc1/svc/web", None),
            ("", None),
        ] {
            assert_eq!(SpiffeKind::of(uri), expected, "{uri}");
        }
    }
}
