//! Logins by JWT (RFC 7519): whom an auth method trusts, and what a token signed by one of them claims.

use crate::ca::pem;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use lictor_base::json::{BadField, Object};
use rcgen::PublicKeyData as _;
use ring::rand::SystemRandom;
use ring::signature::{self, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, UnparsedPublicKey, VerificationAlgorithm};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer};
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Lifetime in seconds of a token that does not say when it begins or ends.
const LEEWAY: i64 = 150;
/// Allowed clock difference in seconds.
const SKEW: i64 = 60;
/// Maximum length of a token in bytes: its header is parsed before its signature is verified.
const TOKEN_MAX: usize = 64 << 10;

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

/// Every algorithm that can be named. Those of P-521 are known, but no key of it is taken.
const ALGORITHMS: [&str; 10] =
    ["RS256", "RS384", "RS512", "ES256", "ES384", "ES512", "PS256", "PS384", "PS512", "EdDSA"];

/// Why a configuration is refused. The texts are Consul's.
#[derive(Debug, thiserror::Error)]
pub enum BadTrust {
    #[error("error decoding config: {count} error(s) decoding:\n\n{lines}", count = .0.len(), lines = lines(.0))]
    Undecoded(Vec<String>),
    #[error("error decoding config: {0}")]
    Field(#[from] BadField),
    #[error("exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"")]
    Source,
    #[error("{0} is not supported by this release of lictor: give the keys themselves in 'JWTValidationPubKeys'")]
    Fetched(&'static str),
    #[error(
        "error parsing public key JWTValidationPubKeys[{0}]: data does not contain any valid RSA, ECDSA, or ED25519 public keys"
    )]
    Key(usize),
    #[error("Invalid supported algorithm: {0}")]
    Algorithm(String),
    #[error("{0} contains multiple mappings for key {1:?}")]
    Twice(&'static str, String),
}

fn lines(problems: &[String]) -> String {
    problems.iter().map(|problem| format!("* {problem}")).collect::<Vec<_>>().join("\n")
}

/// Why a token is not believed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadJwt {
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
}

/// What a login is known by: the claims that the auth method names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Claims {
    #[serde(rename = "value")]
    pub values: BTreeMap<String, String>,
    #[serde(rename = "list")]
    pub lists: BTreeMap<String, Vec<String>>,
}

/// A public key.
#[derive(Debug)]
enum Key {
    Rsa(Vec<u8>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

/// Whom an auth method trusts.
#[derive(Debug)]
pub struct Trust {
    keys: Vec<Key>,
    /// Empty: any.
    algorithms: Vec<String>,
    audiences: Vec<String>,
    issuer: String,
    /// In seconds.
    expiration_leeway: i64,
    not_before_leeway: i64,
    skew: i64,
    /// Names by claim.
    values: BTreeMap<String, String>,
    lists: BTreeMap<String, String>,
}

impl Trust {
    /// Reads the `Config` of an auth method.
    ///
    /// # Errors
    /// [`BadTrust`].
    pub fn read(config: &Value) -> Result<Self, BadTrust> {
        let object = Object::of(config)?;
        undecodable(&object)?;
        let given = |name: &str| object.get(name).is_some_and(|value| !matches!(value.as_str(), Some("")));
        let keys = object.strings("JWTValidationPubKeys")?;
        match (!keys.is_empty(), given("JWKSURL"), given("OIDCDiscoveryURL")) {
            (true, false, false) => {}
            (false, true, false) => return Err(BadTrust::Fetched("JWKSURL")),
            (false, false, true) => return Err(BadTrust::Fetched("OIDCDiscoveryURL")),
            _ => return Err(BadTrust::Source),
        }
        let keys = keys.iter().enumerate().map(|(at, pem)| Key::read(pem).ok_or(BadTrust::Key(at)));
        let keys = keys.collect::<Result<_, _>>()?;
        let algorithms = object.strings("JWTSupportedAlgs")?;
        if let Some(unknown) = algorithms.iter().find(|name| !ALGORITHMS.contains(&name.as_str())) {
            return Err(BadTrust::Algorithm(unknown.clone()));
        }
        let seconds = |name| Ok::<_, BadField>(object.integer(name)?.unwrap_or_default() / 1_000_000_000);
        let leeway = |span: i64, default| if span == 0 { default } else { span.max(0) };
        Ok(Self {
            keys,
            algorithms,
            audiences: object.strings("BoundAudiences")?,
            issuer: object.string("BoundIssuer")?,
            expiration_leeway: leeway(seconds("ExpirationLeeway")?, LEEWAY),
            not_before_leeway: leeway(seconds("NotBeforeLeeway")?, LEEWAY),
            skew: leeway(seconds("ClockSkewLeeway")?, SKEW),
            values: mappings(&object, "ClaimMappings")?,
            lists: mappings(&object, "ListClaimMappings")?,
        })
    }

    /// The claims that a login may be known by, all of them empty.
    #[must_use]
    pub fn blank(&self) -> Claims {
        Claims {
            values: self.values.values().map(|name| (name.clone(), String::new())).collect(),
            lists: self.lists.values().map(|name| (name.clone(), Vec::new())).collect(),
        }
    }

    /// What this token claims, if it is to be believed at this time.
    ///
    /// # Errors
    /// [`BadJwt`].
    pub fn claims(&self, token: &str, unix_s: u64) -> Result<Claims, BadJwt> {
        if token.is_empty() {
            return Err(BadJwt::Missing);
        }
        if token.len() > TOKEN_MAX {
            return Err(BadJwt::Syntax("it is longer than 64 KiB"));
        }
        let parts: Vec<&str> = token.split('.').collect();
        let [head, body, signature] = parts[..] else {
            return Err(BadJwt::Syntax("it must have three parts"));
        };
        let decoded = |part: &str| URL_SAFE_NO_PAD.decode(part).or(Err(BadJwt::Syntax("a part is not in base64")));
        let json = |bytes: &[u8]| serde_json::from_slice(bytes).or(Err(BadJwt::Syntax("a part is not JSON")));
        let header: Value = json(&decoded(head)?)?;
        // No extension is implemented, so every critical one is unknown (RFC 7515 §4.1.11).
        if header.get("crit").is_some() {
            return Err(BadJwt::Syntax("its header names a critical extension (crit) that is not supported"));
        }
        let algorithm = header["alg"].as_str().unwrap_or_default();
        let allowed = self.algorithms.is_empty() || self.algorithms.iter().any(|name| name == algorithm);
        let signed = format!("{head}.{body}");
        let signature = decoded(signature)?;
        if !allowed || !self.keys.iter().any(|key| key.has_signed(algorithm, signed.as_bytes(), &signature)) {
            return Err(BadJwt::Signature);
        }
        let claims: Value = json(&decoded(body)?)?;
        if !self.issuer.is_empty() && claims["iss"].as_str() != Some(&self.issuer) {
            return Err(BadJwt::Claims("validation failed, invalid issuer claim (iss)"));
        }
        self.check_time(&claims, i64::try_from(unix_s).unwrap_or(i64::MAX))?;
        self.check_audience(&claims)?;
        Ok(self.named(&claims))
    }

    fn check_time(&self, claims: &Value, now: i64) -> Result<(), BadJwt> {
        if ["iat", "nbf", "exp"].iter().any(|name| claims.get(name).is_some_and(|time| !time.is_number())) {
            return Err(BadJwt::Claims("iat, nbf and exp must be numbers of seconds"));
        }
        #[expect(clippy::cast_possible_truncation, reason = "it saturates")]
        let time = |name: &str| claims[name].as_f64().map(|seconds| seconds as i64).filter(|seconds| *seconds != 0);
        let (issued, begins, ends) = (time("iat"), time("nbf"), time("exp"));
        let begun = issued.max(begins);
        let ends = match (ends, begun) {
            (Some(ends), _) => ends,
            (None, Some(begun)) => begun.saturating_add(self.expiration_leeway),
            (None, None) => return Err(BadJwt::Timeless),
        };
        let begins = begins.or(issued).unwrap_or_else(|| ends.saturating_sub(self.not_before_leeway));
        if now.saturating_add(self.skew) < begins {
            return Err(BadJwt::Claims("validation failed, token not valid yet (nbf)"));
        }
        if now.saturating_sub(self.skew) > ends {
            return Err(BadJwt::Claims("validation failed, token is expired (exp)"));
        }
        if issued.is_some_and(|issued| now.saturating_add(self.skew) < issued) {
            return Err(BadJwt::Claims("validation failed, token issued in the future (iat)"));
        }
        Ok(())
    }

    fn check_audience(&self, claims: &Value) -> Result<(), BadJwt> {
        let audiences: Option<Vec<&str>> = match &claims["aud"] {
            Value::Null => Some(Vec::new()),
            Value::Array(list) => list.iter().map(Value::as_str).collect(),
            one => one.as_str().map(|one| vec![one]),
        };
        let audiences = audiences.ok_or(BadJwt::Claims("aud must be a string or a list of strings"))?;
        if self.audiences.is_empty() && !audiences.is_empty() {
            return Err(BadJwt::Claims("audience claim found in JWT but no audiences are bound"));
        }
        if !self.audiences.is_empty() && !self.audiences.iter().any(|bound| audiences.contains(&bound.as_str())) {
            return Err(BadJwt::Claims("aud claim does not match any bound audience"));
        }
        Ok(())
    }

    /// The claims that the auth method names, by those names.
    fn named(&self, claims: &Value) -> Claims {
        let claim = |path: &str| if path.starts_with('/') { claims.pointer(path) } else { claims.get(path) };
        let text = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Number(number) => Some(number.to_string()),
            Value::Bool(flag) => Some(flag.to_string()),
            Value::Null | Value::Array(_) | Value::Object(_) => None,
        };
        let list = |value: &Value| match value {
            Value::Array(items) => items.iter().filter_map(text).collect(),
            one => text(one).into_iter().collect::<Vec<_>>(),
        };
        let values = self.values.iter().filter_map(|(path, name)| Some((name.clone(), text(claim(path)?)?)));
        let lists = self.lists.iter().filter_map(|(path, name)| Some((name.clone(), list(claim(path)?))));
        Claims { values: values.collect(), lists: lists.collect() }
    }
}

/// Signs tokens with a key on P-256.
pub struct Signer {
    pair: EcdsaKeyPair,
    private_der: Vec<u8>,
    public_der: Vec<u8>,
}

impl Signer {
    /// Draws a key; `None` if the system gives no randomness.
    #[must_use]
    pub fn new() -> Option<Self> {
        let document = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &SystemRandom::new()).ok()?;
        Self::of(document.as_ref())
    }

    /// Reads what [`Self::pem`] has written.
    #[must_use]
    pub fn read(pem: &str) -> Option<Self> {
        Self::of(PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).ok()?.secret_pkcs8_der())
    }

    fn of(key: &[u8]) -> Option<Self> {
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key, &SystemRandom::new()).ok()?;
        let public_der = rcgen::KeyPair::try_from(key).ok()?.subject_public_key_info();
        Some(Self { pair, private_der: key.to_vec(), public_der })
    }

    /// The private key.
    #[must_use]
    pub fn pem(&self) -> String {
        pem::wrapped("PRIVATE KEY", &self.private_der)
    }

    /// The key by which others verify the tokens.
    #[must_use]
    pub fn public_pem(&self) -> String {
        pem::wrapped("PUBLIC KEY", &self.public_der)
    }

    /// A token with these claims; `None` if the system gives no randomness.
    #[must_use]
    pub fn sign(&self, claims: &Value) -> Option<String> {
        let part = |value: &str| URL_SAFE_NO_PAD.encode(value);
        let signed = format!("{}.{}", part(r#"{"alg":"ES256","typ":"JWT"}"#), part(&claims.to_string()));
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).ok()?;
        Some(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}

/// Unknown fields, and numbers that are none.
fn undecodable(object: &Object<'_>) -> Result<(), BadTrust> {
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
    if problems.is_empty() { Ok(()) } else { Err(BadTrust::Undecoded(problems)) }
}

/// Names by claim. No two claims may have one name.
fn mappings(object: &Object<'_>, field: &'static str) -> Result<BTreeMap<String, String>, BadTrust> {
    let mappings = object.string_map(field)?;
    let mut names: Vec<&String> = mappings.values().collect();
    names.sort();
    match names.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(BadTrust::Twice(field, pair[0].clone())),
        None => Ok(mappings),
    }
}

impl Key {
    /// Reads a public key in PEM (RFC 5280, `SubjectPublicKeyInfo`).
    fn read(pem: &str) -> Option<Self> {
        let info = SubjectPublicKeyInfoDer::from_pem_slice(pem.as_bytes()).ok()?;
        let (algorithm, curve, key) = yasna::parse_der(&info, |reader| {
            reader.read_sequence(|reader| {
                let (algorithm, curve) = reader.next().read_sequence(|reader| {
                    let algorithm = reader.next().read_oid()?;
                    // A curve, nothing, or the null of RSA.
                    let parameters = reader.read_optional(|reader| reader.read_der())?.unwrap_or_default();
                    Ok((algorithm, yasna::parse_der(&parameters, |reader| reader.read_oid()).ok()))
                })?;
                let (key, _) = reader.next().read_bitvec_bytes()?;
                Ok((algorithm, curve, key))
            })
        })
        .ok()?;
        let curve = curve.map(|curve| curve.components().clone()).unwrap_or_default();
        match (&algorithm.components()[..], &curve[..]) {
            ([1, 2, 840, 113_549, 1, 1, 1], _) => Some(Self::Rsa(key)),
            ([1, 2, 840, 10_045, 2, 1], [1, 2, 840, 10_045, 3, 1, 7]) => Some(Self::P256(key)),
            ([1, 2, 840, 10_045, 2, 1], [1, 3, 132, 0, 34]) => Some(Self::P384(key)),
            ([1, 3, 101, 112], _) => Some(Self::Ed25519(key)),
            _ => None,
        }
    }

    /// Whether this key has made the signature, by an algorithm that is its own.
    fn has_signed(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        let (how, key): (&dyn VerificationAlgorithm, _) = match (self, algorithm) {
            (Self::Rsa(key), "RS256") => (&signature::RSA_PKCS1_2048_8192_SHA256, key),
            (Self::Rsa(key), "RS384") => (&signature::RSA_PKCS1_2048_8192_SHA384, key),
            (Self::Rsa(key), "RS512") => (&signature::RSA_PKCS1_2048_8192_SHA512, key),
            (Self::Rsa(key), "PS256") => (&signature::RSA_PSS_2048_8192_SHA256, key),
            (Self::Rsa(key), "PS384") => (&signature::RSA_PSS_2048_8192_SHA384, key),
            (Self::Rsa(key), "PS512") => (&signature::RSA_PSS_2048_8192_SHA512, key),
            (Self::P256(key), "ES256") => (&signature::ECDSA_P256_SHA256_FIXED, key),
            (Self::P384(key), "ES384") => (&signature::ECDSA_P384_SHA384_FIXED, key),
            (Self::Ed25519(key), "EdDSA") => (&signature::ED25519, key),
            _ => return false,
        };
        UnparsedPublicKey::new(how, key).verify(message, signature).is_ok()
    }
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
        let trust = Trust::read(&config(signer.public_pem())).expect("a key");
        assert_eq!(trust.claims(&token, 500).map(|claims| claims.values["node"].clone()), Ok("web".to_owned()));
        assert!(trust.claims(&token, 5000).is_err(), "expired");
        let other = Trust::read(&config(Signer::new().expect("randomness").public_pem())).expect("a key");
        assert_eq!(other.claims(&token, 500), Err(BadJwt::Signature));
    }

    #[test]
    fn claims_are_believed_that_a_known_key_has_signed() {
        let (key, pem) = signer();
        let config = json!({"JWTValidationPubKeys": [pem], "BoundAudiences": ["lictor"], "BoundIssuer": "lab",
            "ClaimMappings": {"name": "name", "/deep/unit": "unit", "level": "level", "none": "none"},
            "ListClaimMappings": {"groups": "groups"}});
        let trust = Trust::read(&config).expect("sound");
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
        let (stranger, _) = signer();
        assert_eq!(trust.claims(&signed(&stranger, "ES256", &claims), NOW), Err(BadJwt::Signature));
        for damaged in ["", "a", "a.b", "a.b.c.d", "!.!.!", "e30.e30."] {
            assert!(trust.claims(damaged, NOW).is_err(), "{damaged}");
        }
    }

    #[test]
    fn whom_to_trust_must_be_plain() {
        let (_, pem) = signer();
        let refused = |config: Value| Trust::read(&config).map(drop).expect_err("refused").to_string();
        for (config, text) in [
            (json!({}), "exactly one of"),
            (json!({"JWTValidationPubKeys": [pem], "JWKSURL": "http://x"}), "exactly one of"),
            (json!({"JWKSURL": "http://x"}), "JWKSURL is not supported"),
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
