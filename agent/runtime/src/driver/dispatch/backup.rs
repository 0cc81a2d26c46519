//! Saves the catalog as an archive on any agent, read from any server that may serve it.

use super::Dispatcher;
use crate::body::channel::ChannelBody;
use crate::os::clock;
use crate::rpc::backup::BackupError;
use crate::storage::server_backups::ServerBackups;
use lictor_api::call::{Consistency, Reply};
use lictor_api::http::answer::Freshness;
use lictor_api::rpc::transport::RpcError;
use lictor_api::rpc::wan::{RELAY_SAVE, SAVE, WanError};
use lictor_api::rpc::{self, BackupRequest, Failed, Saved};
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_core::archive;
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use lictor_dispatch::forward::{self, CALL_TIMEOUT, Target, budget_ms, consistent_view, deadline, with_retries};
use lictor_dispatch::host::{Attempt, Host as _, Operation, StateMachine as _};
use lictor_dispatch::servers::{self, Policy, Prefer, Traffic, Urgency, Verdict};
use lictor_dispatch::{authorize, wan};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// Maximum number of backups that an agent saves or restores at the same time.
pub(super) const BACKUPS_MAX: usize = 4;

const BRIDGED: &str = "Consul still has the keys, tokens and config entries, and the copy here is outdated: run `consul snapshot \
                       save` until the migration is finished";

/// A backup's metadata and streamed archive, or the reason for a refusal, which may come from another server.
type SaveResult = Result<(Saved, ChannelBody), String>;

impl Dispatcher {
    /// The catalog as an archive.
    ///
    /// # Errors
    /// The reply to the client, when no server gives the archive.
    pub(crate) async fn save(&self, consistency: Consistency, token: &str) -> Result<(Saved, ChannelBody), Reply> {
        let permit = self.backup_permit().ok_or_else(too_many_backups)?;
        let until = clock::now() + CALL_TIMEOUT;
        let token = self.speakers.secret_for(token);
        let result =
            match with_retries(self, 0, Operation::Read, || self.try_to_save(consistency, &token, 0, until)).await {
                Err(Unserved::NotCaughtUp) if consistency == Consistency::Stale => {
                    self.save_without_quorum(&token).map(Some)
                }
                result => result,
            };
        match result {
            Ok(Some(Ok((saved, archive)))) => Ok((saved, archive.with_permit(permit))),
            Ok(Some(Err(reason))) => Err(refusal(reason)),
            // A lost read is repeated, so its outcome is never unknown.
            Ok(None) => Err(forward::refusal(self, Unserved::Unreachable)),
            Err(reason) => Err(forward::refusal(self, reason)),
        }
    }

    /// Requests a backup of another datacenter. `token` is the client's, or else this agent's default token.
    pub(crate) async fn save_remote(
        &self,
        datacenter: &str,
        consistency: Consistency,
        token: &str,
    ) -> Result<(Saved, ChannelBody), Reply> {
        let permit = self.backup_permit().ok_or_else(too_many_backups)?;
        let request = BackupRequest { consistency, hops: 0, budget_ms: budget_ms(self, clock::now() + CALL_TIMEOUT) };
        let failed = |error: WanError| Reply::text(500, error.to_string());

        let is_server = self.facts().config.server;
        let servers = match is_server {
            true => self.state.federation().servers(datacenter, clock::now()).map_err(failed)?,
            false => wan::federated_servers(self),
        };

        let mut failure = failed(self.state.federation().unreachable(datacenter));
        for server in servers {
            let response = if is_server {
                let body = rpc::encode(&(request, wan::outgoing_token(self, token)));
                wan::unless_silent(self, server, self.client.save_by(server, SAVE, body)).await
            } else {
                Some(self.client.save_by(server, RELAY_SAVE, rpc::encode(&(request, token, datacenter))).await)
            };
            match response {
                Some(Ok(Ok((saved, archive)))) => return Ok((saved, archive.with_permit(permit))),
                Some(Ok(Err(reason))) => failure = forward::unserved_response(reason),
                Some(Err(BackupError::Denied(reason))) => failure = refusal(reason),
                Some(Err(BackupError::Failed(Failed::Refused(reason)))) => failure = Reply::text(500, reason),
                Some(Err(BackupError::Failed(Failed::NotSent | Failed::Lost))) | None => {}
            }
        }
        Err(failure)
    }

    /// Saves the committed state that this server has recovered from its disk. Without a majority it cannot catch up,
    /// and this may be the last copy.
    ///
    /// Only after the hold time has passed without a leader, so that an ordinary restart neither yields an old backup nor
    /// honours a revoked token. Not for other agents, which may reach a server that has caught up.
    fn save_without_quorum(&self, token: &str) -> Result<SaveResult, Unserved> {
        let view = self.view();
        if !self.facts().config.server || view.leader.is_some() || view.store.index() == Index(0) {
            return Err(Unserved::NotCaughtUp);
        }
        Ok(self.save_view(view, Consistency::Stale, token))
    }

    fn save_view(&self, view: Arc<View>, consistency: Consistency, token: &str) -> SaveResult {
        authorize::authorize_backup(self, &view, token).map_err(|error| error.to_string())?;
        if view.store.defers_to_consul() {
            return Err(BRIDGED.to_owned());
        }
        Ok(stream_archive(self, view, consistency))
    }

    /// Saves the catalog for another agent, on behalf of a client with this token.
    pub(crate) async fn save_forwarded(&self, request: BackupRequest, token: &str) -> Result<SaveResult, Unserved> {
        let BackupRequest { consistency, hops, budget_ms } = request;
        let permit = self.backup_permit().ok_or(Unserved::Busy)?;
        match self.try_to_save(consistency, token, hops, deadline(self, budget_ms)).await {
            Attempt::Done(result) => Ok(result.map(|(saved, archive)| (saved, archive.with_permit(permit)))),
            Attempt::Unserved(reason) => Err(reason),
            Attempt::Lost => Err(Unserved::Unreachable),
        }
    }

    pub(super) fn backup_permit(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.backups).try_acquire_owned().ok()
    }

    async fn try_to_save(
        &self,
        consistency: Consistency,
        token: &str,
        hops: u8,
        deadline: Instant,
    ) -> Attempt<SaveResult> {
        let view = self.view();
        let target = match Target::of(self, forward::place_read(consistency, &view), hops) {
            Ok(Target::Here) => {
                return match consistent_view(self, view, consistency, deadline).await {
                    // `save_view` checks the token here: the forwarding agent may have no tokens, or only cached ones.
                    Ok(view) => Attempt::Done(self.save_view(view, consistency, token)),
                    Err(reason) => Attempt::Unserved(reason),
                };
            }
            Ok(target) => target,
            Err(reason) => return Attempt::Unserved(reason),
        };

        let request = BackupRequest { consistency, hops: hops + 1, budget_ms: budget_ms(self, deadline) };
        let prefer = if consistency == Consistency::Stale { Prefer::Home } else { Prefer::Leader };
        let policy =
            Policy { prefer, traffic: Traffic::Blocking, among: target.servers(), ..Policy::read(Urgency::Caller) };
        match servers::send(self, policy, |link| self.save_at(link.server(), request, token), Verdict::Accept).await {
            Ok(backup) => Attempt::Done(Ok(backup)),
            Err(error) => forward::failed_attempt(error, |denial| Attempt::Done(Err(denial))),
        }
    }

    async fn save_at(
        &self,
        server: SocketAddr,
        request: BackupRequest,
        token: &str,
    ) -> Result<(Saved, ChannelBody), RpcError> {
        Ok(self.count_rpc(self.client.save(server, &request, token).await)??)
    }

    /// This server's own backups. `None` without a data directory or a cluster ID.
    pub(crate) fn own_backups(&self) -> Option<ServerBackups> {
        Some(ServerBackups::new(self.facts().config.data_dir.as_ref()?, self.client.cluster()?))
    }

    pub(crate) fn backup_source(&self) -> archive::Source {
        archive::Source {
            datacenter: Some(self.facts().config.datacenter.clone()),
            cluster: self.client.cluster(),
            filtered_cluster: None,
            saved_ms: Some(clock::unix_ms()),
        }
    }
}

/// The response to a refused backup: 500 while Consul still has the data, and otherwise 403 for a denied token.
fn refusal(reason: String) -> Reply {
    Reply::text(if reason == BRIDGED { 500 } else { 403 }, reason)
}

pub(super) fn too_many_backups() -> Reply {
    let text = format!("{BACKUPS_MAX} snapshots are being saved or restored at this agent already; try again later");
    Reply::text(429, text)
}

/// A view as an archive that is written while it is sent, with its index and age.
fn stream_archive(host: &Dispatcher, view: Arc<View>, consistency: Consistency) -> (Saved, ChannelBody) {
    let freshness = Freshness::of(&view, clock::now());
    let known_leader = freshness.known_leader;
    let last_contact_ms = freshness.age_ms(consistency);
    let saved = Saved { index: view.applied, known_leader, last_contact_ms };
    let source = host.backup_source();
    (saved, ChannelBody::written(move |writer| archive::write(&view, source, writer)))
}
