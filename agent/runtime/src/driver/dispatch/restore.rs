//! Restores an archive through the log. A server does that, and saves the data that it replaces.

use super::Dispatcher;
use super::backup::too_many_backups;
use crate::body::channel::{self, BoxError};
use bytes::Bytes;
use hyper::body::{Body, Incoming};
use lictor_api::call::{Reply, RestoreOptions};
use lictor_api::http::wire::restore::RestoreSummary;
use lictor_api::http::{outcome, wire};
use lictor_api::rpc::restore::RestoreRequest;
use lictor_api::rpc::transport::RpcError;
use lictor_base::sync::lock;
use lictor_core::archive::ARCHIVE_MAX;
use lictor_dispatch::host::{Host as _, Operation};
use lictor_dispatch::port::restore::{Origin, await_tokens};
use lictor_dispatch::port::restore_plan::{RestoreBase, RestorePlan, RestoreRefusal, until_served};
use lictor_dispatch::servers::{self, Link, Policy, Prefer, Traffic, Urgency, Verdict};
use lictor_migrate::report::Report;
use lictor_migrate::snapshot::{self, Snapshot};
use serde::Serialize;
use std::error::Error;
use std::sync::{Arc, Mutex};

/// The response header that says whether a restore took only the `data`, or the `whole` with its trust and nodes.
const RESTORED: &str = "x-lictor-restored";

/// The body of the response to a restore.
#[derive(Serialize)]
struct Response {
    #[serde(flatten)]
    summary: Option<RestoreSummary>,
    #[serde(flatten)]
    report: Option<Report>,
}

impl Dispatcher {
    /// Restores the archive in a body, once all of it was found valid. `token`: that of the client.
    pub(crate) async fn restore(self: &Arc<Self>, body: Incoming, token: &str, options: RestoreOptions) -> Reply {
        let request = RestoreRequest { token: self.speakers.secret_for(token).into(), options };
        let reply = match self.facts().config.server {
            true => self.restore_here(body, request).await,
            false => self.forward_restore(body, request).await,
        };
        reply.unwrap_or_else(|refusal| refusal)
    }

    /// Forwards a restore to a server: planning it needs the current state with all secrets, which client agents lack.
    async fn forward_restore(&self, body: Incoming, request: RestoreRequest) -> Result<Reply, Reply> {
        let _permit = self.backup_permit().ok_or_else(too_many_backups)?;
        let body = Mutex::new(Some(body));
        let take_body = || lock(&body).take();
        let send_to = |link: Link<'_, Self>| self.client.restore(link.server(), &request, take_body);
        let policy = Policy {
            prefer: Prefer::Leader,
            traffic: Traffic::Blocking,
            operation: Operation::Write,
            ..Policy::read(Urgency::Caller)
        };

        let reply = match until_served(self, Operation::Write, || servers::send(self, policy, send_to, Verdict::Accept))
            .await?
        {
            Ok(reply) => reply,
            Err(RpcError::Lost) => return Err(outcome::unknown("the server was lost before it answered")),
            Err(refusal) => return Err(Reply::text(500, format!("nothing was changed, since {refusal}"))),
        };
        if reply.header(RESTORED) == Some("whole") {
            await_tokens(self, request.token.reveal()).await;
        }
        Ok(reply)
    }

    /// Restores an archive on this server. The caller must be authorized already. `Err` is the response to a failure.
    pub(crate) async fn restore_here(
        self: &Arc<Self>,
        body: impl Body<Data = Bytes, Error: Into<BoxError> + Send> + Send + Unpin + 'static,
        request: RestoreRequest,
    ) -> Result<Reply, Reply> {
        let RestoreRequest { token, options } = request;
        let token = token.reveal();
        let _permit = self.backup_permit().ok_or_else(too_many_backups)?;

        let facts = Arc::clone(&self.handle.facts);
        let unpack = move |input| {
            let datacenter = Some(facts.config.datacenter.as_str());
            let http = &facts.config.http_config;
            snapshot::unpack(input, snapshot::Target { datacenter, session_ttl_exact: http.session_ttl_exact })
        };
        let Snapshot { store, report, source, meta, consul_datacenter, .. } =
            channel::read(body, ARCHIVE_MAX, unpack).await.map_err(unchanged)?.map_err(unchanged)?;

        let base = Arc::new(RestoreBase::read(&**self, token).await?);
        let origin = Origin::new(source, &meta).with_consul_datacenter(consul_datacenter);
        let RestoreOptions { is_dry_run, has_summary, .. } = options;
        let planning = tokio::task::spawn_blocking({
            let base = Arc::clone(&base);
            move || RestorePlan::new(&base, store, origin, &options)
        });
        let plan = planning.await.map_err(unchanged)??;

        let response = Response { summary: has_summary.then(|| plan.summary.clone()), report };
        let is_empty = response.summary.is_none() && response.report.is_none();
        let reply = if is_empty { Reply::empty(200) } else { Reply::json(wire::shown(&response, false)) };
        if is_dry_run {
            return Ok(with_warnings(reply, &plan.warnings));
        }

        let reply = self.save_and_restore(plan, base, token, reply).await?;
        for note in response.report.iter().flat_map(|report| &report.notes) {
            tracing::warn!("{} in Consul's snapshot: {note}", if note.skipped { "skipped" } else { "changed" });
        }
        Ok(reply)
    }

    /// Saves the current state, runs the restore, and adds the headers that report on both to `reply`.
    async fn save_and_restore(
        self: &Arc<Self>,
        plan: RestorePlan,
        base: Arc<RestoreBase>,
        token: &str,
        mut reply: Reply,
    ) -> Result<Reply, Reply> {
        let mut warnings = Vec::new();
        let mut file = match self.save_former_data(Arc::clone(&base.view)).await {
            Ok(file) => file,
            Err(error) if plan.needs_former_data => return Err(RestoreRefusal::Unsaved(error.to_string()).into()),
            Err(error) => {
                warnings.push(format!("the former data was not saved: {error}"));
                None
            }
        };
        drop(base);

        let is_whole = plan.is_whole();
        let replaces_later_writes = plan.replaces_later_writes();
        let restored = plan.run(&**self, token).await?;
        tracing::info!(whole = is_whole, "a snapshot was restored");
        if replaces_later_writes && let Some(earlier) = &file {
            match self.supersede_former_data(restored.id, earlier).await {
                Ok(exact) => file = Some(exact),
                Err(error) => warnings.push(format!(
                    "the former data lacks the writes during the restore, since {error}. Look for them in \
                     the directory before-restore of the other servers"
                )),
            }
        }

        if let Some(file) = file {
            reply =
                reply.with("x-lictor-former-data", header(&format!("{}:{}", self.facts().node_name, file.display())));
        }
        warnings.extend(restored.warnings);
        for warning in &warnings {
            tracing::warn!("{}", header(warning));
        }
        Ok(with_warnings(reply.with(RESTORED, if is_whole { "whole" } else { "data" }), &warnings))
    }
}

fn unchanged(error: impl Error) -> Reply {
    Reply::text(500, format!("{error}; nothing was changed"))
}

fn with_warnings(reply: Reply, warnings: &[String]) -> Reply {
    if warnings.is_empty() { reply } else { reply.with("x-lictor-warning", header(&warnings.join("; "))) }
}

/// Replaces control characters, which a header value cannot contain, by spaces.
fn header(text: &str) -> String {
    text.replace(char::is_control, " ")
}
