//! The auth method `oidc`: people sign in at an OpenID provider, by the authorization code flow with PKCE and a nonce.
//!
//! This file has the method's configuration, and `flow` the two steps of a sign-in. The first step stores nothing: all
//! that the second needs travels through the browser, sealed by `states`. `provider` has the provider's endpoints and
//! the requests to them. Keys, ID tokens and claim mappings are handled as for the auth method `jwt`.

mod flow;
pub(super) mod provider;
pub(super) mod states;

pub use flow::{Callback, Person, SignInError, Start};

use super::jwks::KeySource;
use super::jwt::{JwtConfigError, JwtValidator};
use super::transport::Endpoint;
use lictor_base::json::{BadField, Object};
use lictor_catalog::model::Secret;
use lictor_notation::same;
use serde_json::Value;

/// The fields of a configuration that the type `jwt` lacks.
const FIELDS: [&str; 8] = [
    "AllowedRedirectURIs",
    "OIDCACRValues",
    "OIDCClientAssertion",
    "OIDCClientID",
    "OIDCClientSecret",
    "OIDCClientUsePKCE",
    "OIDCScopes",
    "VerboseOIDCLogging",
];

/// Why a configuration is refused.
#[derive(Debug, thiserror::Error)]
pub enum OidcConfigError {
    #[error("error decoding config: {0}")]
    Field(#[from] BadField),
    #[error(transparent)]
    Jwt(#[from] JwtConfigError),
    #[error("'{0}' must be set for type \"oidc\"")]
    Missing(&'static str),
    #[error("'OIDCClientAssertion' is not supported by lictor: use 'OIDCClientSecret'")]
    Assertion,
    #[error("'OIDCDiscoveryURL' must be an HTTPS URL, unless the provider is on loopback")]
    Issuer,
    #[error("'AllowedRedirectURIs' has {0:?}, which is not an HTTP or HTTPS URL without a fragment")]
    RedirectUri(String),
}

/// The configuration of an auth method of the type `oidc`.
#[derive(Debug)]
pub struct OidcMethod {
    pub(super) id_tokens: JwtValidator,
    issuer: Endpoint,
    client_id: String,
    client_secret: Secret,
    redirect_uris: Vec<String>,
    /// The scopes beside `openid`.
    scopes: Vec<String>,
    /// The acceptable kinds of authentication; empty for any.
    acr_values: Vec<String>,
}

impl OidcMethod {
    pub(super) fn parse(config: &Value) -> Result<Self, OidcConfigError> {
        let object = Object::of(config)?;
        let required = |field| match object.string(field)? {
            text if text.is_empty() => Err(OidcConfigError::Missing(field)),
            text => Ok(text),
        };

        let issuer = Endpoint { url: required("OIDCDiscoveryURL")?, ca: object.string("OIDCDiscoveryCACert")? };
        if !provider::is_secure(&issuer.url) {
            return Err(OidcConfigError::Issuer);
        }
        if object.get("OIDCClientAssertion").is_some() {
            return Err(OidcConfigError::Assertion);
        }
        let client_id = required("OIDCClientID")?;
        let client_secret = required("OIDCClientSecret")?.into();

        let redirect_uris = object.strings("AllowedRedirectURIs")?;
        if redirect_uris.is_empty() {
            return Err(OidcConfigError::Missing("AllowedRedirectURIs"));
        }
        if let Some(uri) = redirect_uris.iter().find(|uri| provider::parse_url(uri).is_none()) {
            return Err(OidcConfigError::RedirectUri(uri.clone()));
        }

        let shared = object.iter().filter(|(name, _)| !FIELDS.iter().any(|field| same(field, name)));
        let shared = Value::from_iter(shared.map(|(name, value)| (name, value.clone())));
        Ok(Self {
            id_tokens: JwtValidator::parse(&shared)?.for_sign_in(issuer.clone(), &client_id),
            scopes: object.strings("OIDCScopes")?,
            acr_values: object.strings("OIDCACRValues")?,
            issuer,
            client_id,
            client_secret,
            redirect_uris,
        })
    }

    /// Where the provider publishes its keys and endpoints.
    pub(crate) fn source(&self) -> KeySource {
        KeySource::SignIn(self.issuer.clone())
    }
}
