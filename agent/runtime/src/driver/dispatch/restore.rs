//! Restores an archive through the log, after a server has saved the data that it replaces.

use super::Dispatcher;
use super::backup::too_many_backups;
use crate::body::channel;
use crate::os::clock;
use hyper::body::Incoming;
use lictor_api::call::{Reply, RestoreOptions};
use lictor_api::http::wire;
use lictor_api::rpc::restore::{SaveBeforeRestoreRequest, SavedFile};
use lictor_api::rpc::transport::RpcError;
use lictor_base::sync::lock;
use lictor_catalog::Store;
use lictor_core::archive::{self, ARCHIVE_MAX};
use lictor_core::unserved::Unserved;
use lictor_dispatch::authorize;
use lictor_dispatch::forward::{CALL_TIMEOUT, confirmed_view};
use lictor_dispatch::host::Host as _;
use lictor_dispatch::port::restore::Origin;
use lictor_dispatch::port::restore_plan::{RestorePlan, RestoreRefusal, until_served};
use lictor_dispatch::servers::{self, Policy, Prefer, Traffic, Urgency, Verdict};
use lictor_migrate::snapshot::{self, Snapshot};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a client agent waits for a server to save the former data.
const SAVE_TIMEOUT: Duration = Duration::from_secs(120);

impl Dispatcher {
    /// Replaces the catalog by the archive in a body, once all of it was found valid. `token`: that of the client.
    pub(crate) async fn restore(&self, body: Incoming, token: &str, options: RestoreOptions) -> Reply {
        let Some(_permit) = self.backup_permit() else { return too_many_backups() };
        let facts = Arc::clone(&self.handle.facts);
        let unpack = move |input| {
            let datacenter = Some(facts.config.datacenter.as_str());
            let http = &facts.config.http_config;
            snapshot::unpack(input, snapshot::Target { datacenter, session_ttl_exact: http.session_ttl_exact })
        };
        let Snapshot { store, report, source, meta, consul_datacenter, .. } =
            match channel::read(body, ARCHIVE_MAX, unpack).await {
                Ok(Ok(snapshot)) => snapshot,
                Ok(Err(invalid)) => return Reply::text(500, format!("{invalid}; nothing was changed")),
                Err(lost) => return Reply::text(500, lost.to_string()),
            };

        let origin = Origin::new(source, &meta).with_consul_datacenter(consul_datacenter);
        let headers = match self.save_and_restore(&store, origin, options, &self.speakers.secret_for(token)).await {
            Ok(headers) => headers,
            Err(reply) => return reply,
        };

        for note in report.iter().flat_map(|report| &report.notes) {
            tracing::warn!("{} in Consul's snapshot: {note}", if note.skipped { "skipped" } else { "changed" });
        }
        let reply = report.map_or_else(|| Reply::empty(200), |report| Reply::json(wire::shown(&report, false)));
        headers.into_iter().fold(reply, |reply, (name, value)| reply.with(name, value))
    }

    /// Returns the headers that report on the restore.
    async fn save_and_restore(
        &self,
        backup: &Store,
        origin: Origin,
        options: RestoreOptions,
        token: &str,
    ) -> Result<Vec<(&'static str, String)>, Reply> {
        let plan = RestorePlan::new(self, backup, origin, options, token).await?;
        let mut headers = Vec::new();
        let mut warnings = Vec::new();
        match until_served(self, || self.save_former_data(token)).await? {
            Ok(Some((node, path))) => {
                headers.push(("x-lictor-former-data", header(&format!("{node}:{path}"))));
                headers.push(("x-lictor-restored", if plan.is_whole() { "whole" } else { "data" }.to_owned()));
            }
            Ok(None) => {}
            Err(error) if plan.needs_former_data() => return Err(RestoreRefusal::Unsaved(error).into()),
            Err(error) => warnings.push(format!("the former data was not saved: {error}")),
        }

        warnings.extend(plan.run(self, token).await?);
        tracing::info!(index = %backup.index(), whole = plan.is_whole(), "a snapshot was restored");
        if !warnings.is_empty() {
            let warning = header(&warnings.join("; "));
            tracing::warn!("{warning}");
            headers.push(("x-lictor-warning", warning));
        }
        Ok(headers)
    }

    /// A backup has every secret, so a client agent leaves it to a server.
    async fn save_former_data(&self, token: &str) -> Result<SavedFile, RpcError> {
        if self.facts().config.server {
            return self.save_before_restore(token).await;
        }

        let request = SaveBeforeRestoreRequest(token.to_owned().into());
        let save_at = async |server: SocketAddr| -> Result<SavedFile, RpcError> {
            Ok(self.client.request(server, &request, SAVE_TIMEOUT).await?)
        };
        let policy = Policy { prefer: Prefer::Leader, traffic: Traffic::Blocking, ..Policy::read(Urgency::Caller) };
        servers::send(self, policy, |link| save_at(link.server()), Verdict::Accept).await
    }

    /// On a server: saves all that is committed in its data directory.
    pub(crate) async fn save_before_restore(&self, token: &str) -> Result<SavedFile, RpcError> {
        let view = confirmed_view(self, clock::now() + CALL_TIMEOUT).await?;
        authorize::authorize_backup(self, &view, token).map_err(|error| RpcError::Denied(error.to_string()))?;
        let Some(backups) = self.own_backups() else { return Ok(None) };

        let source = self.backup_source();
        let save = move || {
            // A save removes the partial files of earlier ones.
            static SAVING: Mutex<()> = Mutex::new(());
            let _saving = lock(&SAVING);
            backups.save_before_restore(clock::unix_ms(), |file| archive::write(&view, source.clone(), file))
        };
        let saved = tokio::task::spawn_blocking(save).await.map_err(|_stopped| Unserved::Busy)?;

        let node = &self.facts().node_name;
        let path = saved.map_err(|error| RpcError::Denied(format!("{node} {error}")))?;
        tracing::info!(path = %path.display(), "saved the data that a restore is to replace");
        Ok(Some((node.to_string(), path.display().to_string())))
    }
}

/// A header cannot have control characters.
fn header(text: &str) -> String {
    text.replace(char::is_control, " ")
}
