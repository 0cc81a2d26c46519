//! The rows by which the gateways of one name share certificates from ACME CAs. Only the primary datacenter has them.
//!
//! The gateways decide what a row contains. The store only orders their writes, and shows the keys to no other reader.
//! Dates are the CA's, in seconds since 1970.

use crate::model::{Index, Secret};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The feature level of these rows.
pub const ACME_LEVEL: u32 = 18;
/// The directory of Let's Encrypt, which is the default CA.
pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

/// One host at one CA, or the account there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AcmeRow {
    /// The URL of the CA's directory.
    pub directory: String,
    /// The host; empty in the row of the account.
    pub host: String,
    /// The number of writes so far. A write must raise it by one.
    pub version: u64,
    /// The date of the last write by a gateway.
    pub written_at: u64,
    /// The account, in its own row.
    pub account: Option<AcmeAccount>,
    /// The last certificate.
    pub certificate: Option<AcmeCertificate>,
    /// A random number of the gateway that works on the host. It lapses unless that gateway keeps writing the row.
    pub claim: Option<u64>,
    /// The number of claims since the last certificate.
    pub attempts: u32,
    /// The order in progress, which any gateway can resume.
    pub order: Option<AcmeOrder>,
    /// The dates of the recent orders, which count against the CA's limits.
    pub ordered_at: Vec<u64>,
    /// Why the last attempt has failed.
    pub failure: Option<AcmeFailure>,
    /// The index of the last change. A write ignores it.
    pub modify_index: Index,
}

/// An account at a CA.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AcmeAccount {
    /// The account's URL, with its private key, in JSON.
    pub credentials: Secret,
    /// The account's contact address; may be empty.
    pub contact: String,
}

/// A certificate for one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AcmeCertificate {
    /// The certificate and its intermediates, in PEM.
    pub chain: String,
    /// The private key, in PEM.
    pub key: Secret,
    /// The start and the end of its validity.
    pub validity: (u64, u64),
}

/// An order that has no certificate yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AcmeOrder {
    /// The order's address at the CA.
    pub location: String,
    /// The private key of the coming certificate, in PEM.
    pub key: Secret,
    /// The response to the HTTP-01 challenge, which begins with its token and a dot. Empty until that is known.
    pub key_authorization: String,
}

/// A failed attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AcmeFailure {
    /// The cause, in the CA's words if it has any.
    pub cause: String,
    /// The seconds from the row's last write to the next attempt.
    pub delay: u64,
}

/// The rows of one gateway that have changed since an index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AcmeChanges {
    /// The changed rows.
    pub rows: Vec<Arc<AcmeRow>>,
    /// The [`checksum`] of all its rows. A reader that has another one has missed a removal or a restore.
    pub checksum: u64,
    /// The feature level of the primary datacenter.
    pub feature_level: u32,
}

/// A number that changes with any of the rows.
pub fn checksum<'a>(rows: impl Iterator<Item = &'a AcmeRow>) -> u64 {
    rows.fold(0, |sum, row| sum.wrapping_add(row.modify_index.0))
}

impl AcmeRow {
    /// The row for a reader that is not the gateway.
    pub(crate) fn without_keys(&self) -> Self {
        let validity = self.certificate.as_ref().map(|certificate| certificate.validity);
        let certificate = validity.map(|validity| AcmeCertificate { validity, ..AcmeCertificate::default() });
        Self { account: None, certificate, order: None, ..self.clone() }
    }
}
