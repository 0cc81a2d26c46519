//! The audit log: a line of JSON for a client's request, with who made it, what it was about and how it ended. It holds no
//! secret: tokens are named by their accessors, and values are left out.

use super::change_log::{ChangeLog, LossError, Series};
use super::log_file::LogFile;
use crate::console::format;
use crate::os::throttle::throttled;
use crate::os::{clock, task};
use lictor_api::acl::{Caller, Principal};
use lictor_api::call::{Call, Method, Reply};
use lictor_api::http::acl::MISSING_RULE;
use lictor_api::http::audit::Subjects;
use lictor_api::http::outcome;
use lictor_api::http::route::Permission;
use lictor_api::http::routes;
use lictor_api::http::wire::rfc3339;
use lictor_base::escape;
use lictor_base::sync::lock;
use lictor_catalog::query::HIDDEN;
use lictor_config::{AuditConfig, AuditFile, Resolved};
use serde::Serialize;
use std::fmt::{self, Display};
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// Paths of Consul's legacy ACL API that end with a token's secret, which must not be logged. Old clients send them.
const SECRET_PATHS: [&str; 3] = ["/v1/acl/clone/", "/v1/acl/destroy/", "/v1/acl/info/"];
/// The subdirectory of the data directory with the default audit log, which records only changes.
const DIRECTORY: &str = "audit";
/// How long a stop waits for the last lines, and then for the disk.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why an agent does not start with its audit log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuditError {
    #[error("audit.sink: {} cannot be written: {cause}", path.display())]
    Sink { path: PathBuf, cause: io::Error },
    #[error("the thread of the audit log cannot start: {0}")]
    Thread(io::Error),
}

enum Sink {
    /// Files that get a line for every request, written before its response.
    Requests(Vec<Mutex<LogFile>>),
    Changes(ChangeLog),
}

/// Gets the number of lines that are not written, and the cause.
type LossHandler = dyn Fn(usize, &dyn Display) + Send + Sync;

/// The files of the audit log.
pub(crate) struct Audit {
    sink: Sink,
    on_loss: Arc<LossHandler>,
    /// True once the agent stops. Each request that will have a line holds a receiver.
    is_closing: watch::Sender<bool>,
}

impl fmt::Debug for Audit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Audit").finish_non_exhaustive()
    }
}

/// What a response says about a write.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Effect {
    /// The write was applied, or proposed with an unknown outcome.
    Accepted,
    /// The client has gone, or the status is 500 or more, which Consul also uses for an invalid request.
    #[default]
    Unclear,
    None,
}

/// The line of one request.
#[derive(Default, Serialize)]
pub(crate) struct Line {
    time: String,
    /// The accessor ID of the client's token, or a label such as `anonymous`.
    client: String,
    method: &'static str,
    path: String,
    /// The objects that the request changes. `None` unless it is meant to change something.
    #[serde(flatten)]
    subjects: Option<Subjects>,
    /// The client's address; `None` for a unix socket.
    from: Option<IpAddr>,
    /// The HTTP status. `None` if the client disconnected before the response.
    status: Option<u16>,
    allowed: Option<bool>,
    /// The client is logging in, or its token is invalid or unread. Any failure is then a denial: Consul's status for
    /// some of these is 500.
    #[serde(skip)]
    unauthenticated: bool,
    /// The client has a token that its route checks, or needs none.
    #[serde(skip)]
    has_token: bool,
    #[serde(skip)]
    effect: Effect,
}

impl Line {
    fn new(client: &str, call: &Call, subjects: Option<Subjects>) -> Self {
        Self {
            time: rfc3339(clock::unix_ms()),
            client: client.to_owned(),
            method: call.method.as_str(),
            path: format::truncated(without_secret(&call.path)),
            subjects,
            from: call.source,
            unauthenticated: true,
            ..Self::default()
        }
    }

    pub(crate) fn identify(&mut self, client: &Caller) {
        self.unauthenticated = self.path == "/v1/acl/login";
        self.has_token = client.who != Principal::Anonymous;
        self.client = match &client.who {
            Principal::Anyone => "anyone".to_owned(),
            Principal::Anonymous => "anonymous".to_owned(),
            Principal::Token(accessor) => accessor.to_string(),
            Principal::Recovery(node) => format!("agent-recovery:{node}"),
        };
    }

    /// Records the response that the client gets.
    pub(crate) fn record(&mut self, reply: &Reply) {
        self.status = Some(reply.status);
        self.allowed = reply.header(MISSING_RULE).map(|_| false);
        self.effect = match reply.status {
            200 if reply.body.trim_ascii() != b"false" => Effect::Accepted,
            _ if outcome::is_unknown(reply) => Effect::Accepted,
            500.. => Effect::Unclear,
            _ => Effect::None,
        };
        self.subjects.iter_mut().for_each(|subjects| subjects.complete(reply));
    }

    /// The series of the change log that gets this line; `None` if the line is not logged.
    fn series(&self) -> Option<Series> {
        match self {
            Self { allowed: Some(false), .. } => Some(Series::Denials),
            Self { effect: Effect::None, .. } => None,
            Self { effect: Effect::Accepted, has_token: true, .. } => Some(Series::Changes),
            _ => Some(Series::Other),
        }
    }

    fn text(&self) -> String {
        escape::line(&serde_json::to_string(self).expect("a value with text for keys, in memory")) + "\n"
    }
}

impl Audit {
    /// `None` if there is no audit log. `on_loss` gets the number of lines that are not written, and the cause.
    pub(crate) fn create(
        config: &Resolved,
        on_loss: impl Fn(usize, &dyn Display) + Send + Sync + 'static,
    ) -> Result<Option<Self>, AuditError> {
        let on_loss = Arc::new(on_loss);
        let sink = match (&config.audit, &config.data_dir) {
            (AuditConfig::Requests(files), _) => Sink::Requests(files.iter().map(open).collect::<Result<_, _>>()?),
            (AuditConfig::Changes, Some(data_dir)) => {
                let on_loss = Arc::clone(&on_loss);
                let report = move |count, error: LossError| report_loss(&*on_loss, count, error);
                Sink::Changes(ChangeLog::start(data_dir.join(DIRECTORY), report).map_err(AuditError::Thread)?)
            }
            (AuditConfig::Changes, None) | (AuditConfig::Disabled, _) => return Ok(None),
        };
        Ok(Some(Self { sink, on_loss, is_closing: watch::Sender::new(false) }))
    }

    /// Whether a response waits until its line is complete and written.
    pub(crate) const fn is_synchronous(&self) -> bool {
        matches!(self.sink, Sink::Requests(_))
    }

    /// Begins the line of a request, unless this log leaves it out.
    pub(crate) fn begin(&self, call: &Call) -> Option<Line> {
        self.line("unknown token", call)
    }

    /// Writes the line of a request that was refused before its token and its body were looked at.
    pub(crate) fn refused(&self, call: &Call, status: u16) {
        if let Some(line) = self.line("not identified", call) {
            self.write(Line { status: Some(status), ..line });
        }
    }

    fn line(&self, client: &str, call: &Call) -> Option<Line> {
        let route = if call.method == Method::Get { None } else { routes::lookup(call.method, &call.path) };
        let subjects = route.as_ref().and_then(|(route, id)| Subjects::of(route, id, call));
        // A write that is accepted had a valid token, even if no server identifies that token afterwards.
        let has_token =
            !call.secret().is_empty() && route.is_some_and(|(route, _)| route.permission != Permission::Open);
        (subjects.is_some() || self.is_synchronous()).then(|| Line { has_token, ..Line::new(client, call, subjects) })
    }

    pub(crate) fn write(&self, mut line: Line) {
        let is_doubtful = line.unauthenticated && line.effect != Effect::Accepted;
        let denied = |status| matches!(status, 401 | 403) || (is_doubtful && status >= 400);
        line.allowed = line.allowed.or_else(|| line.status.map(|status| !denied(status)));

        match &self.sink {
            Sink::Requests(files) => {
                let text = line.text();
                for error in files.iter().filter_map(|file| lock(file).append(text.as_bytes()).err()) {
                    report_loss(&*self.on_loss, 1, error);
                }
            }
            Sink::Changes(log) => {
                if let Some(Err(error)) = line.series().map(|series| log.push(series, &line.text())) {
                    report_loss(&*self.on_loss, 1, error);
                }
            }
        }
    }

    /// A receiver that turns true when the agent stops. The stop waits until the receiver is dropped.
    pub(crate) fn closing(&self) -> watch::Receiver<bool> {
        self.is_closing.subscribe()
    }

    /// Ends the requests that will have a line, admits no further ones, and waits until all lines are written.
    pub(crate) async fn close(&self) {
        self.is_closing.send_replace(true);
        let _elapsed = tokio::time::timeout(CLOSE_TIMEOUT, self.is_closing.closed()).await;
        if let Sink::Changes(log) = &self.sink
            && !task::blocking(|| log.flush(CLOSE_TIMEOUT))
        {
            tracing::error!("the last lines of the audit log may be lost: the disk is too slow for them");
        }
    }
}

fn open(file: &AuditFile) -> Result<Mutex<LogFile>, AuditError> {
    let opened = LogFile::open(&file.path, &file.rotation);
    opened.map(Mutex::new).map_err(|cause| AuditError::Sink { path: file.path.clone(), cause })
}

fn report_loss(on_loss: &LossHandler, count: usize, cause: impl Display) {
    on_loss(count, &cause);
    throttled!(error, "a line of the audit log is lost: {cause}");
}

fn without_secret(path: &str) -> String {
    let end = SECRET_PATHS.iter().find_map(|prefix| Some(path.find(prefix)? + prefix.len()));
    end.map_or_else(|| path.to_owned(), |end| format!("{}{HIDDEN}", &path[..end]))
}
