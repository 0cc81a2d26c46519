//! Settings of the certificate authority, as an operator writes them: `connect.ca_config` in a file, or `Config` of
//! `PUT /v1/connect/ca/configuration`. The rules are Consul's, and so are their messages.

use crate::vault::{self, VaultSettings};
use lictor_base::json::{BadField, Object, same};
use lictor_base::time::format_duration;
use lictor_catalog::model::{Secret, Signing};
use serde_json::{Map, Value};
use std::time::Duration;

/// The built-in provider, under Consul's name.
const PROVIDER: &str = "consul";
pub const VAULT: &str = "vault";
/// The key in [`CaSettings::written`] that names the provider, unless that is the built-in one.
pub const PROVIDER_KEY: &str = "lictor-provider";

/// Range of the TTL of a service's certificate.
const LEAF_LIFE_MIN: Duration = Duration::from_secs(3600);
const LEAF_LIFE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Why settings are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CaConfigError {
    #[error(transparent)]
    Field(#[from] BadField),
    #[error("unknown CA provider {0:?}")]
    Provider(String),
    #[error(
        "root cert TTL is set and is not greater than intermediate cert ttl. root cert ttl: {}, intermediate cert ttl: {}",
        format_duration(*root),
        format_duration(*intermediate)
    )]
    RootShort { root: Duration, intermediate: Duration },
    #[error("leaf cert TTL must be greater or equal than {}", format_duration(LEAF_LIFE_MIN))]
    LeafShort,
    #[error("leaf cert TTL must be less than {}", format_duration(LEAF_LIFE_MAX))]
    LeafLong,
    #[error("Intermediate Cert TTL must be greater or equal than 3 * LeafCertTTL (>={}).", format_duration(*least))]
    IntermediateShort { least: Duration },
    #[error("Intermediate Cert TTL must be greater or equal than 3h")]
    IntermediateBelowMinimum,
    #[error("private key type must be either 'ec' or 'rsa'")]
    KeyType,
    #[error("RSA key length must be 2048 or 4096 bits")]
    RsaBits,
    #[error("EC key length must be one of (224, 256, 384, 521) bits")]
    EcBits,
    #[error("{0}")]
    Vault(&'static str),
}

/// All settings of the CA.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaSettings {
    pub signing: Signing,
    /// The type and size of the root's key, if either was given.
    pub key_kind: Option<(&'static str, u32)>,
    /// The root's private key in PEM; empty if none is given.
    pub private_key: Secret,
    /// The root certificate in PEM; empty if none is given.
    pub root_certificate: String,
    /// The settings as they were written, in JSON, without the private key and credentials.
    pub written: String,
    pub vault: Option<VaultSettings>,
}

impl CaSettings {
    /// Reads the settings; absent ones get their defaults.
    pub fn read(config: &Object<'_>) -> Result<Self, CaConfigError> {
        let bits = config.number("PrivateKeyBits", u32::MAX.into())?.unwrap_or_default();
        let key_kind = match (config.string("PrivateKeyType")?.as_str(), u32::try_from(bits).unwrap_or_default()) {
            ("", 0) => None,
            ("ec", 0) => Some(("ec", 256)),
            ("" | "ec", bits @ (224 | 256 | 384 | 521)) => Some(("ec", bits)),
            ("" | "ec", _) => return Err(CaConfigError::EcBits),
            ("rsa", bits @ (2048 | 4096)) => Some(("rsa", bits)),
            ("rsa", _) => return Err(CaConfigError::RsaBits),
            _ => return Err(CaConfigError::KeyType),
        };

        let private_key = config.string("PrivateKey")?;
        let root_certificate = config.string("RootCert")?;
        // With a private key, hide its type too: written back, a wrong type would replace the root.
        let hidden = [PROVIDER_KEY, "Token", "AuthMethod", "PrivateKey", "PrivateKeyType", "PrivateKeyBits"];
        let hidden = if private_key.is_empty() { &hidden[..4] } else { &hidden[..] };
        let written = config.iter().filter(|(key, _)| !hidden.iter().any(|hidden| same(key, hidden)));

        Ok(Self {
            signing: lifetimes(config)?,
            key_kind,
            private_key: private_key.into(),
            root_certificate,
            vault: None,
            written: Value::from_iter(written.map(|(key, value)| (key, value.clone()))).to_string(),
        })
    }

    /// As [`Self::read`], with the settings of this provider.
    pub fn of(provider: &str, config: &Object<'_>) -> Result<Self, CaConfigError> {
        let mut settings = Self::read(config)?;
        if provider == VAULT {
            let mut written: Value = serde_json::from_str(&settings.written).unwrap_or_default();
            written[PROVIDER_KEY] = VAULT.into();
            settings.written = written.to_string();
            settings.vault = Some(VaultSettings::read(config)?);
        }
        Ok(settings)
    }

    /// As [`Self::of`], for `connect.ca_config`. Consul shows it with its defaults, and with known keys in the API's
    /// spelling.
    pub(crate) fn read_file(provider: &str, config: &Object<'_>) -> Result<Self, CaConfigError> {
        const DEFAULTS: [(&str, &str); 3] =
            [("IntermediateCertTTL", "8760h"), ("LeafCertTTL", "72h"), ("RootCertTTL", "87600h")];
        let known = DEFAULTS.map(|(key, _)| key).into_iter().chain(vault::KEYS).chain([
            "PrivateKey",
            "PrivateKeyBits",
            "PrivateKeyType",
            "RootCert",
        ]);

        let mut all: Map<String, Value> =
            DEFAULTS.iter().map(|(key, value)| ((*key).to_owned(), (*value).into())).collect();
        for (key, value) in config.iter() {
            all.insert(known.clone().find(|known| same(known, key)).unwrap_or(key).to_owned(), value.clone());
        }

        let settings = Self::of(provider, &Object::from(&all))?;
        if settings.vault.as_ref().is_some_and(|vault| vault.credentials.is_none()) {
            return Err(CaConfigError::Vault("must provide a Vault token or configure a Vault auth method"));
        }
        Ok(settings)
    }
}

/// Checks that a CA provider is supported.
///
/// # Errors
/// [`CaConfigError::Provider`].
pub fn provided_by(provider: &str) -> Result<(), CaConfigError> {
    if [PROVIDER, VAULT].contains(&provider) { Ok(()) } else { Err(CaConfigError::Provider(provider.to_owned())) }
}

fn lifetimes(config: &Object<'_>) -> Result<Signing, CaConfigError> {
    let default = Signing::default();
    let signing = Signing {
        leaf_life: config.duration("LeafCertTTL")?.unwrap_or(default.leaf_life),
        intermediate_life: config.duration("IntermediateCertTTL")?.unwrap_or(default.intermediate_life),
        root_life: config.duration("RootCertTTL")?.unwrap_or(default.root_life),
        // Store `test_state` as Consul's built-in provider does; the tests of its API client rely on that.
        state: config.string_map("test_state")?,
    };
    check(&signing)?;
    Ok(signing)
}

fn check(signing: &Signing) -> Result<(), CaConfigError> {
    let Signing { leaf_life, intermediate_life: intermediate, root_life: root, state: _ } = signing;
    let least = leaf_life.saturating_mul(3);
    if root < intermediate {
        Err(CaConfigError::RootShort { root: *root, intermediate: *intermediate })
    } else if *leaf_life < LEAF_LIFE_MIN {
        Err(CaConfigError::LeafShort)
    } else if *leaf_life > LEAF_LIFE_MAX {
        Err(CaConfigError::LeafLong)
    } else if *intermediate < 3 * LEAF_LIFE_MIN {
        Err(CaConfigError::IntermediateBelowMinimum)
    } else if *intermediate < least {
        Err(CaConfigError::IntermediateShort { least })
    } else {
        Ok(())
    }
}
