//! Decides what a restore replaces, and refuses it before it does damage.
//!
//! A backup of the same cluster, or of a predecessor, brings back only data. Any other is taken whole. A server says which
//! cluster this is, since an agent's own knowledge may be missing or late.

use super::PortError;
use super::restore::{self, Origin};
use crate::authorize::authorize_backup;
use crate::forward::{self, CALL_TIMEOUT, confirmed_view, with_retries};
use crate::host::{Attempt, Host, Operation};
use crate::servers::{self, Policy, Prefer, Traffic, Urgency, Verdict};
use lictor_api::call::{Reply, RestoreOptions};
use lictor_api::rpc::restore::{RestoreTarget, RestoreTargetRequest};
use lictor_api::rpc::transport::RpcError;
use lictor_base::list::short_list;
use lictor_catalog::shared_node::SHARED_NODE;
use lictor_catalog::{RestoreCommand, Store};
use lictor_core::unserved::Unserved;

/// Why a restore needs an option. Each is a flag of the command, and a parameter of the route.
#[derive(Debug, thiserror::Error)]
pub enum RestoreRefusal {
    #[error(
        "the snapshot is of datacenter {theirs:.100}, and would replace the data of {ours}. If that is intended, add \
         -other-datacenter (?other-datacenter)"
    )]
    OtherDatacenter { theirs: String, ours: String },
    #[error(
        "the former data cannot be saved: {0}. Correct that, or save it elsewhere and add -without-saving (?without-saving)"
    )]
    Unsaved(RpcError),
}

impl From<RestoreRefusal> for Reply {
    fn from(refusal: RestoreRefusal) -> Self {
        Self::text(409, format!("nothing was changed, since {refusal}"))
    }
}

/// A restore that may go ahead.
#[derive(Debug)]
pub struct RestorePlan<'a> {
    backup: &'a Store,
    origin: Origin,
    target: RestoreTarget,
    options: RestoreOptions,
}

impl<'a> RestorePlan<'a> {
    /// The error is the response to the client.
    pub async fn new<H: Host>(
        host: &H,
        backup: &'a Store,
        origin: Origin,
        options: RestoreOptions,
        token: &str,
    ) -> Result<Self, Reply> {
        let target = match until_served(host, || fetch_target(host, token)).await? {
            Ok(target) => target,
            Err(RpcError::Denied(reason)) => return Err(Reply::text(403, reason)),
            Err(_) => return Err(forward::refusal(host, Unserved::Unreachable)),
        };

        let ours = &host.facts().config.datacenter;
        if let Some(theirs) = origin.other_datacenter(backup, ours)
            && !target.is_expendable
            && !options.allows_other_datacenter
        {
            let theirs = theirs.escape_default().to_string();
            return Err(RestoreRefusal::OtherDatacenter { theirs, ours: ours.clone() }.into());
        }

        Ok(Self { backup, origin: origin.compared_with(backup, &target), target, options })
    }

    /// Whether it also replaces the trust, the nodes and the sessions.
    pub const fn is_whole(&self) -> bool {
        self.options.is_whole || !self.origin.is_own
    }

    /// Whether it must be refused unless the former data is saved.
    pub const fn needs_former_data(&self) -> bool {
        !self.target.is_expendable && !self.options.allows_unsaved
    }

    /// Restores the backup, and returns what an operator should know about that.
    pub async fn run<H: Host>(&self, host: &H, token: &str) -> Result<Vec<String>, Reply> {
        if self.is_whole() {
            return restore::restore(host, self.backup, &self.origin, token).await;
        }

        let id = host.rng().number();
        restore::commit(host, id, self.backup, token, |count| RestoreCommand::CommitData { id, count }).await?;
        Ok(self.kept_trust().into_iter().chain(self.omitted_instances()).collect())
    }

    fn kept_trust(&self) -> Option<String> {
        let mut differing = self.backup.trust_checksums();
        differing.retain(|name, saved| self.target.trust_checksums.get(name) != Some(saved));
        let names = Vec::from_iter(differing.into_keys()).join(", ");
        (!names.is_empty()).then(|| {
            format!("these differ from the snapshot, and were kept as they are (-whole restores them): {names}")
        })
    }

    fn omitted_instances(&self) -> Option<String> {
        let saved = self.backup.services_of(SHARED_NODE).map(|instance| &instance.id);
        let omitted = Vec::from_iter(saved.filter(|id| !self.target.shared_instances.contains(*id)));
        (!omitted.is_empty()).then(|| {
            let ids = short_list(omitted.iter());
            format!("instances of the shared port that are gone today were left out (-whole restores them): {ids}")
        })
    }
}

/// Repeats a request while no server can serve it. The steps of a restore outlast an election, so its preparation must too.
pub async fn until_served<H: Host, T, F: Future<Output = Result<T, RpcError>>>(
    host: &H,
    request: impl Fn() -> F,
) -> Result<Result<T, RpcError>, Reply> {
    let attempt = || async {
        match request().await {
            Err(RpcError::Unserved(reason)) => Attempt::Unserved(reason),
            Err(RpcError::NotSent) => Attempt::Unserved(Unserved::Unreachable),
            result => Attempt::Done(result),
        }
    };
    let result = with_retries(host, 0, Operation::Read, attempt).await;
    Ok(result.map_err(|reason| forward::refusal(host, reason))?.unwrap_or(Err(RpcError::Lost)))
}

async fn fetch_target<H: Host>(host: &H, token: &str) -> Result<RestoreTarget, RpcError> {
    if host.facts().config.server {
        return own_target(host, token).await.map_err(|error| match error {
            PortError::Unserved(reason) => reason.into(),
            denial => RpcError::Denied(denial.to_string()),
        });
    }

    let request = RestoreTargetRequest(token.to_owned().into());
    let policy = Policy { prefer: Prefer::Leader, traffic: Traffic::Blocking, ..Policy::read(Urgency::Caller) };
    servers::request(host, policy, &request, CALL_TIMEOUT, Verdict::Accept).await
}

/// On a server.
pub(super) async fn own_target<H: Host>(host: &H, token: &str) -> Result<RestoreTarget, PortError> {
    let view = confirmed_view(host, host.now() + CALL_TIMEOUT).await?;
    authorize_backup(host, &view, token)?;

    let store = &view.store;
    Ok(RestoreTarget {
        clusters: [&[host.cluster().ok_or(Unserved::NotCaughtUp)?], store.predecessors()].concat(),
        servers: view.servers.iter().map(|server| server.id).collect(),
        trust_domain: store.authority().map(|root| root.trust_domain),
        feature_level: store.feature_level(),
        is_expendable: host.facts().config.dev || store.is_empty(),
        trust_checksums: store.trust_checksums(),
        shared_instances: store.services_of(SHARED_NODE).map(|instance| instance.id.clone()).collect(),
    })
}
