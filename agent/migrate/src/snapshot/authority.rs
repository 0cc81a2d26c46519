//! The CA of the service mesh, which Consul stores in three tables: roots, their keys, and settings.

use super::state::{BadRow, State, indexes, uuid};
use crate::report::Reason;
use lictor_api::ca::authority::{self, ImportError};
use lictor_base::json::Object;
use lictor_catalog::model::{Secret, Signing};
use lictor_catalog::store::ImportRow;
use lictor_catalog::{Authority, Index};
use serde_json::Value;
use std::collections::BTreeMap;
use uuid::Uuid;

const OLD_ROOTS: Reason = Reason::skipped("inactive CA roots", "certificates that they signed are no longer trusted");
const ACTIVE_ROOT: Reason =
    Reason::skipped("active CA roots", "lictor generates its own root; certificates of the old one are not trusted");

/// The CA's records, until all were read.
#[derive(Debug, Default)]
pub(super) struct Authorities {
    active: Option<Root>,
    /// Private keys by the certificate of their root. The IDs of these records differ between releases.
    keys: BTreeMap<String, Secret>,
    config: Option<Config>,
}

#[derive(Debug)]
struct Root {
    certificate: String,
    serial: u64,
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
enum Unusable {
    #[error("its key is held by the provider {0:?}")]
    Provider(String),
    #[error("the snapshot lacks its key or its settings")]
    Incomplete,
    #[error(transparent)]
    Import(#[from] ImportError),
}

impl Authorities {
    pub(super) fn root(state: &mut State, record: &Value) -> Result<(), BadRow> {
        let row = Object::of(record)?;
        if !row.boolean("Active")? {
            state.report.add(OLD_ROOTS, row.string("ID")?);
            return Ok(());
        }
        let serial = row.number("SerialNumber", u64::MAX)?.unwrap_or_default();
        state.authorities.active =
            Some(Root { certificate: certificate(&row)?, serial, create_index: indexes(&row)?.0 });
        Ok(())
    }

    pub(super) fn provider_state(state: &mut State, record: &Value) -> Result<(), BadRow> {
        let row = Object::of(record)?;
        state.authorities.keys.insert(certificate(&row)?, row.string("PrivateKey")?.into());
        Ok(())
    }

    pub(super) fn config(state: &mut State, record: &Value) -> Result<(), BadRow> {
        let row = Object::of(record)?;
        let (settings, default) = (Object::of(&record["Config"])?, Signing::default());
        let life =
            |name, default| settings.duration(name).ok().flatten().filter(|life| !life.is_zero()).unwrap_or(default);
        let signing = Signing {
            leaf_life: life("LeafCertTTL", default.leaf_life),
            intermediate_life: life("IntermediateCertTTL", default.intermediate_life),
            root_life: life("RootCertTTL", default.root_life),
            state: row.string_map("State")?,
        };
        let (provider, trust_domain) = (row.string("Provider")?, uuid(&row, "ClusterID")?);
        state.authorities.config = Some(Config { provider, trust_domain, signing, modify_index: indexes(&row)?.1 });
        Ok(())
    }

    /// Imports the active root, once all records were read.
    pub(super) fn finish(state: &mut State) {
        let Self { active: Some(root), keys, config } = std::mem::take(&mut state.authorities) else { return };
        match assemble(&root, &keys, config) {
            Ok(authority) => state.import.insert(ImportRow::Authority(authority)),
            Err(cause) => state.report.add(ACTIVE_ROOT, cause),
        }
    }
}

fn assemble(root: &Root, keys: &BTreeMap<String, Secret>, config: Option<Config>) -> Result<Authority, Unusable> {
    let Config { provider, trust_domain, signing, modify_index } = config.ok_or(Unusable::Incomplete)?;
    if provider != "consul" {
        return Err(Unusable::Provider(provider));
    }
    let key = keys.get(&root.certificate).ok_or(Unusable::Incomplete)?;
    let authority = authority::import(trust_domain, &root.certificate, key.reveal())?;
    let (serial, create_index) = (root.serial, root.create_index);
    Ok(Authority { serial, signing, create_index, modify_index: modify_index.max(create_index), ..authority })
}

fn certificate(row: &Object<'_>) -> Result<String, BadRow> {
    Ok(row.string("RootCert")?.trim().to_owned())
}
