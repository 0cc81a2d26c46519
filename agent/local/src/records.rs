//! The writes that store each kind of record. [`Local::restore`](super::Local::restore) reads them at the next start.

use super::effect::Write;
use super::record::{DrainEnd, Record, RecordKey, RecordKind, State};
use crate::checks::{CheckSpec, Placement, SpecError};
use lictor_catalog::model::CheckId;
use lictor_catalog::{Service, Status};

/// The record of a service. With `is_sidecar`, it is deregistered together with the service that it proxies.
pub fn registration(service: Service, token: String, is_sidecar: bool) -> Write {
    let id = service.id.clone();
    put(RecordKind::Service, &id, &Record::Service { service: Box::new(service), token: token.into(), is_sidecar })
}

pub fn check(spec: &CheckSpec, placement: Placement) -> Write {
    put(RecordKind::Check, &spec.id, &Record::Check { spec: Box::new(spec.clone()), placement })
}

/// The records of a sidecar's default checks.
pub fn sidecar_checks(sidecar: &Service, token: &str) -> Result<Vec<Write>, SpecError> {
    Ok(crate::sidecar::default_checks(sidecar, token)?.iter().map(|spec| check(spec, Placement::Embedded)).collect())
}

/// The record of a service's maintenance, or of the node's if the ID is empty.
pub fn maintenance(service_id: &str, reason: &str) -> Write {
    drain(service_id, reason, None)
}

pub(super) fn drain(service_id: &str, reason: &str, drain: Option<DrainEnd>) -> Write {
    let record = Record::Maintenance { service_id: service_id.to_owned(), reason: reason.to_owned(), drain };
    put(RecordKind::Check, &CheckId::maintenance_of(service_id), &record)
}

/// The last report of a TTL check, which is valid until the Unix time `expires_ms`.
pub fn ttl_state(id: String, status: Status, output: String, expires_ms: u64) -> Write {
    let state = State { id: id.clone(), status, output, expires_ms: Some(expires_ms), boot: String::new() };
    put(RecordKind::CheckState, &id, &Record::State(state))
}

pub(super) fn put(kind: RecordKind, id: &str, record: &Record) -> Write {
    Write::Put { key: RecordKey::new(kind, id), content: record.encode() }
}
