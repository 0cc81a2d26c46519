//! `auto_config`: a client agent presents a JWT to the servers, and gets its settings from them.

use super::error::ConfigError;
use super::settings::Settings;
use lictor_catalog::model::Secret;
use serde_json::{Value, json};
use std::path::PathBuf;

/// The settings for the server's side and for the client's.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AutoConfig {
    /// Which tokens a server accepts.
    pub authorization: Option<Authorization>,
    /// How a client agent authenticates to the servers.
    pub introduction: Option<Introduction>,
}

/// The trusted issuers of tokens, and the conditions on their claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authorization {
    /// The trusted issuer, in the format of the `Config` of a `jwt` auth method.
    pub trust: Value,
    /// Conditions on the claims, in which `${node}` is the name that the agent says it has.
    pub assertions: Vec<String>,
}

/// A client agent's token, and the servers that it presents it to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    pub token: Secret,
    /// The file with the token; read only if `token` is not set.
    pub token_file: Option<PathBuf>,
    /// Names or addresses of servers, with or without the server port.
    pub servers: Vec<String>,
}

fn static_path(key: &str) -> String {
    format!("auto_config.authorization.static.{key}")
}

fn authorization(settings: &Settings<'_>) -> Authorization {
    let text = |key: &str| settings.text(&static_path(key)).unwrap_or_default().to_owned();
    let nanos = |key: &str| {
        let span = settings.duration(&static_path(key), std::time::Duration::ZERO);
        i64::try_from(span.as_nanos()).unwrap_or(i64::MAX)
    };

    let trust = json!({
        "JWTValidationPubKeys": settings.texts(&static_path("jwt_validation_pub_keys")),
        "JWTSupportedAlgs": settings.texts(&static_path("jwt_supported_algs")),
        "JWKSURL": text("jwks_url"), "JWKSCACert": text("jwks_ca_cert"),
        "OIDCDiscoveryURL": text("oidc_discovery_url"), "OIDCDiscoveryCACert": text("oidc_discovery_ca_cert"),
        "BoundIssuer": text("bound_issuer"), "BoundAudiences": settings.texts(&static_path("bound_audiences")),
        "ClaimMappings": settings.map(&static_path("claim_mappings")),
        "ListClaimMappings": settings.map(&static_path("list_claim_mappings")),
        "ExpirationLeeway": nanos("expiration_leeway"), "NotBeforeLeeway": nanos("not_before_leeway"),
        "ClockSkewLeeway": nanos("clock_skew_leeway"),
    });
    Authorization { trust, assertions: settings.texts(&static_path("claim_assertions")) }
}

pub(super) fn read(settings: &Settings<'_>, server: bool) -> Result<AutoConfig, ConfigError> {
    let serves_config = server && settings.on("auto_config.authorization.enabled");
    let requests_config = !server && settings.on("auto_config.enabled");
    if serves_config && !settings.on("acl.enabled") {
        let problem = "needs acl.enabled: without tokens each agent would get a certificate, introduced or not";
        return settings.refuse("auto_config.authorization.enabled", problem);
    }
    if !requests_config {
        return Ok(AutoConfig { authorization: serves_config.then(|| authorization(settings)), introduction: None });
    }

    let introduction = Introduction {
        token: Secret::from(settings.text("auto_config.intro_token").unwrap_or_default().to_owned()),
        token_file: settings.text("auto_config.intro_token_file").map(PathBuf::from),
        servers: settings.texts("auto_config.server_addresses"),
    };
    if introduction.token.reveal().is_empty() && introduction.token_file.is_none() {
        return settings.refuse("auto_config.enabled", "needs auto_config.intro_token or auto_config.intro_token_file");
    }
    if introduction.servers.is_empty() {
        return settings.refuse("auto_config.enabled", "needs auto_config.server_addresses");
    }
    Ok(AutoConfig { authorization: None, introduction: Some(introduction) })
}
