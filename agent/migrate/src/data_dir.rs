//! The registrations in the data directory of a Consul agent: one JSON file for each service, check and TTL status.

use crate::repair::{cause, read_service, repair};
use lictor_api::http::registration;
use lictor_base::json::{BadField, Object};
use lictor_catalog::Status;
use lictor_catalog::model::CheckId;
use lictor_local::checks::{CheckSpec, Placement, SpecError};
use lictor_local::{Write, records};
use serde_json::Value;

/// A folder of the data directory. Its files are named by hashes, which differ between releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Folder {
    Services,
    Checks,
    CheckStates,
}

/// Why a file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file is not valid JSON. The message omits the parser's text, which may quote a token.
    #[error("it is not valid JSON from line {}, column {} on; register again what it held", .0.line(), .0.column())]
    Json(#[from] serde_json::Error),
    #[error("{0}; register again what it held")]
    Field(#[from] BadField),
    #[error("{}; register the service again", cause(.0))]
    Service(#[from] registration::Bad),
    #[error("{}; register the check again", cause(.0))]
    Check(#[from] SpecError),
    #[error("it has no ID; register again what it held")]
    NoId,
    #[error("the check {0:?} has no definition; register it again")]
    NoDefinition(CheckId),
}

impl Folder {
    pub const ALL: [Self; 3] = [Self::Services, Self::Checks, Self::CheckStates];

    /// The folder's path, relative to the data directory.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Services => "services",
            Self::Checks => "checks",
            Self::CheckStates => "checks/state",
        }
    }

    /// Converts a file into records, its own first. Records from a later folder in `ALL` replace them.
    pub fn records(self, content: &[u8]) -> Result<Vec<Write>, FileError> {
        let mut value: Value = serde_json::from_slice(content)?;
        repair(&mut value);
        let file = Object::of(&value)?;
        match self {
            Self::Services => service(&file),
            Self::Checks => Ok(vec![check(&file)?]),
            Self::CheckStates => Ok(vec![state(&file)?]),
        }
    }
}

fn service(file: &Object<'_>) -> Result<Vec<Write>, FileError> {
    // The oldest Consul releases stored the service at the top level, instead of under `Service`.
    let service = read_service(&file.object("Service").ok().flatten().unwrap_or(*file))?;
    if service.id.is_empty() || service.name.is_empty() {
        return Err(FileError::NoId);
    }
    let token = file.string("Token")?;
    let is_sidecar = file.boolean("LocallyRegisteredAsSidecar")?;
    // A sidecar's default checks have no files: Consul recreates the checks at each start, and deletes their files.
    let mut writes = if is_sidecar { records::sidecar_checks(&service, &token)? } else { Vec::new() };
    writes.insert(0, records::registration(service, token, is_sidecar));
    Ok(writes)
}

/// Converts a check's file. Whatever its `Source`, a script then needs `enable_script_checks`, as if set over HTTP.
fn check(file: &Object<'_>) -> Result<Write, FileError> {
    let row = file.object("Check")?.ok_or(FileError::NoId)?;
    let id = CheckId::from(id(&row)?);
    let service_id = row.string("ServiceID")?;
    let Some(definition) = file.get("ChkType") else {
        if id == CheckId::maintenance_of(&service_id) {
            return Ok(records::maintenance(&service_id, &row.string("Notes")?));
        }
        return Err(FileError::NoDefinition(id));
    };

    let spec = CheckSpec {
        id,
        name: row.string("Name")?,
        notes: row.string("Notes")?,
        service_id: service_id.into(),
        // The stored status is dropped, since it was only valid at the time of the registration.
        status: None,
        token: file.string("Token")?,
        ..CheckSpec::parse_inner(definition)?
    };

    // Consul writes an unset duration as "0s" only for a check that was registered on its own.
    let is_standalone = spec.service_id.is_empty() || row.string("Interval")? == "0s" || row.string("Timeout")? == "0s";
    Ok(records::check(&spec, if is_standalone { Placement::Standalone } else { Placement::Embedded }))
}

fn state(file: &Object<'_>) -> Result<Write, FileError> {
    let status = Status::parse(&file.string("Status")?).unwrap_or_default();
    let expires_ms = file.number("Expires", u64::MAX)?.unwrap_or_default().saturating_mul(1000);
    Ok(records::ttl_state(id(file)?, status, file.string("Output")?, expires_ms))
}

fn id(object: &Object<'_>) -> Result<String, FileError> {
    Some(object.string("CheckID")?).filter(|id| !id.is_empty()).ok_or(FileError::NoId)
}
