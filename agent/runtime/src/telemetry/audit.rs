//! The audit log: a line of JSON for each request of a client, with who made it and how it ended. It holds no secret: tokens
//! are named by their accessors, and parameters and bodies are left out.

use super::log_file::LogFile;
use crate::console::format;
use crate::os::clock;
use crate::os::throttle::throttled;
use lictor_api::acl::{Caller, Principal, TokenError};
use lictor_api::call::{Call, Method, Reply};
use lictor_api::http::acl::MISSING_RULE;
use lictor_api::http::wire::rfc3339;
use lictor_base::escape;
use lictor_base::sync::lock;
use lictor_catalog::query::HIDDEN;
use lictor_config::AuditFile;
use serde::Serialize;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// Consul's first API for ACLs named a token by its secret. Old clients still send these paths.
const SECRET_PATHS: [&str; 3] = ["/v1/acl/clone/", "/v1/acl/destroy/", "/v1/acl/info/"];

/// A file of the audit log cannot be written. An agent does not start without it.
#[derive(Debug, thiserror::Error)]
#[error("audit.sink: {} cannot be written: {cause}", path.display())]
pub(crate) struct AuditError {
    path: PathBuf,
    cause: io::Error,
}

/// The files of the audit log.
#[derive(Debug)]
pub(crate) struct Audit(Vec<Mutex<LogFile>>);

/// The line of one request. It is written when the value is dropped: also if the client has gone before the response.
#[derive(Serialize)]
pub(crate) struct Line<'a> {
    #[serde(skip)]
    audit: &'a Audit,
    time: String,
    /// The accessor of the client's token, or another word for the client.
    client: String,
    method: &'static str,
    path: String,
    /// The client's address; `None` for a unix socket.
    from: Option<IpAddr>,
    /// `None` if the client has gone before.
    pub status: Option<u16>,
    allowed: Option<bool>,
    /// The client is logging in, or its token is invalid or unread. Any failure is then a denial: Consul's status for
    /// some of these is 500.
    #[serde(skip)]
    unauthenticated: bool,
}

impl Line<'_> {
    pub(crate) fn identify(&mut self, client: &Caller) {
        self.unauthenticated = self.path == "/v1/acl/login";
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
    }
}

impl Drop for Line<'_> {
    fn drop(&mut self) {
        let denied = |status| matches!(status, 401 | 403) || (self.unauthenticated && status >= 400);
        self.allowed = self.allowed.or_else(|| self.status.map(|status| !denied(status)));
        let text = serde_json::to_string(&*self).expect("a value with text for keys, in memory");
        let text = escape::line(&text) + "\n";
        for file in &self.audit.0 {
            if let Err(error) = lock(file).append(text.as_bytes()) {
                throttled!(error, "a line of the audit log is lost: {error}");
            }
        }
    }
}

impl Audit {
    /// Starts new files. `None` if no audit log is configured.
    pub(crate) fn create(files: &[AuditFile]) -> Result<Option<Self>, AuditError> {
        let open = |file: &AuditFile| {
            LogFile::open(&file.path, &file.rotation)
                .map(Mutex::new)
                .map_err(|cause| AuditError { path: file.path.clone(), cause })
        };
        let files = files.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        Ok((!files.is_empty()).then_some(Self(files)))
    }

    /// Writes the line of a request that was refused before its token was looked at.
    pub(crate) fn refused(&self, method: Method, path: &str, from: Option<IpAddr>, status: u16) {
        self.begin("not identified".to_owned(), method, path, from).status = Some(status);
    }

    /// Begins the line of a request.
    pub(crate) fn line(&self, call: &Call, client: &Result<Arc<Caller>, TokenError>) -> Line<'_> {
        let mut line = self.begin("unknown token".to_owned(), call.method, &call.path, call.source);
        if let Ok(client) = client {
            line.identify(client);
        }
        line
    }

    fn begin(&self, client: String, method: Method, path: &str, from: Option<IpAddr>) -> Line<'_> {
        let time = rfc3339(clock::unix_ms());
        let method = method.as_str();
        let path = format::truncated(without_secret(path));
        Line { audit: self, time, client, method, path, from, status: None, allowed: None, unauthenticated: true }
    }
}

fn without_secret(path: &str) -> String {
    let end = SECRET_PATHS.iter().find_map(|prefix| Some(path.find(prefix)? + prefix.len()));
    end.map_or_else(|| path.to_owned(), |end| format!("{}{HIDDEN}", &path[..end]))
}
