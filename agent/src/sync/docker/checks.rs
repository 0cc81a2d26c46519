//! The two checks of an instance: the container's state, and the check that its labels define.

use super::labels::{LabelError, PortLabels};
use super::objects::State;
use lictor_base::time::parse_duration;
use lictor_catalog::Status;
use lictor_client::bodies::Span;
use lictor_client::bodies::check::CheckDefinition;
use std::net::SocketAddr;

pub(super) fn container_check_id(instance: &str) -> String {
    format!("container:{instance}")
}

/// The ID of the check that the labels define. It matches registrator's, since programs update their TTL check by it.
pub(super) fn service_check_id(instance: &str) -> String {
    format!("service:{instance}")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Health {
    Running,
    Starting,
    Unhealthy,
    Paused,
    Stopping,
    Stopped,
    Removed,
    /// The container runs, but no longer has the port or address of an instance.
    Unpublished,
    /// The engine reports a state that this release does not know.
    Unknown,
}

impl Health {
    pub(super) fn of(state: &State) -> Self {
        match state.status.as_str() {
            // Recent Podman versions keep the status `running` during a stop, and only clear this flag.
            "running" if state.running == Some(false) => Self::Stopping,
            "running" => match state.health.status.as_str() {
                "" | "none" | "healthy" => Self::Running,
                "starting" | "reset" => Self::Starting,
                "unhealthy" => Self::Unhealthy,
                _ => Self::Unknown,
            },
            "paused" => Self::Paused,
            "stopping" => Self::Stopping,
            "created" | "restarting" | "removing" | "exited" | "dead" => Self::Stopped,
            // Only Podman has these.
            "configured" | "initialized" | "stopped" => Self::Stopped,
            _ => Self::Unknown,
        }
    }

    pub(super) fn status(self) -> Status {
        if self == Self::Running { Status::Passing } else { Status::Critical }
    }

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Starting => "starting",
            Self::Unhealthy => "unhealthy",
            Self::Paused => "paused",
            Self::Stopping => "stopping",
            Self::Stopped => "stopped",
            Self::Removed => "removed",
            Self::Unpublished => "no longer at this address",
            Self::Unknown => "in an unknown state",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Http { scheme: &'static str, path: String, method: Option<String> },
    Ttl(String),
    Tcp,
    Grpc { uses_tls: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ServiceCheck {
    pub(super) kind: Kind,
    pub(super) initial_status: Option<Status>,
    interval: Option<String>,
    timeout: Option<String>,
    deregister_after: Option<String>,
    skips_verification: bool,
}

impl ServiceCheck {
    /// Reads the check that the labels define. If they define several kinds, the one that registrator would choose
    /// applies.
    pub(super) fn of(labels: PortLabels<'_>, adds_tcp: bool) -> Result<Option<Self>, LabelError> {
        let kind = if let Some(kind) = http(labels, "CHECK_HTTP", "http")? {
            kind
        } else if let Some(kind) = http(labels, "CHECK_HTTPS", "https")? {
            kind
        } else if let Some(ttl) = duration(labels, "CHECK_TTL")? {
            Kind::Ttl(ttl)
        } else if labels.is_on("CHECK_TCP") {
            Kind::Tcp
        } else if labels.is_on("CHECK_GRPC") {
            Kind::Grpc { uses_tls: labels.is_on("CHECK_GRPC_USE_TLS") }
        } else if adds_tcp && !labels.has("CHECK_TCP") {
            Kind::Tcp
        } else {
            return Ok(None);
        };
        let status = labels
            .read("CHECK_INITIAL_STATUS", "passing, warning or critical", |text| Status::parse(text).is_some())?;
        Ok(Some(Self {
            kind,
            initial_status: status.and_then(Status::parse),
            interval: duration(labels, "CHECK_INTERVAL")?,
            timeout: duration(labels, "CHECK_TIMEOUT")?,
            deregister_after: duration(labels, "CHECK_DEREGISTER_AFTER")?,
            skips_verification: labels.is_on("CHECK_TLS_SKIP_VERIFY"),
        }))
    }

    pub(super) const fn is_periodic(&self) -> bool {
        !matches!(self.kind, Kind::Ttl(_))
    }

    pub(super) fn definition(&self, target: SocketAddr) -> CheckDefinition {
        // `of` has validated the durations.
        let span =
            |text: Option<&str>| text.and_then(|text| parse_duration(text).ok()).map(Span::from).unwrap_or_default();
        let mut check = CheckDefinition::default();
        match &self.kind {
            Kind::Http { scheme, path, method } => {
                check.http = format!("{scheme}://{target}{path}");
                check.method = method.clone().unwrap_or_default();
                // A container could redirect the agent to the host's loopback, and so make it publish the response.
                check.disable_redirects = true;
            }
            Kind::Ttl(ttl) => check.ttl = span(Some(ttl)),
            Kind::Tcp => check.tcp = target.to_string(),
            Kind::Grpc { uses_tls } => {
                check.grpc = target.to_string();
                check.grpc_use_tls = *uses_tls;
            }
        }
        if self.is_periodic() {
            check.interval = span(self.interval.as_deref().or(Some("10s")));
            check.timeout = span(self.timeout.as_deref());
            check.tls_skip_verify = self.skips_verification;
        }
        check.deregister_critical_service_after = span(self.deregister_after.as_deref());
        check
    }
}

fn http(labels: PortLabels<'_>, key: &str, scheme: &'static str) -> Result<Option<Kind>, LabelError> {
    // Without the slash, a value such as `@example.com` would change the URL's host.
    let Some(path) = labels.read(key, "a path that begins with /", |text| text.starts_with('/'))? else {
        return Ok(None);
    };
    let method =
        labels.read(&format!("{key}_METHOD"), "a method such as HEAD", |text| text.parse::<http::Method>().is_ok())?;
    Ok(Some(Kind::Http { scheme, path: path.to_owned(), method: method.map(str::to_owned) }))
}

fn duration(labels: PortLabels<'_>, key: &str) -> Result<Option<String>, LabelError> {
    let text = match key {
        "CHECK_INTERVAL" | "CHECK_TTL" => labels.read(key, "a duration above zero, such as 10s", |text| {
            parse_duration(text).is_ok_and(|length| !length.is_zero())
        })?,
        _ => labels.read(key, "a duration such as 10s", |text| parse_duration(text).is_ok())?,
    };
    Ok(text.map(str::to_owned))
}
