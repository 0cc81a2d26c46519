//! Settings of the certificate authority, as an operator writes them: `connect.ca_config` in a file, or `Config` of
//! `PUT /v1/connect/ca/configuration`. The rules are Consul's, and so are their messages.

use lictor_base::json::{BadField, Object};
use lictor_base::time::format_duration;
use lictor_catalog::model::Signing;
use std::time::Duration;

/// The only provider: the built-in one, under Consul's name.
const PROVIDER: &str = "consul";

/// Range of the TTL of a service's certificate.
const LEAF_LIFE_MIN: Duration = Duration::from_secs(3600);
const LEAF_LIFE_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Why settings are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadSigning {
    #[error(transparent)]
    Field(#[from] BadField),
    #[error("unknown CA provider {0:?}: lictor has its own only, which is called \"consul\"")]
    Provider(String),
    #[error("{0} cannot be set: the cluster generates its root, or gets it from Consul's snapshot; remove the setting")]
    OtherRoot(&'static str),
    #[error(
        "private key type must be 'ec' with 256 bits: lictor generates no other root. Remove the setting; a root from Consul's snapshot keeps its key"
    )]
    OtherKey,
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
}

/// # Errors
/// [`BadSigning::Provider`].
pub fn provided_by(provider: &str) -> Result<(), BadSigning> {
    if provider == PROVIDER { Ok(()) } else { Err(BadSigning::Provider(provider.to_owned())) }
}

/// Reads the settings; absent ones get their defaults.
///
/// # Errors
/// Any other [`BadSigning`].
pub fn read(config: &Object<'_>) -> Result<Signing, BadSigning> {
    for given in ["PrivateKey", "RootCert"] {
        if !config.string(given)?.is_empty() {
            return Err(BadSigning::OtherRoot(given));
        }
    }
    let bits = config.number("PrivateKeyBits", u64::MAX)?.unwrap_or_default();
    if !matches!((config.string("PrivateKeyType")?.as_str(), bits), ("" | "ec", 0 | 256)) {
        return Err(BadSigning::OtherKey);
    }
    let default = Signing::default();
    let signing = Signing {
        leaf_life: config.duration("LeafCertTTL")?.unwrap_or(default.leaf_life),
        intermediate_life: config.duration("IntermediateCertTTL")?.unwrap_or(default.intermediate_life),
        root_life: config.duration("RootCertTTL")?.unwrap_or(default.root_life),
        // Stored as Consul's own provider does, for the tests of its client.
        state: config.string_map("test_state")?,
    };
    check(&signing)?;
    Ok(signing)
}

fn check(signing: &Signing) -> Result<(), BadSigning> {
    let Signing { leaf_life, intermediate_life: intermediate, root_life: root, state: _ } = signing;
    let least = *leaf_life * 3;
    if root < intermediate {
        Err(BadSigning::RootShort { root: *root, intermediate: *intermediate })
    } else if *leaf_life < LEAF_LIFE_MIN {
        Err(BadSigning::LeafShort)
    } else if *leaf_life > LEAF_LIFE_MAX {
        Err(BadSigning::LeafLong)
    } else if *intermediate < least {
        Err(BadSigning::IntermediateShort { least })
    } else {
        Ok(())
    }
}
