//! The certificate authority for services (Consul's built-in one).

use super::Index;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use uuid::Uuid;

/// The certificate authority of a cluster: its active root and that root's key. They are created outside of the catalog.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// Names the cluster in every certificate: `<uuid>.consul` is its trust domain.
    pub trust_domain: Uuid,
    /// Fingerprint of the certificate.
    pub id: Bytes,
    /// Fingerprint of the public key, as certificates have it (RFC 5280 §4.2.1.2).
    pub key_id: Bytes,
    /// Serial number of the certificate.
    pub serial: u64,
    /// Seconds since 1970 from which on the certificate is valid.
    pub not_before: u64,
    /// Seconds since 1970 until which the certificate is valid.
    pub not_after: u64,
    /// The certificate, DER.
    pub certificate: Bytes,
    /// The private key, PKCS#8 DER. It can be used to impersonate any service, so it is never shown.
    pub key: Bytes,
    /// Parameters of the certificates that the CA issues. A new authority may have the default values.
    pub signing: Signing,
    /// The entry of the log that created it.
    pub create_index: Index,
    /// The entry of the log that changed `signing` last, or else created the authority.
    pub modify_index: Index,
}

/// Parameters of the certificates that are issued, with Consul's defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signing {
    /// How long a service's certificate is valid.
    pub leaf_life: Duration,
    /// How long an intermediate CA is valid.
    pub intermediate_life: Duration,
    /// How long a root is valid that is generated from now on.
    pub root_life: Duration,
    /// Stored and returned, but without effect.
    pub state: BTreeMap<String, String>,
}

impl Default for Signing {
    fn default() -> Self {
        let hours = |hours: u64| Duration::from_secs(hours * 3600);
        let leaf_life = hours(72);
        let intermediate_life = hours(8760);
        let root_life = hours(87_600);
        Self { leaf_life, intermediate_life, root_life, state: BTreeMap::new() }
    }
}

/// The CA's settings and earlier roots. It exists once the CA was configured at `MESH_LEVEL` or later.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotation {
    /// The settings as they were written, in JSON, without a private key.
    pub config: String,
    /// Whether the settings were written with `ForceWithoutCrossSigning`.
    pub forced: bool,
    /// The active root as signed by its predecessor, in DER, or nothing. Leaves carry it, so that they are accepted by
    /// peers that have not seen the new root yet.
    pub cross_signed: Bytes,
    /// Earlier roots whose certificates may still be in use, the oldest first.
    pub retired: Vec<RetiredRoot>,
}

/// A root that no longer signs, but is still trusted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetiredRoot {
    /// The root, without its private key.
    pub root: Authority,
    /// What [`Rotation::cross_signed`] was while it was active.
    pub cross_signed: Bytes,
    /// Unix time in ms after which the leader drops it.
    pub until_ms: u64,
}

/// Omits the private key.
impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority")
            .field("trust_domain", &self.trust_domain)
            .field("not_after", &self.not_after)
            .field("create_index", &self.create_index)
            .finish_non_exhaustive()
    }
}

impl Authority {
    pub const fn is_valid_at(&self, unix_ms: u64) -> bool {
        self.not_before <= unix_ms / 1000 && unix_ms / 1000 < self.not_after
    }

    /// Whether the last tenth of its lifetime has begun.
    pub const fn is_expiring_at(&self, unix_ms: u64) -> bool {
        unix_ms / 1000 >= self.not_after - self.not_after.saturating_sub(self.not_before) / 10
    }
}
