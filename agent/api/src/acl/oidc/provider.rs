//! The endpoints of an OpenID provider, and the requests to them.

use super::OidcMethod;
use crate::acl::transport::{self, Endpoint, Request, RequestError, Transport, fetch_json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::Uri;
use lictor_catalog::query::HIDDEN;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::Value;
use std::net::IpAddr;

/// Maximum number of characters that are quoted from the provider's reason for a refusal.
const REASON_MAX: usize = 200;
/// The characters that client credentials escape: all but the unreserved ones, since some providers decode none.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A field of a provider's configuration that names no usable endpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the provider's {0} must be an HTTPS URL, unless the provider is on loopback")]
pub struct EndpointError(&'static str);

/// Why a provider gave no tokens for a code, or no claims for an access token.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    #[error("{0}: {1}")]
    Request(&'static str, RequestError),
    #[error("it refuses the code: {0:?}")]
    Refused(String),
    #[error("its token endpoint has sent no ID token")]
    NoIdToken,
}

/// What a provider's configuration document says about signing in.
#[derive(Debug)]
pub(in crate::acl) struct Provider {
    pub(super) authorization: String,
    token: Endpoint,
    user_info: Option<Endpoint>,
    /// Whether the provider takes the client's secret only in the form, and not by Basic authentication.
    needs_secret_in_form: bool,
    /// Whether the provider names itself in each redirect (RFC 9207).
    pub(super) sends_issuer: bool,
}

/// The response of a token endpoint.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Tokens {
    pub(super) id_token: String,
    access_token: String,
}

impl Provider {
    pub(in crate::acl) fn read(issuer: &Endpoint, document: &Value) -> Result<Self, EndpointError> {
        // A provider on another machine must not direct this server to its own loopback.
        let is_usable = |url: &&str| is_https(url) || (is_loopback(url) && is_loopback(&issuer.url));
        let endpoint = |field| {
            let url = document[field].as_str().filter(is_usable).ok_or(EndpointError(field))?;
            Ok(issuer.at(url.to_owned()))
        };
        endpoint("jwks_uri")?;

        let methods = document["token_endpoint_auth_methods_supported"].as_array().map_or(&[][..], Vec::as_slice);
        let [has_basic, has_form] =
            ["client_secret_basic", "client_secret_post"].map(|name| methods.iter().any(|method| method == name));
        let has_user_info = !document["userinfo_endpoint"].is_null();
        Ok(Self {
            authorization: endpoint("authorization_endpoint")?.url,
            token: endpoint("token_endpoint")?,
            user_info: has_user_info.then(|| endpoint("userinfo_endpoint")).transpose()?,
            needs_secret_in_form: has_form && !has_basic,
            sends_issuer: document["authorization_response_iss_parameter_supported"] == true,
        })
    }

    /// Exchanges an authorization code for tokens.
    pub(super) async fn redeem(
        &self,
        transport: &dyn Transport,
        method: &OidcMethod,
        parameters: &[(&str, &str)],
    ) -> Result<Tokens, ExchangeError> {
        let failed = |error| ExchangeError::Request("its token endpoint", error);
        let (status, body) =
            transport::send(transport, self.token_request(method, parameters)).await.map_err(failed)?;
        if status == 200 {
            let tokens: Tokens = serde_json::from_slice(&body).map_err(|_syntax| failed(RequestError::Syntax))?;
            return if tokens.id_token.is_empty() { Err(ExchangeError::NoIdToken) } else { Ok(tokens) };
        }

        let refusal: Value = serde_json::from_slice(&body).unwrap_or_default();
        let Some(error) = refusal["error"].as_str() else { return Err(failed(RequestError::Status(status))) };
        let reason =
            refusal["error_description"].as_str().map_or_else(|| error.to_owned(), |text| format!("{error}: {text}"));
        // The reason is shown to anonymous callers, and may quote the request.
        let secret = method.client_secret.reveal();
        let secrets = [secret.to_owned(), escaped(secret), basic_credentials(method)];
        let reason = secrets.iter().fold(reason, |reason, secret| reason.replace(secret, HIDDEN));
        Err(ExchangeError::Refused(reason.chars().take(REASON_MAX).collect()))
    }

    fn token_request(&self, method: &OidcMethod, parameters: &[(&str, &str)]) -> Request {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.append_pair("grant_type", "authorization_code").extend_pairs(parameters);
        let mut request = Request::get(self.token.clone());
        if self.needs_secret_in_form {
            form.append_pair("client_id", &method.client_id)
                .append_pair("client_secret", method.client_secret.reveal());
        } else {
            request.authorization = Some(format!("Basic {}", basic_credentials(method)).into());
        }
        Request { body: Some(("application/x-www-form-urlencoded", form.finish().into())), ..request }
    }

    /// The claims at the UserInfo endpoint; `None` if the provider has none.
    pub(super) async fn user_info(
        &self,
        transport: &dyn Transport,
        tokens: &Tokens,
    ) -> Result<Option<Value>, ExchangeError> {
        let Some(endpoint) = &self.user_info else { return Ok(None) };
        let claims = fetch_json(transport, Request::get(endpoint.clone()).with_bearer(&tokens.access_token)).await;
        claims.map(Some).map_err(|error| ExchangeError::Request("its UserInfo endpoint", error))
    }
}

/// The client's credentials, as RFC 6749 §2.3.1 encodes them.
fn basic_credentials(method: &OidcMethod) -> String {
    STANDARD.encode(format!("{}:{}", escaped(&method.client_id), escaped(method.client_secret.reveal())))
}

fn escaped(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// An HTTP or HTTPS URL without a user or a fragment.
pub(super) fn parse_url(url: &str) -> Option<Uri> {
    let uri: Uri = url.parse().ok()?;
    let is_plain = !url.contains('#') && !uri.authority()?.as_str().contains('@');
    (is_plain && matches!(uri.scheme_str()?, "http" | "https")).then_some(uri)
}

/// Whether no other machine can read or change a request to this URL.
pub(super) fn is_secure(url: &str) -> bool {
    is_https(url) || is_loopback(url)
}

fn is_https(url: &str) -> bool {
    parse_url(url).is_some_and(|uri| uri.scheme_str() == Some("https"))
}

fn is_loopback(url: &str) -> bool {
    let Some(uri) = parse_url(url) else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
