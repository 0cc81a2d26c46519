//! Decides on a server what a restore changes, and refuses it before it does damage.
//!
//! A backup of the same cluster, or of a predecessor, brings back only data, by edits of the state that the plan was made
//! from. Any other is taken whole.

use super::PortError;
use super::restore::{self, Origin, Restored};
use crate::authorize::authorize_backup;
use crate::forward::{self, CALL_TIMEOUT, confirmed_view, with_retries};
use crate::host::{Attempt, Host, Operation};
use lictor_api::call::{Reply, RestoreOptions};
use lictor_api::http::wire::restore::RestoreSummary;
use lictor_api::rpc::restore::RestoreTarget;
use lictor_api::rpc::transport::RpcError;
use lictor_base::list::short_list;
use lictor_catalog::command::EDITS_LEVEL;
use lictor_catalog::model::is_in_folder;
use lictor_catalog::shared_node::SHARED_NODE;
use lictor_catalog::store::{Edit, Folder, RestoreEdits};
use lictor_catalog::{Index, RestoreCommand, Store};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::sync::Arc;

/// Why a restore does not go ahead. Each option in a text is a flag of the command, and a parameter of the route.
#[derive(Debug, thiserror::Error)]
pub enum RestoreRefusal {
    #[error(
        "the snapshot is of datacenter {theirs:.100}, and would replace the data of {ours}. If that is intended, add \
         -other-datacenter (?other-datacenter)"
    )]
    OtherDatacenter { theirs: String, ours: String },
    #[error(
        "the snapshot is of another cluster, and would replace the data, the tokens and the CA of this one. Check which \
         agent the command reaches. If that is intended, add -whole (?whole)"
    )]
    OtherCluster,
    #[error(
        "the snapshot is of another cluster. Check which agent the command reaches. To copy keys between clusters, use \
         `lictor kv export -snapshot` and `lictor kv import`"
    )]
    FolderOfOtherCluster,
    #[error(
        "keys would change beside a held lock, whose holder would not notice that: {0}. Stop those programs first, or \
         limit the restore to a folder elsewhere with -folder (?folder). If they do not use the keys that -dry-run counts, \
         add -beside-locks (?beside-locks)"
    )]
    LockedFolders(String),
    #[error(
        "the former data cannot be saved: {0}. Correct that, or save it elsewhere and add -without-saving (?without-saving)"
    )]
    Unsaved(String),
    #[error("the snapshot has no key in the folder {0:?}. List its folders with `lictor snapshot inspect -kvdetails`")]
    EmptyFolder(String),
    #[error(
        "restoring one folder needs feature level {EDITS_LEVEL}. Run `lictor operator upgrade finish`, or use \
         `lictor kv export -snapshot` and `lictor kv import`"
    )]
    FolderLevel,
    #[error("Consul still has the keys. Finish the migration first")]
    FolderInConsul,
}

impl From<RestoreRefusal> for Reply {
    fn from(refusal: RestoreRefusal) -> Self {
        Self::text(409, format!("nothing was changed, since {refusal}"))
    }
}

/// The state that a restore is planned from, and that is saved before it.
#[derive(Debug)]
pub struct RestoreBase {
    pub view: Arc<View>,
    target: RestoreTarget,
    datacenter: String,
}

impl RestoreBase {
    /// Reads the base from this server's state, once a quorum confirms it. The error is the response to the client.
    pub async fn read<H: Host>(host: &H, token: &str) -> Result<Self, Reply> {
        let read = || async {
            Self::read_once(host, token).await.map_err(|error| match error {
                PortError::Unserved(reason) => reason.into(),
                denial => RpcError::Denied(denial.to_string()),
            })
        };
        until_served(host, Operation::Read, read).await?.map_err(|error| match error {
            RpcError::Denied(reason) => Reply::text(403, reason),
            _ => forward::refusal(host, Unserved::Unreachable),
        })
    }

    async fn read_once<H: Host>(host: &H, token: &str) -> Result<Self, PortError> {
        let view = confirmed_view(host, host.now() + CALL_TIMEOUT).await?;
        authorize_backup(host, &view, token)?;
        drop(view);
        // The rows that an earlier restore has yet to write would pass for newer writes.
        restore::await_edits(host).await;

        let view = host.view();
        let store = &view.store;
        let target = RestoreTarget {
            clusters: [&[host.cluster().ok_or(Unserved::NotCaughtUp)?], store.predecessors()].concat(),
            servers: view.servers.iter().map(|server| server.id).collect(),
            trust_domain: store.authority().map(|root| root.trust_domain),
            feature_level: store.feature_level(),
            is_expendable: host.facts().config.dev || store.is_empty(),
            trust_checksums: store.trust_checksums(),
            shared_instances: store.services_of(SHARED_NODE).map(|instance| instance.id.clone()).collect(),
        };
        Ok(Self { view, target, datacenter: host.facts().config.datacenter.clone() })
    }

    /// The refusal of a backup that is probably the wrong file, or sent to the wrong cluster.
    fn refuse_origin(&self, backup: &Store, origin: &Origin, options: &RestoreOptions) -> Option<RestoreRefusal> {
        if self.target.is_expendable {
            return None;
        }
        if let Some(theirs) = origin.other_datacenter(backup, &self.datacenter) {
            let theirs = theirs.escape_default().to_string();
            let refusal = RestoreRefusal::OtherDatacenter { theirs, ours: self.datacenter.clone() };
            return (!options.allows_other_datacenter).then_some(refusal);
        }

        let is_expected = options.is_whole || origin.is_expected(backup, &self.target, self.view.store.founded_ms());
        match options.folder {
            _ if is_expected => None,
            Some(_) => Some(RestoreRefusal::FolderOfOtherCluster),
            None => Some(RestoreRefusal::OtherCluster),
        }
    }

    fn check_folder(&self, backup: &Store, folder: &Folder) -> Result<(), RestoreRefusal> {
        if self.target.feature_level < EDITS_LEVEL {
            return Err(RestoreRefusal::FolderLevel);
        }
        if self.view.store.defers_to_consul() {
            return Err(RestoreRefusal::FolderInConsul);
        }
        let has_keys = backup.keys_under(&folder.name).any(|row| is_in_folder(row.key(), &folder.name));
        if has_keys || folder.prunes { Ok(()) } else { Err(RestoreRefusal::EmptyFolder(folder.name.clone())) }
    }

    /// Warnings about what still differs from the backup after a restore of only its data.
    fn kept_state(&self, backup: &Store, plan: &RestoreEdits) -> Vec<String> {
        let mut trust = backup.trust_checksums();
        trust.retain(|name, saved| self.target.trust_checksums.get(name) != Some(saved));
        let shared = backup.services_of(SHARED_NODE).map(|instance| &instance.id);
        let shared = shared.filter(|id| !self.target.shared_instances.contains(*id)).map(ToString::to_string);

        let subjects = [
            (
                "these differ from the snapshot, and are kept as they are (-whole restores them)",
                &trust.into_keys().collect(),
            ),
            ("denials that are newer than the snapshot stay", &plan.kept_denials),
            ("intentions that would override those are left out", &plan.omitted_intentions),
            ("the nodes of syncs keep today's instances", &plan.synced_nodes.iter().cloned().collect()),
            ("instances of the shared port that are gone today are left out (-whole restores them)", &shared.collect()),
        ];
        let listed = subjects.into_iter().filter(|(_, names)| !names.is_empty());
        listed.map(|(subject, names)| format!("{subject}: {}", short_list(names.iter()))).collect()
    }
}

/// How a restore enters the log.
#[derive(Debug)]
enum Method {
    /// As edits in steps of bounded size, planned against the base with this highest index.
    Edits(Vec<Vec<Edit>>, Index),
    /// As the base store with the edits already applied. Used below feature level [`EDITS_LEVEL`].
    Data(Store),
    Whole(Store, Origin),
}

/// A restore that may go ahead, or the preview of one.
#[derive(Debug)]
pub struct RestorePlan {
    method: Method,
    /// Whether the restore must be refused unless the current data is saved first.
    pub needs_former_data: bool,
    pub summary: RestoreSummary,
    /// Warnings for the operator. A dry run lists its refusals here.
    pub warnings: Vec<String>,
}

impl RestorePlan {
    /// Plans a restore, or refuses it. The time for that grows with the size of both stores.
    pub fn new(
        base: &RestoreBase,
        backup: Store,
        origin: Origin,
        options: &RestoreOptions,
    ) -> Result<Self, RestoreRefusal> {
        let today = &base.view.store;
        let origin = origin.compared_with(&backup, &base.target);
        let mut refusals = Vec::from_iter(base.refuse_origin(&backup, &origin, options));
        if let Some(folder) = &options.folder {
            base.check_folder(&backup, folder)?;
        }

        let mut warnings = Vec::new();
        let is_whole = options.is_whole || !(origin.is_own || options.folder.is_some());
        let keeps_locks = !is_whole || origin.keeps_locks(&backup, today);
        let (restored, method) = if !is_whole {
            let plan = today.restore_edits(&backup, options.folder.as_ref());
            if options.folder.is_none() {
                warnings = base.kept_state(&backup, &plan);
            }
            let restored = today.with_edits(&plan.edits);
            let method = match today.feature_level() {
                EDITS_LEVEL.. => Method::Edits(restore::steps(plan.edits), today.highest_index()),
                _ => Method::Data(restored.clone()),
            };
            (restored, method)
        } else {
            let restored = if keeps_locks { today.replaced_keeping_locks(&backup) } else { backup.clone() };
            (restored, Method::Whole(backup, origin))
        };

        // Refuse only if the locks are kept: otherwise their holders notice the restore, since their sessions end.
        let locked = today.changed_folders_of_locks(&restored);
        if keeps_locks && !options.allows_locked_folders && !locked.is_empty() {
            let folders = locked.iter().map(|(folder, lock)| format!("{folder:?} has the lock {lock:?}"));
            refusals.push(RestoreRefusal::LockedFolders(short_list(folders)));
        }
        if !options.is_dry_run && !refusals.is_empty() {
            return Err(refusals.remove(0));
        }
        warnings.extend(refusals.iter().map(|refusal| format!("this restore would be refused, since {refusal}")));

        let prefix = options.folder.as_ref().map_or("", |folder| &folder.name);
        let summary = RestoreSummary {
            changes: today.count_changes(&restored, prefix).into_iter().map(Into::into).collect(),
            undo_beside_locks: !restored.changed_folders_of_locks(today).is_empty(),
        };
        Ok(Self { method, needs_former_data: !base.target.is_expendable && !options.allows_unsaved, summary, warnings })
    }

    /// Whether the restore replaces everything, including the tokens, the CA and the nodes.
    pub const fn is_whole(&self) -> bool {
        matches!(self.method, Method::Whole(..))
    }

    /// Whether the restore also replaces writes made after the plan. Each server then saves its state beforehand.
    pub const fn replaces_later_writes(&self) -> bool {
        !matches!(self.method, Method::Edits(..))
    }

    /// Executes the restore with the permissions of `token`. The error is the response to the client.
    pub async fn run<H: Host>(self, host: &H, token: &str) -> Result<Restored, Reply> {
        let id = host.rng().number();
        let mut warnings = self.warnings;
        match self.method {
            Method::Edits(steps, base) => warnings.extend(restore::commit_edits(host, id, steps, base, token).await?),
            Method::Data(store) => {
                restore::commit(host, id, &store, token, |count| RestoreCommand::CommitData { id, count }).await?;
            }
            Method::Whole(backup, origin) => return restore::restore(host, &backup, &origin, token).await,
        }
        Ok(Restored { id, warnings })
    }
}

/// Repeats a request while no server can serve it. The steps of a restore outlast an election, so its preparation must too.
pub async fn until_served<H: Host, T, F: Future<Output = Result<T, RpcError>>>(
    host: &H,
    operation: Operation,
    request: impl Fn() -> F,
) -> Result<Result<T, RpcError>, Reply> {
    let attempt = || async {
        match request().await {
            Err(RpcError::Unserved(reason)) => Attempt::Unserved(reason),
            Err(RpcError::NotSent) => Attempt::Unserved(Unserved::Unreachable),
            result => Attempt::Done(result),
        }
    };
    let result = with_retries(host, 0, operation, attempt).await;
    Ok(result.map_err(|reason| forward::refusal(host, reason))?.unwrap_or(Err(RpcError::Lost)))
}

/// What a client agent of 0.4.0 plans its restore from.
pub(super) async fn own_target<H: Host>(host: &H, token: &str) -> Result<RestoreTarget, PortError> {
    Ok(RestoreBase::read_once(host, token).await?.target)
}
