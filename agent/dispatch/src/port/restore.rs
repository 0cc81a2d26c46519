//! Sends a restore through the log, step by step.

use crate::authorize;
use crate::forward::{self, CALL_TIMEOUT, confirmed_view, outcome_unknown};
use crate::host::{Host, await_store};
use crate::sync::{Submitter, submit, submit_for_client};
use crate::wan::shared::FOREIGN_RESTORE_BITS;
use lictor_api::call::Reply;
use lictor_api::http::{refusal, wan};
use lictor_api::rpc::restore::RestoreTarget;
use lictor_base::list::short_list;
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::command::EDITS_LEVEL;
use lictor_catalog::enrolment::InvitationStatus;
use lictor_catalog::model::Token;
use lictor_catalog::store::Edit;
use lictor_catalog::{Authorizer as _, Command, Index, Outcome, RestoreCommand, Store};
use lictor_core::archive::{Meta, Source};
use lictor_core::unserved::Unserved;
use lictor_gossip::Lineage;
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

/// Bytes of rows that are staged in one step: large compared to the cost of a step, small compared to the limit of a
/// message.
const STEP: usize = 1 << 20;
/// As [`STEP`], for edits. Smaller, since the leader decodes a follower's edits, and limits the values in a request.
const EDITS_STEP: usize = 256 << 10;
/// How long the response waits for the leader to create the configured tokens again. Other tokens never return.
const TOKENS_TIMEOUT: Duration = Duration::from_secs(1);
const TOKENS_POLL: Duration = Duration::from_millis(20);
/// How long the leader may take for the edits that follow a commit.
const EDITS_TIMEOUT: Duration = Duration::from_mins(10);

/// The result of a completed restore.
#[derive(Debug)]
pub struct Restored {
    pub id: u64,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

/// The warnings for the operator after a whole restore of `store`, which has replaced the `former` one.
fn warnings<H: Host>(host: &H, store: &Store, former: &Store, origin: &Origin) -> Vec<String> {
    let own = &host.facts().config.datacenter;
    let datacenter = origin.source.datacenter.as_ref().filter(|name| *name != own).map(|name| {
        format!(
            "the snapshot is of datacenter {:.100}, and has replaced the data of {own}",
            name.escape_default().to_string()
        )
    });
    if !host.resolver().enabled() {
        return Vec::from_iter(datacenter);
    }

    let invitations = added_invitations(store, former, host.unix_ms());
    let warnings =
        [removed_tokens(host, store, former), datacenter, added_tokens(host, store, former, origin), invitations];
    warnings.into_iter().flatten().collect()
}

fn valid_tokens(store: &Store, unix_ms: u64) -> impl Iterator<Item = &Token> {
    let tokens = store.acl().tokens().map(AsRef::as_ref);
    tokens.filter(move |token: &&Token| token.accessor != Token::ANONYMOUS && !token.has_expired(unix_ms))
}

/// A warning about deleted tokens that a restore has brought back or, in another cluster, added management tokens.
fn added_tokens<H: Host>(host: &H, store: &Store, former: &Store, origin: &Origin) -> Option<String> {
    let config = &host.facts().config;
    let (common, mut added): (Vec<_>, _) =
        valid_tokens(store, host.unix_ms()).partition(|token| former.acl().token(token.accessor).is_some());

    // Older backups and clusters lack IDs, so a common token also shows a common origin, unless it is replicated.
    let copies_tokens = wan::primary(config, store) != config.datacenter;
    let subject = if origin.is_own || common.iter().any(|token| token.local || !copies_tokens) {
        "tokens that were deleted since the snapshot have returned"
    } else {
        let manages = |token: &Token| {
            store.acl().rights(&token.grants, &config.datacenter, false).allows(Access::Write, Resource::Acl, "")
        };
        // Rebuilt servers have created their configured tokens under other accessors.
        added.retain(|token| former.acl().token_by(&token.digest).is_none() && manages(token));
        "the snapshot has added management tokens (after a theft, restore it with -without-credentials)"
    };
    (!added.is_empty()).then(|| format!("{subject}: {}", short_list(added.iter().map(|token| &token.accessor))))
}

/// A warning about the `former` tokens that a restore has removed. Their instances last only until an agent restart.
fn removed_tokens<H: Host>(host: &H, store: &Store, former: &Store) -> Option<String> {
    // Check the current view too: the leader has created the configured tokens again, under other accessors.
    let view = host.view();
    let has_ended =
        |token: &&Token| [store, &view.store].iter().all(|store| store.acl().token_by(&token.digest).is_none());
    let ended = Vec::from_iter(valid_tokens(former, host.unix_ms()).filter(has_ended));
    (!ended.is_empty()).then(|| {
        let tokens = short_list(ended.into_iter().map(token_label));
        format!("tokens that the snapshot lacks have ended, so give their services and machines new ones: {tokens}")
    })
}

fn token_label(token: &Token) -> String {
    let services = token.grants.services.iter().map(|identity| &identity.service);
    match services.chain([&token.description]).find(|name| !name.is_empty()) {
        Some(name) => format!("{} ({name:.60})", token.accessor),
        None => token.accessor.to_string(),
    }
}

fn added_invitations(store: &Store, former: &Store, unix_ms: u64) -> Option<String> {
    let [saved, former] = [store, former].map(|store| {
        let valid = store.enrolments().invitations().filter(|row| row.status(unix_ms) == InvitationStatus::Valid);
        BTreeSet::from_iter(valid.map(|invitation| invitation.id()))
    });
    let added = &saved - &former;
    (!added.is_empty()).then(|| format!("the snapshot has added valid invitations: {}", short_list(added.iter())))
}

/// Where a backup comes from.
#[derive(Debug, Default)]
pub struct Origin {
    source: Source,
    /// The node IDs of the backup's servers, which identify its cluster if it has no cluster ID.
    servers: Vec<Uuid>,
    /// The datacenter of a snapshot of Consul; empty if it names none.
    consul_datacenter: Option<String>,
    /// Whether this cluster has saved the backup, or was restored from the one that has.
    pub(super) is_own: bool,
}

impl Origin {
    pub fn new(source: Source, meta: &Meta) -> Self {
        let servers = meta.configuration.servers.iter().map(|server| server.id).filter(|id| !id.is_nil());
        Self { source, servers: servers.collect(), ..Self::default() }
    }

    #[must_use]
    pub fn with_consul_datacenter(self, consul_datacenter: Option<String>) -> Self {
        Self { consul_datacenter, ..self }
    }

    /// Sets `is_own`: whether the backup comes from the target cluster or one of its predecessors.
    pub(super) fn compared_with(self, backup: &Store, target: &RestoreTarget) -> Self {
        let is_listed = |id: &Uuid| has_cluster(&target.clusters, *id);
        // A rebuilt cluster may have the same servers, but has another CA.
        let has_same_ca = backup.authority().is_some_and(|root| target.trust_domain == Some(root.trust_domain));
        let is_own = match self.source.cluster {
            Some(cluster) if is_listed(&cluster) => true,
            Some(_) => self.servers.iter().any(is_listed),
            None => self.servers.iter().any(|id| is_listed(id) || (has_same_ca && target.servers.contains(id))),
        };
        Self { is_own: is_own && self.consul_datacenter.is_none(), ..self }
    }

    /// Whether it is normal to restore this backup into the target, which was created at `founded_ms`. That includes a
    /// rebuilt cluster, which is younger than its backup.
    pub(super) fn is_expected(&self, backup: &Store, target: &RestoreTarget, founded_ms: u64) -> bool {
        // Backups of earlier releases have only the date of their last write.
        let saved_ms = self.source.saved_ms.unwrap_or_else(|| backup.clock().saturating_add(backup.time_ms()));
        let is_filtered = self.source.filtered_cluster.is_some_and(|cluster| has_cluster(&target.clusters, cluster));
        // After a foreign restore is undone, its cluster stays listed as a predecessor, and only the CA shows the undo.
        let is_undone = self.source.cluster.is_some_and(|cluster| has_cluster(&target.clusters[1..], cluster))
            && has_other_ca(backup, target.trust_domain);
        (self.is_own && !is_undone) || is_filtered || self.consul_datacenter.is_some() || saved_ms <= founded_ms
    }

    /// Whether a whole restore keeps the current sessions. If the cluster has another CA than the backup, they come
    /// from a foreign backup, whose restore this one undoes.
    pub(super) fn keeps_locks(&self, backup: &Store, today: &Store) -> bool {
        let trust_domain = today.authority().map(|root| root.trust_domain);
        self.is_own && !has_other_ca(backup, trust_domain) && today.feature_level() >= EDITS_LEVEL
    }

    /// The name of the backup's datacenter, if that is not `own`.
    pub(super) fn other_datacenter<'a>(&'a self, backup: &Store, own: &str) -> Option<&'a str> {
        match self.source.datacenter.as_deref().or(self.consul_datacenter.as_deref()) {
            // An older snapshot names no datacenter, but that of a secondary names its primary.
            None | Some("") => backup.replication().is_some_and(|copy| copy.source == own).then_some("(a secondary)"),
            Some(name) => (name != own).then_some(name),
        }
    }

    /// The ids that identify the cluster which saved the backup; empty if that is this one.
    fn predecessors<H: Host>(&self, host: &H) -> Vec<Uuid> {
        let own = host.state().servers().lock().lineage();
        match self.source.cluster {
            Some(cluster) if own == Some(Lineage::of(cluster)) => Vec::new(),
            Some(cluster) => vec![cluster],
            None => self.servers.clone(),
        }
    }
}

fn has_cluster(clusters: &[Uuid], id: Uuid) -> bool {
    clusters.iter().any(|cluster| Lineage::of(*cluster) == Lineage::of(id))
}

/// Whether a backup has a CA, and it is another than the cluster's, which has this trust domain.
fn has_other_ca(backup: &Store, trust_domain: Option<Uuid>) -> bool {
    backup.authority().zip(trust_domain).is_some_and(|(saved, present)| saved.trust_domain != present)
}

/// Restores `store` whole with the permissions of `token`. The error is the response to the client.
pub async fn restore<H: Host>(host: &H, store: &Store, origin: &Origin, token: &str) -> Result<Restored, Reply> {
    let own = &host.facts().config.datacenter;
    let former = host.view().store.clone();

    // A move from Consul may rename its datacenter.
    let is_foreign = origin.consul_datacenter.is_none() && origin.other_datacenter(store, own).is_some();
    let id = host.rng().number() | if is_foreign { FOREIGN_RESTORE_BITS } else { 0 };
    // Client agents of another datacenter cannot move to this one.
    let predecessors = if is_foreign { Vec::new() } else { origin.predecessors(host) };
    let last_step = |count| match predecessors.is_empty() {
        _ if origin.keeps_locks(store, &former) => RestoreCommand::CommitKeepingLocks { id, count },
        true => RestoreCommand::Commit { id, count },
        false => RestoreCommand::CommitAsSuccessor { id, count, predecessors },
    };
    commit(host, id, store, token, last_step).await?;

    await_tokens(host, token).await;
    Ok(Restored { id, warnings: warnings(host, store, &former, origin) })
}

/// Stages a backup, and commits it with the command that `last_step` builds from the number of staged steps.
pub(super) async fn commit<H: Host>(
    host: &H,
    id: u64,
    store: &Store,
    token: &str,
    last_step: impl FnOnce(u64) -> RestoreCommand,
) -> Result<(), Reply> {
    let submitter = Submitter::Token(token);
    let staged = stage(host, id, store, submitter).await;
    finish(host, id, staged.map(last_step), submitter).await
}

/// Divides edits into the steps that stage them. There is at least one.
pub(super) fn steps(edits: Vec<Edit>) -> Vec<Vec<Edit>> {
    let mut steps = Vec::new();
    let mut step = Vec::new();
    let mut bytes = 0;
    for edit in edits {
        let size = edit.size();
        if bytes > 0 && bytes + size > EDITS_STEP {
            steps.push(std::mem::take(&mut step));
            bytes = 0;
        }
        bytes += size;
        step.push(edit);
    }
    steps.push(step);
    steps
}

/// Stages and commits edits that were planned against the state with the highest index `base`, and waits until all are
/// applied. Returns a warning for the operator, if there is one.
pub(super) async fn commit_edits<H: Host>(
    host: &H,
    id: u64,
    steps: Vec<Vec<Edit>>,
    base: Index,
    token: &str,
) -> Result<Option<String>, Reply> {
    let submitter = Submitter::Token(token);
    let staged = async {
        let count = steps.len() as u64;
        for (number, edits) in (0..).zip(steps) {
            apply(host, RestoreCommand::StageEdits { id, number, edits }, submitter).await?;
        }
        Ok(RestoreCommand::CommitEdits { id, count, base })
    };
    finish(host, id, staged.await, submitter).await?;

    // A follower may not have applied the commit yet.
    if confirmed_view(host, host.now() + CALL_TIMEOUT).await.is_err() || !await_edits(host).await {
        return Ok(Some("the restore is committed, and the next leader completes it if necessary".to_owned()));
    }
    let spared = host.view().store.spared_keys(id);
    Ok((spared > 0).then(|| format!("keys that were written during the restore keep those values: {spared}")))
}

/// Waits until no restore has edits left, and returns whether that is so.
pub(super) async fn await_edits<H: Host>(host: &H) -> bool {
    await_store(host, EDITS_TIMEOUT, |store| store.restore_continuation().is_none()).await
}

/// Applies the commit, unless staging has failed. A restore that fails is aborted.
async fn finish<H: Host>(
    host: &H,
    id: u64,
    commit: Result<RestoreCommand, Reply>,
    submitter: Submitter<'_>,
) -> Result<(), Reply> {
    let result = match commit {
        Ok(commit) => apply(host, commit, submitter).await,
        Err(reply) => Err(reply),
    };
    if result.is_err() {
        // If this fails too, the staged rows are removed after a timeout.
        submit(host, Command::Restore(RestoreCommand::Abort { id }), submitter, || {}).await;
    }
    result
}

/// Sends the rows of a restore through the log, and returns the number of steps.
pub async fn stage<H: Host>(host: &H, id: u64, store: &Store, submitter: Submitter<'_>) -> Result<u64, Reply> {
    apply(host, RestoreCommand::Begin { id }, submitter).await?;
    // `to_backup` adds the feature level, which the backups of earlier releases lack.
    let mut tables = store.to_backup().tables().peekable();
    let mut number = 0;
    while tables.peek().is_some() {
        let mut bytes = 0;
        let mut rows = Vec::new();
        while bytes < STEP
            && let Some(table) = tables.next()
        {
            bytes += table.len();
            rows.push(table.into());
        }
        apply(host, RestoreCommand::Stage { id, number, rows }, submitter).await?;
        number += 1;
    }
    Ok(number)
}

/// Repeats a step until it has certainly been applied.
async fn apply<H: Host>(host: &H, command: RestoreCommand, submitter: Submitter<'_>) -> Result<(), Reply> {
    applied(host, submit_for_client(host, &Command::Restore(command), submitter).await)
}

fn applied<H: Host>(host: &H, result: Result<Option<Outcome>, Unserved>) -> Result<(), Reply> {
    match result {
        Ok(Some(Outcome::Refused(refusal))) => Err(Reply::text(500, refusal::text(&refusal))),
        Ok(Some(_done)) => Ok(()),
        Ok(None) => Err(outcome_unknown()),
        Err(reason) => Err(forward::refusal(host, reason)),
    }
}

/// Waits until the caller's token and the DNS token work again, so that a script can continue right after the restore.
pub async fn await_tokens<H: Host>(host: &H, token: &str) {
    if !host.resolver().enabled() {
        return;
    }
    let deadline = host.now() + TOKENS_TIMEOUT;
    host.resolver().invalidate(host.now());
    // A follower may not have applied the restore yet.
    if host.facts().config.server && confirmed_view(host, deadline).await.is_err() {
        return;
    }
    for token in [token, &host.resolver().secret_for_dns()] {
        while host.now() < deadline && authorize::identify(host, &host.view(), token).await.is_err() {
            host.pause(TOKENS_POLL, host.leadership()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_api::rpc::{decode_request, encode};

    #[test]
    fn a_leader_can_decode_every_step_of_small_edits() {
        let steps = steps(vec![Edit::RaiseSequence(u64::MAX); 100_000]);
        assert_eq!(steps.iter().map(Vec::len).sum::<usize>(), 100_000);
        for edits in steps {
            let command = Command::Restore(RestoreCommand::StageEdits { id: u64::MAX, number: 0, edits });
            assert!(decode_request::<Command>(&encode(&command)).is_ok());
        }
    }
}
