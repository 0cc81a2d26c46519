//! Logins by JWT (RFC 7519): the configuration of an auth method, and the validation of tokens against it.

use super::jwks::{KeySource, STALE_MAX};
use super::keys::{KeySet, Signed};
use super::method::holder;
use super::transport::Endpoint;
use crate::ca::pem;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lictor_base::json::{BadField, Object};
use lictor_catalog::model::Holder;
use rcgen::PublicKeyData as _;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Default leeway in seconds: the lifetime assumed for a token that lacks its start or expiry time.
const LEEWAY: i64 = 150;
/// Allowed clock difference in seconds.
const SKEW: i64 = 60;
/// Maximum length of a token in bytes: its header is parsed before its signature is verified.
const TOKEN_MAX: usize = 64 << 10;
/// How long fetched keys are used without fetching them again, unless `JWKSCacheDuration` is set.
const CACHE_DURATION: Duration = Duration::from_secs(30);

/// The fields of a configuration, and which of them are numbers.
const FIELDS: [(&str, bool); 15] = [
    ("BoundAudiences", false),
    ("BoundIssuer", false),
    ("ClaimMappings", false),
    ("ClockSkewLeeway", true),
    ("ExpirationLeeway", true),
    ("JWKSCACert", false),
    ("JWKSCacheDuration", true),
    ("JWKSURL", false),
    ("JWTSupportedAlgs", false),
    ("JWTValidationPubKeys", false),
    ("ListClaimMappings", false),
    ("NotBeforeLeeway", true),
    ("OIDCDiscoveryCACert", false),
    ("OIDCDiscoveryURL", false),
    ("VerboseLogging", false),
];

/// Every algorithm that can be named.
const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA"];

/// Why a configuration is refused. The texts are Consul's.
#[derive(Debug, thiserror::Error)]
pub enum JwtConfigError {
    #[error("error decoding config: {count} error(s) decoding:\n\n{lines}", count = .0.len(), lines = lines(.0))]
    Undecoded(Vec<String>),
    #[error("error decoding config: {0}")]
    Field(#[from] BadField),
    #[error("exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"")]
    Source,
    #[error("{0} is not supported without an agent that fetches keys: give them in 'JWTValidationPubKeys'")]
    Fetched(&'static str),
    #[error(
        "error parsing public key JWTValidationPubKeys[{0}]: data does not contain any valid RSA, ECDSA, or ED25519 public keys"
    )]
    Key(usize),
    #[error("Invalid supported algorithm: {0}")]
    Algorithm(String),
    #[error("{0} contains multiple mappings for key {1:?}")]
    Twice(&'static str, String),
    #[error("error checking {0}: it must be an HTTP or HTTPS URL")]
    Url(&'static str),
    #[error("error checking {0}: could not parse CA PEM value successfully")]
    Ca(&'static str),
}

fn lines(problems: &[String]) -> String {
    problems.iter().map(|problem| format!("* {problem}")).collect::<Vec<_>>().join("\n")
}

/// Why a JWT is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    #[error("missing jwt")]
    Missing,
    #[error("error parsing token: {0}")]
    Syntax(&'static str),
    #[error("no known key successfully validated the token signature")]
    Signature,
    #[error("no issue time, notbefore, or expiration time encoded in token")]
    Timeless,
    #[error("error validating claims: {0}")]
    Claims(&'static str),
    #[error("error converting claim '{0}' to string: it is a list or an object; correct ClaimMappings")]
    Value(String),
    #[error(
        "error converting claim '{0}' to a list of strings: it holds an object, a list or null; correct ListClaimMappings"
    )]
    List(String),
}

/// The claims that the auth method maps to names, for binding rules to use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Claims {
    #[serde(rename = "value")]
    pub values: BTreeMap<String, String>,
    #[serde(rename = "list")]
    pub lists: BTreeMap<String, Vec<String>>,
    #[serde(skip)]
    pub(super) holder: Option<Holder>,
}

/// A well-formed token, not yet verified.
pub(super) struct Jwt<'a> {
    signed: Signed<'a>,
    /// The claims in base64.
    payload: &'a str,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Self, JwtError> {
        if token.is_empty() {
            return Err(JwtError::Missing);
        }
        if token.len() > TOKEN_MAX {
            return Err(JwtError::Syntax("it is longer than 64 KiB"));
        }

        let parts: Vec<&str> = token.split('.').collect();
        let [head, payload, signature] = parts[..] else {
            return Err(JwtError::Syntax("it must have three parts"));
        };

        let header = decode_json(head)?;
        // No extension is implemented, so every critical one is unknown (RFC 7515 §4.1.11).
        if header.get("crit").is_some() {
            return Err(JwtError::Syntax("its header names a critical extension (crit) that is not supported"));
        }

        let text = |name: &str| header[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let signed = Signed {
            algorithm: text("alg").unwrap_or_default(),
            key_id: text("kid"),
            message: &token.as_bytes()[..head.len() + 1 + payload.len()],
            signature: decode(signature)?,
        };
        Ok(Self { signed, payload })
    }

    /// The claim `exp`, in Unix seconds. It is not verified.
    pub(super) fn expiry(&self) -> Option<u64> {
        decode_json(self.payload).ok()?["exp"].as_u64()
    }

    pub(super) fn is_signed_by(&self, keys: &KeySet) -> bool {
        keys.verifies(&self.signed)
    }
}

fn decode(part: &str) -> Result<Vec<u8>, JwtError> {
    URL_SAFE_NO_PAD.decode(part).or(Err(JwtError::Syntax("a part is not in base64")))
}

fn decode_json(part: &str) -> Result<Value, JwtError> {
    serde_json::from_slice(&decode(part)?).or(Err(JwtError::Syntax("a part is not JSON")))
}

/// Validates JWTs by the configuration of an auth method.
#[derive(Debug)]
pub struct JwtValidator {
    /// The configured public keys; empty if keys are fetched from `source`.
    keys: KeySet,
    source: Option<KeySource>,
    cache_duration: Duration,
    /// The accepted signature algorithms; empty to accept any.
    algorithms: Vec<String>,
    audiences: Vec<String>,
    issuer: String,
    /// In seconds.
    expiration_leeway: i64,
    not_before_leeway: i64,
    skew: i64,
    /// `ClaimMappings`: for each claim, the name under which binding rules see it.
    values: BTreeMap<String, String>,
    lists: BTreeMap<String, String>,
}

impl JwtValidator {
    /// Reads the `Config` of an auth method that lists its keys.
    pub fn read(config: &Value) -> Result<Self, JwtConfigError> {
        let trust = Self::parse(config)?;
        match &trust.source {
            Some(source) => Err(JwtConfigError::Fetched(source.fields().0)),
            None => Ok(trust),
        }
    }

    /// As [`Self::read`], but the keys may be at a URL. [`super::Issuers`] then validates the tokens.
    pub fn parse(config: &Value) -> Result<Self, JwtConfigError> {
        let object = Object::of(config)?;
        check_fields(&object)?;

        // As in Consul, a single string is accepted in place of a list.
        let texts = |name| match object.get(name) {
            Some(Value::String(text)) => Ok(vec![text.clone()]),
            _ => object.strings(name),
        };
        let keys = texts("JWTValidationPubKeys")?;
        let source = key_source(&object, !keys.is_empty())?;
        let keys = KeySet::from_pem(&keys).map_err(JwtConfigError::Key)?;

        let algorithms = texts("JWTSupportedAlgs")?;
        if let Some(unknown) = algorithms.iter().find(|name| !ALGORITHMS.contains(&name.as_str())) {
            return Err(JwtConfigError::Algorithm(unknown.clone()));
        }

        let seconds = |name| Ok::<_, BadField>(object.integer(name)?.unwrap_or_default() / 1_000_000_000);
        let cache_seconds = if source.is_some() { seconds("JWKSCacheDuration")? } else { 0 };
        let cache_duration = match cache_seconds {
            seconds @ 1.. => Duration::from_secs(seconds.unsigned_abs()).min(STALE_MAX),
            _ => CACHE_DURATION,
        };

        Ok(Self {
            keys,
            source,
            cache_duration,
            algorithms,
            audiences: texts("BoundAudiences")?,
            issuer: object.string("BoundIssuer")?,
            expiration_leeway: leeway(seconds("ExpirationLeeway")?, LEEWAY),
            not_before_leeway: leeway(seconds("NotBeforeLeeway")?, LEEWAY),
            skew: leeway(seconds("ClockSkewLeeway")?, SKEW),
            values: mappings(&object, "ClaimMappings")?,
            lists: mappings(&object, "ListClaimMappings")?,
        })
    }

    pub(crate) const fn source(&self) -> Option<&KeySource> {
        self.source.as_ref()
    }

    /// The validator for the ID tokens of the provider at which people sign in.
    pub(super) fn for_sign_in(self, issuer: Endpoint, client_id: &str) -> Self {
        let audiences = if self.audiences.is_empty() { vec![client_id.to_owned()] } else { self.audiences };
        Self { source: Some(KeySource::SignIn(issuer)), audiences, ..self }
    }

    /// Whether a mapping uses this top-level claim, or a part of it.
    pub(super) fn maps(&self, claim: &str) -> bool {
        let is_used = |path: &String| match path.strip_prefix('/') {
            Some(pointer) => pointer.split('/').next() == Some(claim),
            None => path == claim,
        };
        self.values.keys().chain(self.lists.keys()).any(is_used)
    }

    pub(super) const fn cache_duration(&self) -> Duration {
        self.cache_duration
    }

    /// All mapped claims, with empty values.
    pub(crate) fn blank(&self) -> Claims {
        Claims {
            values: self.values.values().map(|name| (name.clone(), String::new())).collect(),
            lists: self.lists.values().map(|name| (name.clone(), Vec::new())).collect(),
            holder: None,
        }
    }

    /// Validates a token at this time, and returns its mapped claims.
    pub fn claims(&self, token: &str, unix_s: u64) -> Result<Claims, JwtError> {
        let jwt = self.admit(token)?;
        if !jwt.is_signed_by(&self.keys) {
            return Err(JwtError::Signature);
        }
        self.map_claims(&self.check(&jwt, unix_s)?)
    }

    /// Parses a token, and checks what needs no key.
    pub(super) fn admit<'a>(&self, token: &'a str) -> Result<Jwt<'a>, JwtError> {
        let jwt = Jwt::parse(token)?;
        let algorithm = &jwt.signed.algorithm;
        let allowed = self.algorithms.is_empty() || self.algorithms.contains(algorithm);
        if allowed && ALGORITHMS.contains(&algorithm.as_str()) { Ok(jwt) } else { Err(JwtError::Signature) }
    }

    /// The issuer, if its keys are found by OpenID discovery.
    fn provider(&self) -> Option<&str> {
        match &self.source {
            Some(KeySource::Discovery(provider) | KeySource::SignIn(provider)) => Some(&provider.url),
            Some(KeySource::Jwks(_)) | None => None,
        }
    }

    /// Checks the claims of a token whose signature has been verified, and returns all of them.
    pub(super) fn check(&self, jwt: &Jwt<'_>, unix_s: u64) -> Result<Value, JwtError> {
        let claims = decode_json(jwt.payload)?;
        let bound = Some(self.issuer.as_str()).filter(|issuer| !issuer.is_empty());
        // Google's ID tokens may name their issuer without `https://`.
        let provider = self
            .provider()
            .filter(|url| *url != "https://accounts.google.com" || claims["iss"] != "accounts.google.com");
        if [bound, provider].into_iter().flatten().any(|issuer| claims["iss"] != issuer) {
            return Err(JwtError::Claims("validation failed, invalid issuer claim (iss)"));
        }
        self.check_time(&claims, i64::try_from(unix_s).unwrap_or(i64::MAX))?;
        self.check_audience(&claims)?;
        Ok(claims)
    }

    fn check_time(&self, claims: &Value, now: i64) -> Result<(), JwtError> {
        if ["iat", "nbf", "exp"].iter().any(|name| claims.get(name).is_some_and(|time| !time.is_number())) {
            return Err(JwtError::Claims("iat, nbf and exp must be numbers of seconds"));
        }

        #[expect(clippy::cast_possible_truncation, reason = "it saturates")]
        let time = |name: &str| claims[name].as_f64().map(|seconds| seconds as i64).filter(|seconds| *seconds != 0);
        let issued = time("iat");
        let not_before = time("nbf");
        let expires = time("exp");

        let begun = issued.max(not_before);
        let expires = match (expires, begun) {
            (Some(expires), _) => expires,
            (None, _) if self.provider().is_some() => return Err(JwtError::Claims("an ID token must expire (exp)")),
            (None, Some(begun)) => begun.saturating_add(self.expiration_leeway),
            (None, None) => return Err(JwtError::Timeless),
        };
        let not_before = not_before.or(issued).unwrap_or_else(|| expires.saturating_sub(self.not_before_leeway));

        if now.saturating_add(self.skew) < not_before {
            return Err(JwtError::Claims("validation failed, token not valid yet (nbf)"));
        }
        if now.saturating_sub(self.skew) > expires {
            return Err(JwtError::Claims("validation failed, token is expired (exp)"));
        }
        if issued.is_some_and(|issued| now.saturating_add(self.skew) < issued) {
            return Err(JwtError::Claims("validation failed, token issued in the future (iat)"));
        }
        Ok(())
    }

    fn check_audience(&self, claims: &Value) -> Result<(), JwtError> {
        let audiences: Option<Vec<&str>> = match &claims["aud"] {
            Value::Null => Some(Vec::new()),
            Value::Array(list) => list.iter().map(Value::as_str).collect(),
            audience => audience.as_str().map(|audience| vec![audience]),
        };
        let audiences = audiences.ok_or(JwtError::Claims("aud must be a string or a list of strings"))?;
        if self.audiences.is_empty() && !audiences.is_empty() {
            return Err(JwtError::Claims(match self.provider() {
                // With OIDC discovery Consul accepts any audience, even that of the provider's other applications.
                Some(_) => {
                    "audience claim found in JWT but no audiences are bound: set BoundAudiences in the auth method"
                }
                None => "audience claim found in JWT but no audiences are bound",
            }));
        }
        if !self.audiences.is_empty() && !self.audiences.iter().any(|bound| audiences.contains(&bound.as_str())) {
            return Err(JwtError::Claims("aud claim does not match any bound audience"));
        }
        Ok(())
    }

    /// Extracts the mapped claims under their configured names. A claim that cannot be converted is an error, because
    /// omitting it would satisfy a negated selector.
    pub(super) fn map_claims(&self, claims: &Value) -> Result<Claims, JwtError> {
        let claim = |path: &str| {
            let found = if path.starts_with('/') { claims.pointer(path) } else { claims.get(path) };
            found.filter(|value| !value.is_null())
        };
        let text = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            Value::Bool(flag) => Some(flag.to_string()),
            Value::Null | Value::Array(_) | Value::Object(_) => None,
        };

        let mut named = Claims { holder: holder_of(claims), ..Claims::default() };
        for (path, name) in &self.values {
            let Some(value) = claim(path) else { continue };
            named.values.insert(name.clone(), text(value).ok_or_else(|| JwtError::Value(path.clone()))?);
        }
        for (path, name) in &self.lists {
            let Some(value) = claim(path) else { continue };
            let items = value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice);
            let texts = items.iter().filter(|item| *item != "").map(text).collect::<Option<_>>();
            named.lists.insert(name.clone(), texts.ok_or_else(|| JwtError::List(path.clone()))?);
        }
        Ok(named)
    }
}

/// The holder that these claims describe. An e-mail address names it only if the issuer has verified that address.
fn holder_of(claims: &Value) -> Option<Holder> {
    let text = |name: &str| claims[name].as_str().filter(|text| !text.is_empty());
    // Amazon Cognito sends the flag as a string.
    let is_verified = claims["email_verified"] == true || claims["email_verified"] == "true";
    let email = if is_verified { text("email") } else { None };
    let name = email.or_else(|| text("preferred_username"));
    let number = claims["sub"].as_number().map(ToString::to_string);
    let subject = text("sub").or(number.as_deref()).or(name)?;
    Some(holder(subject, name.unwrap_or(subject)))
}

/// A configured leeway in seconds: zero selects the default, and a negative value means none.
fn leeway(span: i64, default: i64) -> i64 {
    if span == 0 { default } else { span.max(0) }
}

/// Signs tokens with a key on P-256.
pub struct Signer {
    pair: EcdsaKeyPair,
    private_der: Vec<u8>,
    public_der: Vec<u8>,
}

impl Signer {
    /// Generates a key; `None` if the system's random number generator fails.
    pub fn new() -> Option<Self> {
        let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new()).ok()?;
        Self::of(document.as_ref())
    }

    /// Reads what [`Self::pem`] has written.
    pub fn read(pem: &str) -> Option<Self> {
        Self::of(PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).ok()?.secret_pkcs8_der())
    }

    fn of(key: &[u8]) -> Option<Self> {
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key, &SystemRandom::new()).ok()?;
        let public_der = rcgen::KeyPair::try_from(key).ok()?.subject_public_key_info();
        Some(Self { pair, private_der: key.to_vec(), public_der })
    }

    /// The private key.
    pub fn pem(&self) -> String {
        pem::wrapped("PRIVATE KEY", &self.private_der)
    }

    /// The public key that verifies the tokens, in PEM.
    pub fn public_pem(&self) -> String {
        pem::wrapped("PUBLIC KEY", &self.public_der)
    }

    /// Signs a token with these claims; `None` if the system's random number generator fails.
    pub fn sign(&self, claims: &Value) -> Option<String> {
        let part = |value: &str| URL_SAFE_NO_PAD.encode(value);
        let signed = format!("{}.{}", part(r#"{"alg":"ES256","typ":"JWT"}"#), part(&claims.to_string()));
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).ok()?;
        Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

/// Rejects unknown fields, and strings in numeric fields.
fn check_fields(object: &Object<'_>) -> Result<(), JwtConfigError> {
    let known = |name: &str| FIELDS.iter().find(|(field, _)| field.eq_ignore_ascii_case(name));
    let mut problems: Vec<String> = object
        .iter()
        .filter_map(|(name, value)| match (known(name), value) {
            (None, _) => Some(format!("'' has invalid keys: {name}")),
            (Some((field, true)), Value::String(text)) => {
                Some(format!("cannot parse '{field}' as int: strconv.ParseInt: parsing {text:?}: invalid syntax"))
            }
            _ => None,
        })
        .collect();
    problems.sort();
    if problems.is_empty() { Ok(()) } else { Err(JwtConfigError::Undecoded(problems)) }
}

/// Reads a map from claims to names. Two claims may not map to the same name.
fn mappings(object: &Object<'_>, field: &'static str) -> Result<BTreeMap<String, String>, JwtConfigError> {
    let mappings = object.string_map(field)?;
    let mut names: Vec<&String> = mappings.values().collect();
    names.sort();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(JwtConfigError::Twice(field, pair[0].clone())),
        None => Ok(mappings),
    }
}

/// Where the keys are fetched; `None` if the configuration lists them.
fn key_source(object: &Object<'_>, has_keys: bool) -> Result<Option<KeySource>, JwtConfigError> {
    let source = match (has_keys, object.string("JWKSURL")?, object.string("OIDCDiscoveryURL")?) {
        (true, jwks, discovery) if jwks.is_empty() && discovery.is_empty() => return Ok(None),
        (false, url, discovery) if !url.is_empty() && discovery.is_empty() => {
            KeySource::Jwks(Endpoint { url, ca: object.string("JWKSCACert")? })
        }
        (false, jwks, url) if jwks.is_empty() && !url.is_empty() => {
            KeySource::Discovery(Endpoint { url, ca: object.string("OIDCDiscoveryCACert")? })
        }
        _ => return Err(JwtConfigError::Source),
    };
    let (url_field, ca_field) = source.fields();
    if !source.endpoint().has_valid_ca() {
        return Err(JwtConfigError::Ca(ca_field));
    }
    if source.endpoint().is_http() { Ok(Some(source)) } else { Err(JwtConfigError::Url(url_field)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::STANDARD;
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
    use serde_json::json;

    const NOW: u64 = 1_800_000_000;

    fn signer() -> (KeyPair, String) {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).expect("randomness");
        let text = STANDARD.encode(key.subject_public_key_info());
        let pem = format!("-----BEGIN PUBLIC KEY-----\n{text}\n-----END PUBLIC KEY-----\n");
        (key, pem)
    }

    fn signed(key: &KeyPair, algorithm: &str, claims: &Value) -> String {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let message = format!("{}.{}", part(&json!({"alg": algorithm})), part(claims));
        let random = SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &key.serialize_der(), &random);
        let signature = pair.expect("a key").sign(&random, message.as_bytes()).expect("randomness");
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    #[test]
    fn what_is_signed_here_is_believed_by_those_who_have_the_key() {
        let signer = Signer::read(&Signer::new().expect("randomness").pem()).expect("its own key");
        let config = |key: String| serde_json::json!({"JWTValidationPubKeys": [key], "ClaimMappings": {"sub": "node"}});
        let token = signer.sign(&serde_json::json!({"sub": "web", "iat": 100, "exp": 1000})).expect("signed");
        let trust = JwtValidator::read(&config(signer.public_pem())).expect("a key");
        assert_eq!(trust.claims(&token, 500).map(|claims| claims.values["node"].clone()), Ok("web".to_owned()));
        assert!(trust.claims(&token, 5000).is_err(), "expired");
        let other = JwtValidator::read(&config(Signer::new().expect("randomness").public_pem())).expect("a key");
        assert_eq!(other.claims(&token, 500), Err(JwtError::Signature));
    }

    #[test]
    fn claims_are_believed_that_a_known_key_has_signed() {
        let (key, pem) = signer();
        let config = json!({"JWTValidationPubKeys": [pem], "BoundAudiences": ["lictor"], "BoundIssuer": "lab",
            "ClaimMappings": {"name": "name", "/deep/unit": "unit", "level": "level", "none": "none"},
            "ListClaimMappings": {"groups": "groups"}});
        let trust = JwtValidator::read(&config).expect("sound");
        let claims = json!({"iss": "lab", "aud": ["lictor"], "iat": NOW, "name": "web", "deep": {"unit": "u7"},
            "level": 3, "groups": ["dev", "ops"]});
        let found = trust.claims(&signed(&key, "ES256", &claims), NOW).expect("believed");
        let expected =
            json!({"value": {"name": "web", "unit": "u7", "level": "3"}, "list": {"groups": ["dev", "ops"]}});
        assert_eq!(serde_json::to_value(found).expect("plain"), expected);
        let refused = |changed: Value, algorithm: &str| {
            let mut claims = claims.clone();
            for (name, value) in changed.as_object().expect("an object") {
                claims[name] = value.clone();
            }
            trust.claims(&signed(&key, algorithm, &claims), NOW).expect_err("refused").to_string()
        };
        for (changed, text) in [
            (json!({"iss": "else"}), "issuer"),
            (json!({"aud": "other"}), "does not match any bound audience"),
            (json!({"aud": null}), "does not match any bound audience"),
            (json!({"iat": 0}), "no issue time"),
            (json!({"exp": "1"}), "must be numbers"),
            (json!({"exp": null}), "must be numbers"),
            (json!({"nbf": [NOW]}), "must be numbers"),
            (json!({"iat": true, "exp": NOW}), "must be numbers"),
            (json!({"aud": ["lictor", 1]}), "must be a string"),
            (json!({"more": "x".repeat(TOKEN_MAX)}), "longer than"),
            (json!({"exp": NOW - 61}), "expired"),
            (json!({"nbf": NOW + 61}), "not valid yet"),
            (json!({"iat": NOW + 61}), "not valid yet"),
            (json!({"iat": NOW - 300}), "expired"),
        ] {
            let found = refused(changed.clone(), "ES256");
            assert!(found.contains(text), "{changed}: {found}");
        }
        for algorithm in ["none", "HS256", "RS256", "ES384", ""] {
            assert!(refused(json!({}), algorithm).contains("no known key"), "{algorithm}");
        }
        let critical = format!("{}.e30.", URL_SAFE_NO_PAD.encode(r#"{"alg":"ES256","crit":["x"],"x":1}"#));
        assert!(trust.claims(&critical, NOW).expect_err("refused").to_string().contains("(crit)"));
        let (error, _) = signer();
        assert_eq!(trust.claims(&signed(&error, "ES256", &claims), NOW), Err(JwtError::Signature));
        for damaged in ["", "a", "a.b", "a.b.c.d", "!.!.!", "e30.e30."] {
            assert!(trust.claims(damaged, NOW).is_err(), "{damaged}");
        }
    }

    #[test]
    fn a_mapped_claim_is_converted_or_refused() {
        let config = json!({"JWTValidationPubKeys": [signer().1], "ClaimMappings": {"v": "v"}, "ListClaimMappings": {"/l": "l"}});
        let trust = JwtValidator::read(&config).expect("sound");
        for value in [json!(["test"]), json!([]), json!({"a": "test"})] {
            assert_eq!(trust.map_claims(&json!({"v": value})), Err(JwtError::Value("v".to_owned())));
        }
        for list in [json!(["a", ["test"]]), json!([{}]), json!([null]), json!({"a": "test"})] {
            assert_eq!(trust.map_claims(&json!({"l": list})), Err(JwtError::List("/l".to_owned())));
        }
        for (list, expected) in [(json!(""), &[][..]), (json!("a"), &["a"]), (json!(["", 1, true]), &["1", "true"])] {
            assert_eq!(trust.map_claims(&json!({"l": list})).expect("converted").lists["l"], expected);
        }
        assert_eq!(trust.map_claims(&json!({"v": null, "l": null})), Ok(Claims::default()));
    }

    #[test]
    fn whom_to_trust_must_be_plain() {
        let (_, pem) = signer();
        let refused = |config: Value| JwtValidator::read(&config).map(drop).expect_err("refused").to_string();
        for (config, text) in [
            (json!({}), "exactly one of"),
            (json!({"JWTValidationPubKeys": [pem], "JWKSURL": "http://x"}), "exactly one of"),
            (json!({"JWKSURL": "http://x"}), "JWKSURL is not supported"),
            (json!({"JWKSURL": "file:///keys"}), "JWKSURL: it must be an HTTP"),
            (json!({"OIDCDiscoveryURL": "https://x", "OIDCDiscoveryCACert": "x"}), "checking OIDCDiscoveryCACert"),
            (json!({"JWTValidationPubKeys": [pem, "no key"]}), "JWTValidationPubKeys[1]"),
            (
                json!({"JWTValidationPubKeys": [pem], "Colour": 1}),
                "1 error(s) decoding:\n\n* '' has invalid keys: Colour",
            ),
            (json!({"JWTValidationPubKeys": [pem], "ClockSkewLeeway": "5s"}), "cannot parse 'ClockSkewLeeway' as int"),
            (json!({"JWTValidationPubKeys": [pem], "JWTSupportedAlgs": ["HS256"]}), "algorithm: HS256"),
            (json!({"JWTValidationPubKeys": [pem], "ClaimMappings": {"a": "x", "b": "x"}}), "mappings for key \"x\""),
        ] {
            let found = refused(config.clone());
            assert!(found.contains(text), "{config}: {found}");
        }
    }
}
