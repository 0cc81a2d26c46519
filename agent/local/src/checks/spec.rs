//! The definition of a check: read from JSON and validated, with Consul's error texts.

use super::Probe;
use super::kind::Kind;
use crate::extension::InvalidPorts;
use lictor_base::json::{BadField, Object, decode_field};
use lictor_bodies::check::CheckDefinition;
use lictor_catalog::Status;
use lictor_catalog::mesh::or;
use lictor_catalog::model::{CheckId, Secret, ServiceId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::time::Duration;

/// Minimum interval between two runs.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Minimum time before a critical service is deregistered.
pub const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);
/// Default number of bytes of output to keep.
const OUTPUT_MAX: usize = 4096;

/// A check definition from the API or a configuration file, validated.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CheckSpec {
    pub id: CheckId,
    pub name: String,
    pub notes: String,
    /// Empty for a check of the node.
    pub service_id: ServiceId,
    /// The status until the first result.
    pub status: Option<Status>,
    pub token: String,
    pub kind: Kind,
    /// Zero for kinds that are not run.
    pub interval: Duration,
    /// As given; zero for the default of the kind.
    pub timeout: Duration,
    pub success_before_passing: u32,
    pub failures_before_warning: u32,
    pub failures_before_critical: u32,
    pub output_max: usize,
    /// How long its service may be critical before it is deregistered.
    pub deregister_after: Option<Duration>,
    /// Corrections made while reading.
    #[serde(skip)]
    pub warnings: Vec<String>,
}

/// Compares what is stored, so that a definition still equals itself after a restart.
impl PartialEq for CheckSpec {
    fn eq(&self, other: &Self) -> bool {
        let Self {
            id,
            name,
            notes,
            service_id,
            status,
            token,
            kind,
            interval,
            timeout,
            success_before_passing,
            failures_before_warning,
            failures_before_critical,
            output_max,
            deregister_after,
            warnings: _,
        } = self;
        *id == other.id
            && *name == other.name
            && *notes == other.notes
            && *service_id == other.service_id
            && *status == other.status
            && *token == other.token
            && *kind == other.kind
            && *interval == other.interval
            && *timeout == other.timeout
            && *success_before_passing == other.success_before_passing
            && *failures_before_warning == other.failures_before_warning
            && *failures_before_critical == other.failures_before_critical
            && *output_max == other.output_max
            && *deregister_after == other.deregister_after
    }
}

/// Why a definition was refused, in Consul's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SpecError {
    #[error("Missing service name")]
    MissingServiceName,
    #[error("Missing check name")]
    MissingCheckName,
    #[error("Bad check status")]
    BadCheckStatus,
    #[error("Status for checks must 'passing', 'warning', 'critical'")]
    BadServiceCheckStatus,
    #[error("Invalid check: {0}")]
    Check(InvalidCheck),
    #[error("Request decode failed: {}", decode_text(.0))]
    Decode(BadField),
    #[error("Invalid service address")]
    AnyAddress,
    #[error("Invalid Service Meta: {0}")]
    Meta(crate::meta::InvalidMeta),
    #[error("Invalid Weights: {0}")]
    Weights(crate::meta::InvalidWeights),
    #[error("Invalid Ports: {0}")]
    Ports(InvalidPorts),
    // The list format is that of Go's multierror.
    #[error("Validation failed: 1 error occurred:\n\t* {0}\n\n")]
    Service(crate::meta::InvalidService),
    #[error("Invalid SidecarService: {0}")]
    SidecarMeta(crate::meta::InvalidMeta),
    #[error("Invalid check: {0}")]
    Protocol(#[from] super::protocol::InvalidProtocol),
}

/// What is wrong with a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidCheck {
    #[error("Interval and TTL cannot both be specified")]
    IntervalAndTtl,
    #[error("Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks")]
    NoInterval,
    #[error("Interval cannot be set for Alias checks")]
    AliasInterval,
    // The doubled "be" is Consul's.
    #[error("TTL must be not be set for Alias checks")]
    AliasTtl,
    #[error("TTL must be > 0 for TTL checks")]
    NoTtl,
    #[error("MaxOutputMaxSize must be positive")]
    NegativeOutput,
    #[error("FailuresBeforeWarning can't be higher than FailuresBeforeCritical")]
    WarningAfterCritical,
}

impl From<BadField> for SpecError {
    fn from(bad: BadField) -> Self {
        Self::Decode(bad)
    }
}

impl From<InvalidCheck> for SpecError {
    fn from(invalid: InvalidCheck) -> Self {
        Self::Check(invalid)
    }
}

/// The text for a bad duration is exactly that of Go's decoder, because clients compare it.
fn decode_text(bad: &BadField) -> String {
    match bad {
        BadField::Duration { source, .. } => source.to_string(),
        other => other.to_string(),
    }
}

impl CheckSpec {
    /// Reads one check definition, from a request's body or a configuration file's block: every field of
    /// Consul's check definition in every spelling, validated as Consul does.
    ///
    /// # Errors
    /// [`SpecError`]; its text is what the API answers with 400.
    pub fn parse(definition: &Value) -> Result<Self, SpecError> {
        let given: CheckDefinition = Object::decode(definition)?;
        if given.name.is_empty() {
            return Err(SpecError::MissingCheckName);
        }
        let mut spec = Self::read(given, SpecError::BadCheckStatus)?;
        if spec.id.is_empty() {
            spec.id = spec.name.as_str().into();
        }
        spec.sign_warnings();
        Ok(spec)
    }

    /// Puts the check's id before its warnings, once it has one.
    pub(crate) fn sign_warnings(&mut self) {
        for warning in &mut self.warnings {
            *warning = format!("check {:?}: {warning}", &*self.id);
        }
    }

    /// Reads a check inside a service's definition. Its id and name may be left out; the service fills them in.
    #[doc(hidden)]
    pub fn parse_inner(definition: &Value) -> Result<Self, SpecError> {
        Self::from_inner(Object::decode(definition)?)
    }

    pub(crate) fn from_inner(given: CheckDefinition) -> Result<Self, SpecError> {
        Self::read(given, SpecError::BadServiceCheckStatus)
    }

    fn read(given: CheckDefinition, bad_status: SpecError) -> Result<Self, SpecError> {
        let status = match given.status.as_str() {
            "" => None,
            word => Some(Status::parse(word).ok_or(bad_status)?),
        };
        let mut interval = given.interval.or_zero();
        let kind = kind_of(Kind::of(given.clone())?, interval, given.ttl.or_zero())?.with_expect(given.expect)?;
        let output_max = output_max(&given.output_max_size)?;
        let failures_before_critical = given.failures_before_critical;
        let failures_before_warning = match given.failures_before_warning {
            0 => failures_before_critical,
            number => number,
        };
        if failures_before_warning > failures_before_critical {
            return Err(InvalidCheck::WarningAfterCritical.into());
        }
        let mut warnings = Vec::new();
        if interval > Duration::ZERO && interval < INTERVAL_MIN {
            warnings.push("Interval is below 1s, raised to 1s".to_owned());
            interval = INTERVAL_MIN;
        }
        warnings.extend(kind.definition_problem().map(|doubt| format!("it cannot pass: {doubt}")));
        let mut deregister_after = given.deregister_critical_service_after.non_zero();
        if deregister_after.is_some_and(|span| span < DEREGISTER_AFTER_MIN) {
            warnings.push("DeregisterCriticalServiceAfter is below the minimum, raised to 1m0s".to_owned());
            deregister_after = Some(DEREGISTER_AFTER_MIN);
        }
        Ok(Self {
            id: or(&given.check_id, &given.id).into(),
            name: given.name,
            notes: given.notes,
            service_id: given.service_id.into(),
            status,
            token: given.token,
            kind,
            interval,
            timeout: given.timeout.or_zero(),
            success_before_passing: given.success_before_passing,
            failures_before_warning,
            failures_before_critical,
            output_max,
            deregister_after,
            warnings,
        })
    }

    /// What one run does; `None` for kinds that are not run.
    #[must_use]
    pub fn probe(&self, output_max: usize) -> Option<Probe> {
        match &self.kind {
            // Those of this agent's own services follow them at once; the catalog knows the others.
            Kind::Alias { node, service } if !node.is_empty() => Some(Probe::Alias {
                node: node.clone(),
                service: service.clone(),
                token: Secret::from(self.token.clone()),
            }),
            kind => kind.probe(self.run_timeout(), output_max),
        }
    }

    /// Maximum duration of one run.
    #[must_use]
    pub(crate) fn run_timeout(&self) -> Duration {
        if self.timeout.is_zero() { self.kind.default_timeout() } else { self.timeout }
    }
}

/// The kind, if interval and TTL fit it; checked in Consul's order.
fn kind_of(kind: Option<Kind>, interval: Duration, ttl: Duration) -> Result<Kind, SpecError> {
    if !interval.is_zero() && !ttl.is_zero() {
        return Err(InvalidCheck::IntervalAndTtl.into());
    }
    match kind {
        Some(Kind::Alias { .. }) if !interval.is_zero() => Err(InvalidCheck::AliasInterval.into()),
        Some(Kind::Alias { .. }) if !ttl.is_zero() => Err(InvalidCheck::AliasTtl.into()),
        Some(kind @ Kind::Alias { .. }) => Ok(kind),
        Some(_) if interval.is_zero() => Err(InvalidCheck::NoInterval.into()),
        Some(kind) => Ok(kind),
        None if ttl.is_zero() => Err(InvalidCheck::NoTtl.into()),
        None => Ok(Kind::Ttl(ttl)),
    }
}

/// Bytes of output to keep. A negative size has its own error text; zero means the default.
fn output_max(given: &Value) -> Result<usize, SpecError> {
    if given.as_i64().is_some_and(|size| size < 0) {
        return Err(InvalidCheck::NegativeOutput.into());
    }
    // At most 1 MiB per check, regardless of the agent's own limit: the catalog is no place for more.
    let size = decode_field::<u64>("OutputMaxSize", given)?.min(1 << 20);
    Ok(if size == 0 { OUTPUT_MAX } else { usize::try_from(size).expect("bounded just above") })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn refused(body: &Value) -> String {
        CheckSpec::parse(body).expect_err("refused").to_string()
    }

    #[test]
    fn every_field_is_read_in_both_spellings() {
        let camel = json!({"ID": "a", "Name": "n", "Notes": "o", "ServiceID": "s", "Status": "warning", "Token": "t",
            "Interval": "10s", "Timeout": 1_000_000_000, "HTTP": "http://x", "SuccessBeforePassing": 2,
            "FailuresBeforeCritical": 3, "OutputMaxSize": 10, "DeregisterCriticalServiceAfter": "2m"});
        let snake = json!({"id": "a", "name": "n", "notes": "o", "service_id": "s", "status": "warning", "token": "t",
            "interval": "10s", "timeout": "1s", "http": "http://x", "success_before_passing": 2,
            "failures_before_critical": 3, "output_max_size": 10, "deregister_critical_service_after": "2m"});
        let spec = CheckSpec::parse(&camel).unwrap();
        assert_eq!(spec, CheckSpec::parse(&snake).unwrap());
        assert_eq!((&*spec.id, &*spec.service_id, spec.status), ("a", "s", Some(Status::Warning)));
        assert_eq!(
            (spec.success_before_passing, spec.failures_before_warning, spec.failures_before_critical),
            (2, 3, 3)
        );
        assert_eq!((spec.output_max, spec.deregister_after), (10, Some(Duration::from_secs(120))));
        assert_eq!((spec.interval, spec.run_timeout()), (Duration::from_secs(10), Duration::from_secs(1)));
        let ttl = CheckSpec::parse(&json!({"Name": "beat", "TTL": "15s"})).unwrap();
        assert_eq!((&*ttl.id, &ttl.kind), ("beat", &Kind::Ttl(Duration::from_secs(15))));
        assert_eq!(ttl.output_max, 4096);
    }

    #[test]
    fn refusals_use_consuls_words() {
        for (body, text) in [
            (json!({"TTL": "1s"}), "Missing check name"),
            (json!({}), "Missing check name"),
            (json!({"Name": "a", "TTL": "1s", "Status": "good"}), "Bad check status"),
            (json!({"Name": "a", "TTL": "nope"}), "Request decode failed: time: invalid duration \"nope\""),
            (
                json!({"Name": "a", "HTTP": "x", "Interval": "1s", "TTL": "1s"}),
                "Invalid check: Interval and TTL cannot both be specified",
            ),
            (
                json!({"Name": "a", "HTTP": "x"}),
                "Invalid check: Interval must be > 0 for Script, HTTP, H2PING, TCP, UDP or OSService checks",
            ),
            (
                json!({"Name": "a", "AliasService": "x", "Interval": "1s"}),
                "Invalid check: Interval cannot be set for Alias checks",
            ),
            (
                json!({"Name": "a", "AliasService": "x", "TTL": "1s"}),
                "Invalid check: TTL must be not be set for Alias checks",
            ),
            (json!({"Name": "a"}), "Invalid check: TTL must be > 0 for TTL checks"),
            (
                json!({"Name": "a", "TTL": "1s", "OutputMaxSize": -1}),
                "Invalid check: MaxOutputMaxSize must be positive",
            ),
            (
                json!({"Name": "a", "TTL": "1s", "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 1}),
                "Invalid check: FailuresBeforeWarning can't be higher than FailuresBeforeCritical",
            ),
            (json!([]), "Request decode failed: expected a JSON object, got a list"),
            (json!({"Name": 1, "TTL": "1s"}), "Request decode failed: Name: expected a string, got a number"),
            // Even if the check is of another kind.
            (
                json!({"Name": "a", "TTL": "1s", "Method": 1}),
                "Request decode failed: Method: expected a string, got a number",
            ),
            (
                json!({"Name": "a", "TTL": "1s", "TCPUseTLS": "no"}),
                "Request decode failed: TCPUseTLS: expected a boolean, got a string",
            ),
            (
                json!({"Name": "a", "TTL": "1s", "Header": {"x": [1]}}),
                "Request decode failed: x: expected a list of strings, got a number",
            ),
        ] {
            assert_eq!(refused(&body), text, "{body}");
        }
    }

    #[test]
    fn too_short_spans_are_raised_and_said() {
        let spec = CheckSpec::parse(
            &json!({"Name": "a", "TCP": "x:1", "Interval": "10ms", "DeregisterCriticalServiceAfter": "1s"}),
        )
        .unwrap();
        assert_eq!((spec.interval, spec.deregister_after), (INTERVAL_MIN, Some(DEREGISTER_AFTER_MIN)));
        assert_eq!(spec.warnings.len(), 2);
    }

    #[test]
    fn a_definition_survives_the_disk() {
        let spec = CheckSpec::parse(&json!({"Name": "a", "Args": ["x", "y"], "Interval": "1.5s"})).unwrap();
        let text = serde_json::to_string(&spec).unwrap();
        assert_eq!(serde_json::from_str::<CheckSpec>(&text).unwrap(), spec);
    }
}
