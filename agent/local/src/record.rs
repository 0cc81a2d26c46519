//! Local state on disk: one record per service, check and check status, so that damage to one loses only one.
//!
//! A record is a line of text with the format number and a CRC32C, then a line of JSON. The runtime writes it
//! atomically and durably.

use super::ports::AssignedPorts;
use super::service_state::ServiceState;
use crate::checks::{CheckSpec, Placement};
use lictor_catalog::model::{Secret, folded};
use lictor_catalog::{Service, Status};
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_json::value::RawValue;

const FORMAT: u32 = 1;
const MAGIC: &str = "lictor-record";

/// What a record of the local state on disk holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordKind {
    Service,
    Check,
    /// The last status of a check. Losing it costs a flap, not a registration.
    CheckState,
    /// The ports that the agent has assigned.
    Ports,
    /// A service's tags from the catalog, and whether the servers have denied its registration.
    ServiceState,
}

/// Identifies a record by its kind and id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordKey {
    pub kind: RecordKind,
    /// The ID in lower case, because IDs are compared regardless of case.
    id: String,
}

impl RecordKey {
    pub fn new(kind: RecordKind, id: &str) -> Self {
        Self { kind, id: folded(id).into_owned() }
    }

    /// The unique name of the record.
    pub fn name(&self) -> String {
        let kind = match self.kind {
            RecordKind::Service => "service",
            RecordKind::Check => "check",
            RecordKind::CheckState => "state",
            RecordKind::Ports => "ports",
            RecordKind::ServiceState => "service-state",
        };
        format!("{kind}/{}", self.id)
    }
}

/// The content of a record.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum Record {
    Service {
        service: Box<Service>,
        token: Secret,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_sidecar: bool,
    },
    #[serde(deserialize_with = "read_check")]
    Check {
        #[serde(flatten)]
        spec: Box<CheckSpec>,
        #[serde(skip_serializing_if = "Placement::is_embedded")]
        placement: Placement,
    },
    Maintenance {
        service_id: String,
        reason: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        drain: Option<DrainEnd>,
    },
    State(State),
    Ports(AssignedPorts),
    ServiceState(ServiceState),
}

/// When a drain ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum DrainEnd {
    OnRequest,
    /// At this Unix time in ms.
    At(u64),
}

/// Reads a check and its placement. Parses the object twice, since `flatten` would buffer several times its size.
fn read_check<'de, D: Deserializer<'de>>(deserializer: D) -> Result<(Box<CheckSpec>, Placement), D::Error> {
    #[derive(Deserialize)]
    struct Extension {
        #[serde(default)]
        placement: Placement,
    }
    let json = <&RawValue>::deserialize(deserializer)?.get();
    let Extension { placement } = serde_json::from_str(json).map_err(de::Error::custom)?;
    Ok((serde_json::from_str(json).map_err(de::Error::custom)?, placement))
}

/// The last known status of a check.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) id: String,
    pub(super) status: Status,
    pub(super) output: String,
    /// Unix time until which the last report of a TTL check is valid; `None` once it has expired.
    pub(super) expires_ms: Option<u64>,
    /// The boot in which the status was seen: after a reboot, results of probes mean nothing.
    pub(super) boot: String,
}

/// A record that cannot be used. It is left in place until another one with the same name is written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordDecodeError {
    #[error("it is not a record of this agent, or its first line is damaged")]
    Header,
    #[error(
        "it has format {0}, this release reads format {FORMAT}: start the release that wrote it, or register again"
    )]
    Format(u32),
    #[error("its checksum does not match: it is damaged; register again what it held")]
    Checksum,
    #[error("it does not decode ({0}); register again what it held")]
    Body(String),
}

impl Record {
    pub(super) fn encode(&self) -> Vec<u8> {
        let body = serde_json::to_string(self).expect("records are plain values with string keys");
        format!("{MAGIC} {FORMAT} {:08x}\n{body}\n", crc32c::crc32c(body.as_bytes())).into_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, RecordDecodeError> {
        let text = str::from_utf8(bytes).map_err(|_not_text: std::str::Utf8Error| RecordDecodeError::Header)?;
        let (header, body) = text.split_once('\n').ok_or(RecordDecodeError::Header)?;
        let body = body.strip_suffix('\n').ok_or(RecordDecodeError::Checksum)?;
        let fields: Vec<&str> = header.split(' ').collect();
        let [MAGIC, format, sum] = fields[..] else { return Err(RecordDecodeError::Header) };
        let format = format.parse().map_err(|_not_number: std::num::ParseIntError| RecordDecodeError::Header)?;
        if format != FORMAT {
            return Err(RecordDecodeError::Format(format));
        }
        if u32::from_str_radix(sum, 16) != Ok(crc32c::crc32c(body.as_bytes())) {
            return Err(RecordDecodeError::Checksum);
        }
        serde_json::from_str(body).map_err(|error| RecordDecodeError::Body(error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> Record {
        Record::State(State {
            id: "web".to_owned(),
            status: Status::Warning,
            output: "so so\n".to_owned(),
            expires_ms: Some(7),
            boot: "b".to_owned(),
        })
    }

    #[test]
    fn a_stored_record_of_format_one_still_reads() {
        let stored = "lictor-record 1 99d516d2\n{\"State\":{\"id\":\"web\",\"status\":\"Warning\",\"output\":\"so so\\n\",\"expires_ms\":7,\"boot\":\"b\"}}\n";
        assert_eq!(Record::decode(stored.as_bytes()), Ok(state()));
        assert_eq!(state().encode(), stored.as_bytes());
    }

    #[test]
    fn stored_maintenance_and_drains_still_read() {
        for (stored, drain) in [
            (r#"{"Maintenance":{"service_id":"web","reason":"r"}}"#, None),
            (r#"{"Maintenance":{"service_id":"web","reason":"r","drain":"OnRequest"}}"#, Some(DrainEnd::OnRequest)),
            (r#"{"Maintenance":{"service_id":"web","reason":"r","drain":{"At":7}}}"#, Some(DrainEnd::At(7))),
        ] {
            let record = Record::Maintenance { service_id: "web".to_owned(), reason: "r".to_owned(), drain };
            assert_eq!(serde_json::to_string(&record).unwrap(), stored);
            assert_eq!(serde_json::from_str::<Record>(stored).unwrap(), record);
        }
    }

    #[test]
    fn a_stored_sidecar_still_reads() {
        let service = serde_json::to_string(&Service::default()).unwrap();
        for (field, is_sidecar) in [("", false), (r#","is_sidecar":true"#, true)] {
            let stored = format!(r#"{{"Service":{{"service":{service},"token":"t"{field}}}}}"#);
            let record = Record::Service { service: Box::default(), token: "t".to_owned().into(), is_sidecar };
            assert_eq!(serde_json::to_string(&record).unwrap(), stored);
            assert_eq!(serde_json::from_str::<Record>(&stored).unwrap(), record);
        }
    }

    #[test]
    fn stored_ports_still_read() {
        let stored = r#"{"Ports":{"sidecars":{"p":21000},"checks":{"c":21500},"inheriting":["p"]}}"#;
        let record = Record::Ports(AssignedPorts {
            sidecars: [("p".into(), 21000)].into(),
            checks: [("c".into(), 21500)].into(),
            inheriting: ["p".into()].into(),
        });
        assert_eq!(serde_json::to_string(&record).unwrap(), stored);
        assert_eq!(serde_json::from_str::<Record>(stored).unwrap(), record);
    }

    #[test]
    fn damage_is_told_from_age() {
        let good = state().encode();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 0x04;
            assert!(Record::decode(&bad).is_err(), "byte {at} was changed");
            assert!(Record::decode(&good[..at]).is_err(), "cut at {at}");
        }
        let newer = String::from_utf8(good).unwrap().replacen("record 1", "record 2", 1);
        assert_eq!(Record::decode(newer.as_bytes()), Err(RecordDecodeError::Format(2)));
    }

    #[test]
    fn names_tell_kinds_and_ids_apart() {
        let name = |kind, id| RecordKey::new(kind, id).name();
        assert_eq!(name(RecordKind::Service, "Web-1"), "service/web-1");
        assert_eq!(name(RecordKind::Check, "service:a"), "check/service:a");
        assert_ne!(name(RecordKind::Check, "a"), name(RecordKind::CheckState, "a"));
    }

    #[test]
    fn a_check_without_a_placement_still_reads() {
        let spec = CheckSpec::parse(&serde_json::json!({"Name": "a", "HTTP": "http://a", "Interval": "1s"})).unwrap();
        let stored = serde_json::json!({"Check": spec}).to_string();
        let record = Record::Check { spec: Box::new(spec), placement: Placement::Embedded };
        assert_eq!(serde_json::from_str::<Record>(&stored).unwrap(), record);
    }
}
