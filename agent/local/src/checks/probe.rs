//! Plain values for one run of a check (a probe), its outcome, and the status that results.

use super::capture::CapturedOutput;
use super::kind::TlsOptions;
use lictor_catalog::Status;
use lictor_catalog::health::Contact;
use lictor_catalog::model::Secret;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// One run of a check, to be executed by the runtime. Every probe ends with an [`Outcome`], at the latest shortly after
/// its timeout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Probe {
    Http {
        url: String,
        method: String,
        headers: BTreeMap<String, Vec<String>>,
        body: String,
        tls: TlsOptions,
        /// Whether to follow redirects, up to ten.
        follow_redirects: bool,
        timeout: Duration,
        /// Maximum number of bytes kept from the end of the answer's body.
        output_max: usize,
        expect: Option<Expectation>,
    },
    Tcp {
        address: String,
        /// The options for a TLS handshake; `None` for plain TCP.
        tls: Option<TlsOptions>,
        timeout: Duration,
        expect: Option<Expectation>,
        /// The URL of a database, if it has a password.
        login: Option<Secret>,
    },
    /// Asks a service for its health (`grpc.health.v1`).
    Grpc {
        address: String,
        /// The name of the gRPC service; empty for the server as a whole.
        service: String,
        tls: Option<TlsOptions>,
        timeout: Duration,
    },
    /// A program inside a container.
    Docker {
        container: String,
        args: Vec<String>,
        timeout: Duration,
        output_max: usize,
    },
    /// An HTTP/2 ping.
    H2ping {
        address: String,
        tls: Option<TlsOptions>,
        timeout: Duration,
    },
    /// Looks into the catalog for the checks of another node, or of a service there.
    Alias {
        node: String,
        /// The ID of the service; empty to follow only the node's checks.
        service: String,
        /// The token with which the checks are read.
        token: Secret,
    },
    Udp {
        address: String,
        timeout: Duration,
    },
    Script {
        args: Vec<String>,
        timeout: Duration,
        output_max: usize,
    },
    /// An ICMP echo.
    Ping {
        host: String,
        timeout: Duration,
    },
    /// Asks the service control manager of Windows for the state of a service.
    WindowsService {
        name: String,
        timeout: Duration,
    },
    /// Fails at once, with this mistake in the check's definition.
    Invalid(String),
}

/// A regular expression that a body or a greeting must match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expectation {
    pub pattern: String,
    /// The service of the check. Services take turns at matching, so that one cannot delay the others.
    pub service: Arc<str>,
}

impl Probe {
    /// Adds a pattern to an HTTP or TCP probe. No other kind may have one.
    #[must_use]
    pub fn expecting(mut self, pattern: &str) -> Self {
        if let Self::Http { expect, .. } | Self::Tcp { expect, .. } = &mut self {
            *expect = Some(Expectation { pattern: pattern.to_owned(), service: Arc::default() });
        }
        self
    }

    pub const fn expectation(&self) -> Option<&Expectation> {
        match self {
            Self::Http { expect, .. } | Self::Tcp { expect, .. } => expect.as_ref(),
            _ => None,
        }
    }

    /// Sets the service whose turn at matching this probe's pattern uses.
    pub(super) fn charge_to(&mut self, service: &Arc<str>) {
        if let Self::Http { expect: Some(expect), .. } | Self::Tcp { expect: Some(expect), .. } = self {
            expect.service = Arc::clone(service);
        }
    }
}

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// An HTTP response; `reason` as the server wrote it.
    Answered { code: u16, reason: String, body: CapturedOutput },
    /// A TCP connection was established, a UDP peer did not refuse the datagram, a gRPC service is healthy, or an HTTP/2
    /// ping was answered.
    Connected,
    /// A process ended by itself. `code` is `None` if a signal ended it.
    Exited { code: Option<i32>, output: CapturedOutput },
    /// A process did not end in time and was killed, with all processes that it started.
    TimedOut { output: CapturedOutput },
    /// The probe could not be made, or failed. The text has the reason.
    Failed(String),
    /// The agent lacked a resource for the probe, such as file descriptors or processes. That says nothing about the
    /// target.
    Lacking(String),
    /// The checks that an alias follows, or a Windows service, have this status.
    Followed { status: Status, output: String },
    /// The run was cancelled, and says nothing about the target.
    Stopped,
    /// A monitor may not make this probe, for this reason.
    Forbidden(String),
    /// The outcome of a probe whose peer has a certificate that expires within so many days.
    Expiring { outcome: Box<Self>, days: u64 },
    /// A database works, but has denied the check's login or command with this message.
    Denied(String),
    /// As [`Self::Failed`], with the state of the port that the probe has observed.
    Failure { cause: String, contact: Contact },
    /// A database that should have only one primary says that it is the primary.
    Primary,
}

impl Outcome {
    /// The state of the target's port that this outcome shows; `None` if it shows none.
    pub fn contact(&self) -> Option<Contact> {
        match self {
            Self::Answered { .. } | Self::Connected | Self::Denied(_) | Self::Primary => Some(Contact::Responds),
            Self::Failure { contact, .. } => Some(*contact),
            Self::Expiring { outcome, .. } => outcome.contact(),
            _ => None,
        }
    }

    /// Sets or removes the port state of a failure. Other outcomes stay as they are.
    #[must_use]
    pub fn with_contact(self, contact: Option<Contact>) -> Self {
        match (self, contact) {
            (Self::Failed(cause) | Self::Failure { cause, .. }, Some(contact)) => Self::Failure { cause, contact },
            (Self::Failure { cause, .. }, None) => Self::Failed(cause),
            (Self::Expiring { outcome, days }, _) => {
                Self::Expiring { outcome: outcome.with_contact(contact).into(), days }
            }
            (other, _) => other,
        }
    }
}

/// The status and output that an outcome implies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    pub status: Status,
    pub output: String,
    /// Whether the verdict ignores the thresholds, as for a script that hung or could not start, or for an alias.
    pub certain: bool,
}

impl Verdict {
    pub(super) const fn of(status: Status, output: String) -> Self {
        Self { status, output, certain: false }
    }

    /// A critical verdict: for a probe that failed, or for an outcome that its kind cannot have.
    pub(super) fn failure(outcome: &Outcome) -> Self {
        let output = match outcome {
            Outcome::Failed(cause) | Outcome::Failure { cause, .. } => cause.clone(),
            other => format!("unexpected outcome of this check: {other:?}"),
        };
        Self::of(Status::Critical, output)
    }
}
