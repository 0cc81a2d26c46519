//! The CA of the service mesh, which Consul stores in three tables: roots, their keys, and settings.

use super::state::{RowError, State, indexes, uuid};
use crate::report::Reason;
use lictor_api::ca::authority::{self, ImportError, der};
use lictor_api::http::wire::read_rfc3339;
use lictor_base::json::Object;
use lictor_catalog::model::{RetiredRoot, Rotation, Secret, Signing};
use lictor_catalog::store::ImportRow;
use lictor_catalog::{Authority, Index};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

const ACTIVE_ROOT: Reason =
    Reason::skipped("active CA roots", "lictor generates its own root; certificates of the old one are not trusted");

const VAULT_ROOT: Reason = Reason::skipped(
    "active CA roots",
    "a root in Vault stays in use if the servers have Vault's settings and this trust domain",
);

const PRIMARY_ROOT: Reason = Reason::changed(
    "CA roots of a secondary datacenter",
    "the root comes from the primary once replication has started; without a primary, lictor generates another, and \
     all certificates must be replaced",
);

/// The CA's records, which are collected until the whole snapshot has been read.
#[derive(Debug, Default)]
pub(super) struct Authorities {
    active: Option<Root>,
    inactive: Vec<Root>,
    /// Private keys by the certificate of their root. The IDs of these records differ between releases.
    keys: BTreeMap<String, Secret>,
    /// The roots that have signed an intermediate for this datacenter, which only a secondary has.
    primary_roots: BTreeSet<String>,
    config: Option<Config>,
}

#[derive(Debug)]
struct Root {
    certificate: String,
    /// This root's certificate as cross-signed by the previous root, in PEM; empty if there is none.
    cross_signed: String,
    serial: u64,
    /// When this root was replaced, as Unix time in ms.
    replaced_ms: u64,
    create_index: Index,
}

#[derive(Debug)]
struct Config {
    provider: String,
    trust_domain: Uuid,
    signing: Signing,
    modify_index: Index,
}

#[derive(Debug, thiserror::Error)]
enum UnusableRootError {
    #[error("its key is held by the provider {0:?}")]
    Provider(String),
    #[error("set connect.ca_config.cluster_id to {0}, or all identities change")]
    Vault(Uuid),
    #[error("the snapshot lacks its key or its settings")]
    Incomplete,
    #[error(transparent)]
    Import(#[from] ImportError),
}

impl Authorities {
    pub(super) fn root(state: &mut State, record: &Value) -> Result<(), RowError> {
        let row = Object::of(record)?;
        let root = Root {
            certificate: certificate(&row)?,
            cross_signed: record["IntermediateCerts"][0].as_str().unwrap_or_default().to_owned(),
            serial: row.number("SerialNumber", u64::MAX)?.unwrap_or_default(),
            replaced_ms: read_rfc3339(&row.string("RotatedOutAt")?).unwrap_or_default(),
            create_index: indexes(&row)?.0,
        };
        match row.boolean("Active")? {
            true => state.authorities.active = Some(root),
            false => state.authorities.inactive.push(root),
        }
        Ok(())
    }

    pub(super) fn provider_state(state: &mut State, record: &Value) -> Result<(), RowError> {
        let row = Object::of(record)?;
        state.authorities.keys.insert(certificate(&row)?, row.string("PrivateKey")?.into());
        if !row.string("IntermediateCert")?.is_empty() {
            state.authorities.primary_roots.insert(certificate(&row)?);
        }
        Ok(())
    }

    pub(super) fn config(state: &mut State, record: &Value) -> Result<(), RowError> {
        let row = Object::of(record)?;
        let settings = Object::of(&record["Config"])?;
        let default = Signing::default();
        let life =
            |name, default| settings.duration(name).ok().flatten().filter(|life| !life.is_zero()).unwrap_or(default);
        let signing = Signing {
            leaf_life: life("LeafCertTTL", default.leaf_life),
            intermediate_life: life("IntermediateCertTTL", default.intermediate_life),
            root_life: life("RootCertTTL", default.root_life),
            state: row.string_map("State")?,
        };
        let provider = row.string("Provider")?;
        let trust_domain = uuid(&row, "ClusterID")?;
        state.authorities.config = Some(Config { provider, trust_domain, signing, modify_index: indexes(&row)?.1 });
        Ok(())
    }

    /// Imports the roots, once all records were read.
    pub(super) fn finish(state: &mut State) {
        let Self { active: Some(root), mut inactive, keys, primary_roots, config } =
            std::mem::take(&mut state.authorities)
        else {
            return;
        };
        let authority = match assemble(&root, &keys, config) {
            Ok(authority) => authority,
            Err(_) if primary_roots.contains(&root.certificate) => return state.report.add(PRIMARY_ROOT, ""),
            Err(cause @ UnusableRootError::Vault(_)) => return state.report.add(VAULT_ROOT, cause),
            Err(cause) => return state.report.add(ACTIVE_ROOT, cause),
        };
        inactive.sort_by_key(|old| old.replaced_ms);
        let retired: Vec<_> = inactive.iter().filter_map(|old| old.retired(&authority)).collect();
        if !retired.is_empty() {
            let config = String::new();
            let cross_signed = der(&root.cross_signed);
            state.import.insert(ImportRow::Rotation(Rotation { config, forced: false, cross_signed, retired }));
        }
        state.import.insert(ImportRow::Authority(authority));
    }
}

impl Root {
    /// Converts a replaced root, which stays trusted for as long as Consul would have kept it: twice the lifetime of a
    /// leaf certificate.
    fn retired(&self, active: &Authority) -> Option<RetiredRoot> {
        let Self { serial, create_index, .. } = *self;
        let root = authority::without_key(active.trust_domain, &self.certificate)?;
        Some(RetiredRoot {
            root: Authority { serial, create_index, modify_index: create_index, ..root },
            cross_signed: der(&self.cross_signed),
            until_ms: self.replaced_ms.saturating_add(active.signing.leaf_life.as_secs().saturating_mul(2000)),
        })
    }
}

fn assemble(
    root: &Root,
    keys: &BTreeMap<String, Secret>,
    config: Option<Config>,
) -> Result<Authority, UnusableRootError> {
    let Config { provider, trust_domain, signing, modify_index } = config.ok_or(UnusableRootError::Incomplete)?;
    if provider == "vault" {
        return Err(UnusableRootError::Vault(trust_domain));
    }
    if provider != "consul" {
        return Err(UnusableRootError::Provider(provider));
    }
    let key = keys.get(&root.certificate).ok_or(UnusableRootError::Incomplete)?;
    let authority = authority::import(trust_domain, &root.certificate, key.reveal())?;
    let serial = root.serial;
    let create_index = root.create_index;
    Ok(Authority { serial, signing, create_index, modify_index: modify_index.max(create_index), ..authority })
}

fn certificate(row: &Object<'_>) -> Result<String, RowError> {
    Ok(row.string("RootCert")?.trim().to_owned())
}
