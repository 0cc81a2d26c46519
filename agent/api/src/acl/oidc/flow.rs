//! The two steps of a sign-in: the URL for the browser, and the callback with the provider's code.

use super::OidcMethod;
use super::provider::{ExchangeError, Provider};
use super::states::Attempt;
use crate::acl::jwks::FetchError;
use crate::acl::jwt::Claims;
use crate::acl::method::{HOLDER_MAX, Identity};
use crate::acl::{Issuers, LoginError, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lictor_base::escape;
use lictor_catalog::model::Secret;
use serde_json::Value;
use std::collections::BTreeMap;

/// Maximum size of the keys and values of `Meta`, in bytes. Providers limit the length of the state that holds them.
const META_MAX: usize = 1024;
/// Maximum length of an authorization code, in bytes.
const CODE_MAX: usize = 8 << 10;

/// A request to begin a sign-in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    pub redirect_uri: String,
    /// A secret of the client, which it must present again. Without one, the final URL alone gives the token.
    pub client_nonce: Secret,
    pub meta: BTreeMap<String, String>,
}

/// What the provider has sent to the redirect URI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Callback {
    pub state: Secret,
    pub code: Secret,
    pub client_nonce: Secret,
    /// The parameter `iss`: empty if it was absent, and `None` if the client does not pass it on.
    pub issuer: Option<String>,
}

/// A person who has signed in at the provider.
#[derive(Debug)]
pub struct Person {
    pub identity: Identity,
    pub meta: BTreeMap<String, String>,
    /// The names of the claims that the auth method does not map.
    other_claims: Vec<String>,
}

impl Person {
    /// The error for a person to whom no binding rule grants anything. It shows what the rules could match.
    pub fn refusal(&self) -> String {
        let mapped = serde_json::json!(self.identity);
        let others = self.other_claims.join(", ");
        escape::line(&format!(
            "Permission denied: no binding rule admits this person. The mapped claims are {mapped}; the other claims are {others}"
        ))
    }
}

/// Why a sign-in fails.
#[derive(Debug, thiserror::Error)]
pub enum SignInError {
    #[error("the redirect URI {0:?} is not in the auth method's AllowedRedirectURIs; `lictor acl sso -url` adds one")]
    RedirectUri(String),
    #[error("Meta is larger than {META_MAX} bytes")]
    Meta,
    #[error("the sign-in is unknown: it has taken over ten minutes, or the leader has changed; sign in again")]
    UnknownState,
    #[error("the sign-in was already completed; sign in again")]
    Replay,
    #[error("the sign-in was begun by another client: ClientNonce does not match")]
    ClientNonce,
    #[error("the code is missing or too long")]
    Code,
    #[error("the redirect does not name the auth method's provider as its issuer (iss)")]
    Issuer,
    #[error("the provider {0} is unusable: {1}")]
    Discovery(String, FetchError),
    #[error("the provider {0} has not completed the sign-in: {1}")]
    Exchange(String, ExchangeError),
    #[error("the ID token of the provider {0} is not accepted: {1}")]
    IdToken(String, LoginError),
    #[error("the claims of the provider {0} are not accepted: {1}")]
    Claims(String, ClaimError),
    #[error("the system's random number generator has failed")]
    Random,
    /// The step had no effect and may be repeated.
    #[error("too many logins wait for the provider")]
    Busy,
}

/// Why the claims of a validly signed ID token prove no sign-in.
#[derive(Debug, thiserror::Error)]
pub enum ClaimError {
    #[error("they are for another client (aud, azp)")]
    Client,
    #[error("they lack the time of issue (iat)")]
    Time,
    #[error("they are of another sign-in (nonce)")]
    Nonce,
    #[error("the subject (sub) is missing or too long")]
    Subject,
    #[error("the kind of authentication (acr) is none of OIDCACRValues")]
    Authentication,
    #[error("UserInfo is about another subject (sub)")]
    UserInfo,
    #[error("the claim {0:?} is only referred to, as for too many groups; let the provider send only this client's")]
    Distributed(String),
}

impl SignInError {
    /// The status of the HTTP response.
    pub fn status(&self) -> u16 {
        match self {
            Self::RedirectUri(_) | Self::Meta | Self::Code => 400,
            // The client's secret is wrong or has expired, which no person can mend.
            Self::Exchange(_, ExchangeError::Refused(reason)) if reason.starts_with("invalid_client") => 500,
            Self::Exchange(_, ExchangeError::Request(..) | ExchangeError::NoIdToken)
            | Self::IdToken(_, LoginError::Keys(..) | LoginError::Busy)
            | Self::Discovery(..)
            | Self::Random
            | Self::Busy => 500,
            _ => 403,
        }
    }
}

impl OidcMethod {
    /// What a state is bound to, so that no other method, provider or client accepts it.
    fn context(&self, name: &str) -> Vec<u8> {
        serde_json::json!([name, self.issuer.url, self.client_id]).to_string().into_bytes()
    }

    fn check_redirect_uri(&self, uri: &str) -> Result<(), SignInError> {
        let is_allowed = self.redirect_uris.iter().any(|allowed| allowed == uri);
        if is_allowed { Ok(()) } else { Err(SignInError::RedirectUri(uri.chars().take(200).collect())) }
    }

    fn authorization_url(&self, provider: &Provider, attempt: &Attempt, state: &str) -> String {
        let scopes = self.scopes.iter().map(String::as_str).filter(|scope| *scope != "openid");
        let mut query = form_urlencoded::Serializer::new(String::new());
        query.extend_pairs([
            ("response_type", "code"),
            ("client_id", &self.client_id),
            ("redirect_uri", &attempt.redirect_uri),
            ("scope", &Vec::from_iter(std::iter::once("openid").chain(scopes)).join(" ")),
            ("state", state),
            ("nonce", &attempt.nonce()),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(digest(&attempt.verifier()))),
            ("code_challenge_method", "S256"),
        ]);
        if !self.acr_values.is_empty() {
            query.append_pair("acr_values", &self.acr_values.join(" "));
        }

        let separator = if provider.authorization.contains('?') { '&' } else { '?' };
        format!("{}{separator}{}", provider.authorization, query.finish())
    }

    /// The checks of OpenID Connect Core §3.1.3.7 beyond those of any JWT.
    fn check_id_token(&self, claims: &Value, attempt: &Attempt) -> Result<(), ClaimError> {
        let audiences = claims["aud"].as_array().map_or_else(|| std::slice::from_ref(&claims["aud"]), Vec::as_slice);
        let is_client = |name: &Value| *name == self.client_id;
        // A token with further audiences must say that it was issued to this client.
        if !audiences.iter().any(is_client) || !claims.get("azp").map_or(audiences.len() == 1, is_client) {
            return Err(ClaimError::Client);
        }
        if !claims["iat"].is_number() {
            return Err(ClaimError::Time);
        }
        if claims["nonce"] != attempt.nonce() {
            return Err(ClaimError::Nonce);
        }
        if !claims["sub"].as_str().is_some_and(|subject| (1..=HOLDER_MAX).contains(&subject.len())) {
            return Err(ClaimError::Subject);
        }
        let is_acceptable = self.acr_values.is_empty() || self.acr_values.iter().any(|value| claims["acr"] == *value);
        if is_acceptable { Ok(()) } else { Err(ClaimError::Authentication) }
    }

    /// Adds the claims that only UserInfo has. A mapped claim that is only referred to is an error, since its absence
    /// would satisfy a negated selector.
    fn complete_claims(&self, claims: &mut Value, user_info: Option<Value>) -> Result<(), ClaimError> {
        if let Some(user_info) = user_info {
            if user_info["sub"] != claims["sub"] {
                return Err(ClaimError::UserInfo);
            }
            // `email_verified` is about the address beside it.
            let has_other_email = !claims["email"].is_null() && claims["email"] != user_info["email"];
            if claims["email"].is_null() && !user_info["email_verified"].is_null() {
                claims["email_verified"] = Value::Null;
            }
            for (name, value) in user_info.as_object().into_iter().flatten() {
                if claims[name].is_null() && !(has_other_email && name == "email_verified") {
                    claims[name] = value.clone();
                }
            }
        }

        let referred = claims["_claim_names"].as_object().into_iter().flatten().map(|(name, _)| name.as_str());
        // Entra ID may send only this flag.
        let mut referred = referred.chain((claims["hasgroups"] == true).then_some("groups"));
        match referred.find(|name| claims[name].is_null() && self.id_tokens.maps(name)) {
            Some(name) => Err(ClaimError::Distributed(name.to_owned())),
            None => Ok(()),
        }
    }

    fn person(&self, claims: &Value, mut mapped: Claims, attempt: Attempt) -> Person {
        if let Some(holder) = &mut mapped.holder {
            holder.is_person = true;
        }
        let names = claims.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
        let other_claims = names.map(|(name, _)| name.clone()).filter(|name| !self.id_tokens.maps(name)).collect();
        Person { identity: Identity::Jwt(mapped), meta: attempt.meta, other_claims }
    }
}

impl Issuers {
    /// The URL at which a person signs in by the auth method of this name. Nothing is stored.
    pub async fn start_sign_in(&self, name: &str, method: &OidcMethod, start: Start) -> Result<String, SignInError> {
        let Start { redirect_uri, client_nonce, meta } = start;
        method.check_redirect_uri(&redirect_uri)?;
        if meta.iter().map(|(key, value)| key.len() + value.len() + 2).sum::<usize>() > META_MAX {
            return Err(SignInError::Meta);
        }

        let published = self.current(&method.source()).await;
        let published = published.map_err(|error| SignInError::Discovery(method.issuer.url.clone(), error))?;
        let provider = published.as_ref().and_then(|published| published.provider.as_ref()).ok_or(SignInError::Busy)?;

        let attempt = Attempt::new(digest(client_nonce.reveal()), redirect_uri, meta, self.transport.now());
        let attempt = attempt.ok_or(SignInError::Random)?;
        let state = self.states.seal(&attempt, &method.context(name)).ok_or(SignInError::Random)?;
        Ok(method.authorization_url(provider, &attempt, &state))
    }

    /// Exchanges the code of a callback for the person's claims.
    pub async fn finish_sign_in(
        &self,
        name: &str,
        method: &OidcMethod,
        callback: &Callback,
        unix_s: u64,
    ) -> Result<Person, SignInError> {
        let source = method.source();
        let attempt = self.open_attempt(name, method, callback)?;
        let published = self.cached(&source);
        let provider = published.as_ref().and_then(|published| published.provider.as_ref());
        let provider = provider.ok_or(SignInError::UnknownState)?;
        let is_omitted = |issuer: &str| issuer.is_empty() && !provider.sends_issuer;
        if callback.issuer.as_ref().is_some_and(|issuer| *issuer != method.issuer.url && !is_omitted(issuer)) {
            return Err(SignInError::Issuer);
        }

        let _permit = self.admit(&method.issuer).ok_or(SignInError::Busy)?;
        let url = &method.issuer.url;
        let verifier = attempt.verifier();
        let parameters =
            [("code", callback.code.reveal()), ("redirect_uri", &attempt.redirect_uri), ("code_verifier", &verifier)];
        let tokens = provider.redeem(&*self.transport, method, &parameters).await;
        let tokens = tokens.map_err(|error| SignInError::Exchange(url.clone(), error))?;

        let claims = self.verify(&method.id_tokens, &source, &tokens.id_token, unix_s).await;
        let mut claims = claims.map_err(|error| SignInError::IdToken(url.clone(), error))?;
        method.check_id_token(&claims, &attempt).map_err(|error| SignInError::Claims(url.clone(), error))?;

        let user_info = provider.user_info(&*self.transport, &tokens).await;
        let user_info = user_info.map_err(|error| SignInError::Exchange(url.clone(), error))?;
        method.complete_claims(&mut claims, user_info).map_err(|error| SignInError::Claims(url.clone(), error))?;
        let mapped = method.id_tokens.map_claims(&claims);
        let mapped = mapped.map_err(|error| SignInError::IdToken(url.clone(), error.into()))?;

        if !self.states.mark_used(&attempt, self.transport.now()) {
            return Err(SignInError::Replay);
        }
        Ok(method.person(&claims, mapped, attempt))
    }

    /// The attempt of a callback, after the checks that need no provider.
    fn open_attempt(&self, name: &str, method: &OidcMethod, callback: &Callback) -> Result<Attempt, SignInError> {
        let attempt = self.states.open(callback.state.reveal(), &method.context(name), self.transport.now());
        let attempt = attempt.ok_or(SignInError::UnknownState)?;
        if attempt.client_nonce != digest(callback.client_nonce.reveal()) {
            return Err(SignInError::ClientNonce);
        }
        if self.states.is_used(&attempt) {
            return Err(SignInError::Replay);
        }
        if !(1..=CODE_MAX).contains(&callback.code.reveal().len()) {
            return Err(SignInError::Code);
        }
        // An operator may have withdrawn the URI meanwhile.
        method.check_redirect_uri(&attempt.redirect_uri)?;
        Ok(attempt)
    }
}
