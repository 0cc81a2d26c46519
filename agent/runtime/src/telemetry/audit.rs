//! The audit log: a line of JSON for a client's request, with who made it, what it was about and how it ended.

use super::change_log::{self, ChangeLog, LossError, Series};
use super::log_file::LogFile;
use crate::console::format;
use crate::os::throttle::throttled;
use crate::os::{clock, task};
use lictor_api::acl::{Caller, Principal};
use lictor_api::call::{Call, Method, Reply};
use lictor_api::http::acl::MISSING_RULE;
use lictor_api::http::audit::{Author, Entry, Findings, LOGGED, Search, SearchError, Subjects};
use lictor_api::http::outcome;
use lictor_api::http::properties::Property;
use lictor_api::http::route::{Permission, ServedBy};
use lictor_api::http::routes;
use lictor_api::http::wire::rfc3339;
use lictor_base::sync::lock;
use lictor_catalog::Store;
use lictor_catalog::query::HIDDEN;
use lictor_config::{AuditConfig, AuditFile, Resolved};
use lictor_core::view::View;
use std::fmt::{self, Display};
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use uuid::Uuid;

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
    /// The name of this server, if it has the log of changes, which `lictor audit` searches.
    server: Option<String>,
    /// The IDs of the servers that were last seen in the cluster.
    servers: Mutex<Vec<Uuid>>,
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
#[derive(Default)]
pub(crate) struct Line {
    entry: Entry,
    subjects: Subjects,
    /// The client is logging in, or its token is invalid or unread. Any failure is then a denial: Consul's status for
    /// some of these is 500.
    unauthenticated: bool,
    is_login: bool,
    /// The client has a token that its route checks, or needs none.
    has_token: bool,
    /// The client has signed in by OpenID Connect.
    is_person: bool,
    /// The request is one for the servers, and not for the agent that the client called.
    is_for_catalog: bool,
    /// Another server has marked the response.
    is_logged: bool,
    effect: Effect,
}

impl Line {
    /// Names the client. At a server, `store` has its token.
    pub(crate) fn identify(&mut self, client: &Caller, store: &Store) {
        self.unauthenticated = self.is_login;
        self.has_token = client.who != Principal::Anonymous;
        self.entry.client = match &client.who {
            Principal::Anyone => "anyone".to_owned(),
            Principal::Anonymous => "anonymous".to_owned(),
            Principal::Token(accessor) => accessor.to_string(),
            Principal::Recovery(node) => format!("agent-recovery:{node}"),
        };
        if let Principal::Token(accessor) = &client.who
            && !self.is_login
        {
            self.name_holder(*accessor, store);
        }
    }

    /// Adds the token's holder, or else its description.
    fn name_holder(&mut self, accessor: Uuid, store: &Store) {
        let Some(token) = store.acl().token(accessor) else { return };
        match store.acl().holder(accessor) {
            Some(holder) => {
                self.is_person = holder.is_person;
                let method = token.method.clone();
                self.entry.holder = Some(Author { name: holder.name.clone(), subject: holder.subject.clone(), method });
            }
            None if !self.entry.node.is_empty() => {
                self.entry.description = format::truncated(token.description.clone())
            }
            None => {}
        }
    }

    /// Records the response that the client gets.
    pub(crate) fn record(&mut self, reply: &Reply, store: &Store) {
        self.entry.status = Some(reply.status);
        self.entry.allowed = reply.header(MISSING_RULE).map(|_| false);
        self.entry.unknown_outcome = outcome::is_unknown(reply);
        self.is_logged = reply.header(LOGGED).is_some();
        self.effect = match reply.status {
            200 if reply.body.trim_ascii() != b"false" => Effect::Accepted,
            _ if self.entry.unknown_outcome => Effect::Accepted,
            500.. => Effect::Unclear,
            _ => Effect::None,
        };

        self.subjects.complete(reply);
        if self.is_login
            && reply.status == 200
            && let Some(accessor) = self.subjects.subjects.first().and_then(|token| token.id.parse().ok())
        {
            self.name_holder(accessor, store);
        }
    }

    /// Whether another server logs this request. Without a response, a follower takes it that the leader does.
    pub(crate) const fn is_passed_on(&self, is_leader: bool) -> bool {
        self.is_logged || (self.entry.status.is_none() && self.is_for_catalog && !is_leader)
    }

    /// The series of the change log that gets this line; `None` if the line is not logged.
    fn series(&self) -> Option<Series> {
        match self.effect {
            _ if self.entry.allowed == Some(false) => Some(Series::Denials),
            Effect::None => None,
            Effect::Accepted if self.is_person => Some(Series::People),
            Effect::Accepted if self.has_token => Some(Series::Changes),
            // A person's write may be applied although the client has gone.
            Effect::Unclear if self.is_person && self.entry.status.is_none() => Some(Series::People),
            Effect::Accepted | Effect::Unclear => Some(Series::Other),
        }
    }

    fn text(self) -> String {
        let Subjects { subjects, omitted, .. } = self.subjects;
        Entry { subjects, omitted, ..self.entry }.text() + "\n"
    }
}

impl Audit {
    /// `None` if there is no audit log. `on_loss` gets the number of lines that are not written, and the cause.
    pub(crate) fn create(
        config: &Resolved,
        on_loss: impl Fn(usize, &dyn Display) + Send + Sync + 'static,
    ) -> Result<Option<Self>, AuditError> {
        let on_loss = Arc::new(on_loss);
        if let Some(data_dir) = config.data_dir.as_ref().filter(|_dir| config.audit != AuditConfig::Changes) {
            change_log::note_interruption(&data_dir.join(DIRECTORY));
        }
        let sink = match (&config.audit, &config.data_dir) {
            (AuditConfig::Requests(files), _) => Sink::Requests(files.iter().map(open).collect::<Result<_, _>>()?),
            (AuditConfig::Changes, Some(data_dir)) => {
                let on_loss = Arc::clone(&on_loss);
                let report = move |count, error: LossError| report_loss(&*on_loss, count, error);
                Sink::Changes(ChangeLog::start(data_dir.join(DIRECTORY), report).map_err(AuditError::Thread)?)
            }
            (AuditConfig::Changes, None) | (AuditConfig::Disabled, _) => return Ok(None),
        };
        let server = (config.server && matches!(sink, Sink::Changes(_))).then(|| config.node_name.clone());
        Ok(Some(Self { sink, server, servers: Mutex::default(), on_loss, is_closing: watch::Sender::new(false) }))
    }

    /// Whether a response waits until its line is complete and written.
    pub(crate) const fn is_synchronous(&self) -> bool {
        matches!(self.sink, Sink::Requests(_))
    }

    /// Whether this is a server's log of changes, which also has the requests that other agents forward.
    pub(crate) const fn is_searchable(&self) -> bool {
        self.server.is_some()
    }

    /// Notes the cluster's servers. One that has left has taken its lines along, so searches no longer claim earlier times.
    pub(crate) fn note_servers(&self, view: &View) {
        let Sink::Changes(log) = &self.sink else { return };
        if !view.caught_up {
            return;
        }
        let current = Vec::from_iter(view.servers.iter().map(|server| server.id));
        let mut known = lock(&self.servers);
        if known.iter().all(|id| current.contains(id)) || task::blocking(|| log.restart_coverage()).is_ok() {
            *known = current;
        }
    }

    pub(crate) async fn search(&self, search: Search) -> Result<Findings, SearchError> {
        match &self.sink {
            Sink::Changes(log) => log.search(search).await,
            Sink::Requests(_) => Err(SearchError::NoLog),
        }
    }

    /// Begins the line of a request, unless this log leaves it out.
    pub(crate) fn begin(&self, call: &Call) -> Option<Line> {
        self.line("unknown token", call)
    }

    /// Writes the line of a request that was refused before its token and its body were looked at.
    pub(crate) fn refused(&self, call: &Call, status: u16) {
        if let Some(mut line) = self.line("not identified", call) {
            line.entry.status = Some(status);
            self.write(line);
        }
    }

    fn line(&self, client: &str, call: &Call) -> Option<Line> {
        let route = if call.method == Method::Get { None } else { routes::lookup(call.method, &call.path) };
        let subjects = route.as_ref().and_then(|(route, id)| Subjects::of(route, id, call));
        let subjects = subjects.or_else(|| self.is_synchronous().then(Subjects::default))?;
        let route = route.map(|(route, _)| route);

        let unix_ms = clock::unix_ms();
        let entry = Entry {
            time: rfc3339(unix_ms),
            unix_ms: self.is_searchable().then_some(unix_ms),
            client: client.to_owned(),
            node: self.server.as_deref().map_or("", |own| call.agent.as_deref().unwrap_or(own)).to_owned(),
            method: call.method.as_str().into(),
            path: format::truncated(without_secret(&call.path)),
            from: call.source,
            ..Entry::default()
        };
        Some(Line {
            entry,
            subjects,
            unauthenticated: true,
            is_login: route.is_some_and(|route| route.has(Property::Login)),
            // A write that is accepted had a valid token, even if no server identifies that token afterwards.
            has_token: !call.secret().is_empty() && route.is_some_and(|route| route.permission != Permission::Open),
            is_for_catalog: route.is_some_and(|route| route.served_by == ServedBy::Catalog),
            ..Line::default()
        })
    }

    pub(crate) fn write(&self, mut line: Line) {
        let is_doubtful = line.unauthenticated && line.effect != Effect::Accepted;
        let denied = |status| matches!(status, 401 | 403) || (is_doubtful && status >= 400);
        line.entry.allowed = line.entry.allowed.or_else(|| line.entry.status.map(|status| !denied(status)));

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
        self.flush();
    }

    /// Waits until the queued lines are written.
    pub(crate) fn flush(&self) {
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
