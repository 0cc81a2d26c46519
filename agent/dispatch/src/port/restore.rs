//! Replaces the catalog by a backup, step by step through the log.

use crate::forward::{self, confirmed_view, outcome_unknown};
use crate::host::Host;
use crate::sync::{Submitter, submit, submit_for_client};
use crate::wan::shared::FOREIGN_ID;
use crate::{authorize, dispatch};
use lictor_api::acl::digest;
use lictor_api::call::{Call, Method, Params, Reply};
use lictor_api::http::wire::enrolment::WireInvitation;
use lictor_api::http::{refusal, wan};
use lictor_api::rpc::restore::RestoreTarget;
use lictor_base::list::short_list;
use lictor_catalog::acl::{Access, Resource};
use lictor_catalog::enrolment::InvitationStatus;
use lictor_catalog::model::Token;
use lictor_catalog::{Authorizer as _, Command, Outcome, RestoreCommand, Store};
use lictor_core::archive::{Meta, Source};
use lictor_core::unserved::Unserved;
use lictor_gossip::Lineage;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

/// Bytes of rows that are staged in one step: large compared to the cost of a step, small compared to the limit of a
/// message.
const STEP: usize = 1 << 20;
/// How long the response waits for the leader to create the configured tokens again. Other tokens never return.
const TOKENS_TIMEOUT: Duration = Duration::from_secs(1);
const TOKENS_POLL: Duration = Duration::from_millis(20);

/// A token as the API lists it.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TokenRow {
    #[serde(rename = "AccessorID")]
    accessor: Uuid,
    #[serde(default, rename = "SecretID")]
    secret: String,
    #[serde(default)]
    description: String,
    #[serde(default)]
    service_identities: Vec<IdentityRow>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct IdentityRow {
    service_name: String,
}

impl TokenRow {
    fn label(&self) -> String {
        let services = self.service_identities.iter().map(|identity| &identity.service_name);
        match services.chain([&self.description]).find(|name| !name.is_empty()) {
            Some(name) => format!("{} ({name:.60})", self.accessor),
            None => self.accessor.to_string(),
        }
    }
}

/// `None` if they cannot be read.
async fn list_tokens<H: Host>(host: &H, token: &str) -> Option<Vec<TokenRow>> {
    if host.resolver().enabled() { Box::pin(list(host, "/v1/acl/tokens", token)).await } else { None }
}

/// What an operator should know about a restore of `store`. Call it beforehand, with the `present` tokens.
async fn warnings<H: Host>(
    host: &H,
    store: &Store,
    origin: &Origin,
    present: Option<&[TokenRow]>,
    token: &str,
) -> Vec<String> {
    let own = &host.facts().config.datacenter;
    let datacenter = origin.source.datacenter.as_ref().filter(|name| *name != own).map(|name| {
        format!(
            "the snapshot is of datacenter {:.100}, and has replaced the data of {own}",
            name.escape_default().to_string()
        )
    });
    let mut warnings = Vec::from_iter(datacenter);
    if host.resolver().enabled() {
        warnings.extend(added_tokens(host, store, origin, present));
        warnings.extend(added_invitations(host, store, token).await);
    }
    warnings
}

/// `None` if the rows cannot be read.
async fn list<H: Host, T: DeserializeOwned>(host: &H, path: &str, token: &str) -> Option<Vec<T>> {
    let call = Call { token: token.to_owned(), ..Call::new(Method::Get, path, Params::default()) };
    serde_json::from_slice(&dispatch::serve(host, &call).await.0.body).ok()
}

/// Names the tokens that return to their cluster, or the management tokens that another cluster gets.
fn added_tokens<H: Host>(host: &H, store: &Store, origin: &Origin, rows: Option<&[TokenRow]>) -> Option<String> {
    let Some(rows) = rows else {
        return Some("the former tokens could not be listed, so deleted ones may have returned".to_owned());
    };

    let config = &host.facts().config;
    let present: BTreeSet<_> = rows.iter().map(|row| row.accessor).collect();
    let saved =
        store.acl().tokens().filter(|token| token.accessor != Token::ANONYMOUS && !token.has_expired(host.unix_ms()));
    let (common, mut added): (Vec<_>, _) = saved.partition(|token| present.contains(&token.accessor));

    // Older backups and clusters lack identities, so a common token is evidence too, unless it is the primary's.
    let copies_tokens = wan::primary(config, store) != config.datacenter;
    let subject = if origin.is_own || common.iter().any(|token| token.local || !copies_tokens) {
        "tokens that were deleted since the snapshot have returned"
    } else {
        // Rebuilt servers have created their configured tokens under other accessors.
        let secrets: BTreeSet<_> = rows.iter().map(|row| digest(&row.secret)).collect();
        let manages = |token: &Token| {
            store.acl().rights(&token.grants, &config.datacenter, false).allows(Access::Write, Resource::Acl, "")
        };
        added.retain(|token| !secrets.contains(&token.digest) && manages(token));
        "the snapshot has added management tokens (after a theft, restore it with -without-credentials)"
    };
    (!added.is_empty()).then(|| format!("{subject}: {}", short_list(added.iter().map(|token| &token.accessor))))
}

/// Names the `former` tokens that have ended. Their instances stay registered only until their agents restart.
async fn removed_tokens<H: Host>(host: &H, store: &Store, mut former: Vec<TokenRow>, token: &str) -> Option<String> {
    // The leader has created the configured ones again, under other accessors.
    let present = list_tokens(host, token).await.unwrap_or_default();
    let secrets: BTreeSet<_> = present.iter().map(|row| digest(&row.secret)).collect();
    former.retain(|row| {
        let secret = digest(&row.secret);
        store.acl().token_by(&secret).is_none() && !secrets.contains(&secret)
    });
    (!former.is_empty()).then(|| {
        let tokens = short_list(former.iter().map(TokenRow::label));
        format!("tokens that the snapshot lacks have ended, so give their services and machines new ones: {tokens}")
    })
}

async fn added_invitations<H: Host>(host: &H, store: &Store, token: &str) -> Option<String> {
    let saved =
        store.enrolments().invitations().filter(|saved| saved.status(host.unix_ms()) == InvitationStatus::Valid);
    let mut added: BTreeSet<_> = saved.map(|invitation| invitation.id()).collect();
    if added.is_empty() {
        return None;
    }
    // If the present ones cannot be listed, all are named.
    for present in list::<_, WireInvitation>(host, "/v1/acl/invitations", token).await.into_iter().flatten() {
        if present.status == InvitationStatus::Valid.name() {
            added.remove(&present.id);
        }
    }
    (!added.is_empty()).then(|| format!("the snapshot has added valid invitations: {}", short_list(added.iter())))
}

/// Where a backup comes from.
#[derive(Debug, Default)]
pub struct Origin {
    source: Source,
    /// The node IDs of its servers, which stand for the cluster if the backup names none.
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

    /// Finds out whether the backup is the target's own.
    pub(super) fn compared_with(self, backup: &Store, target: &RestoreTarget) -> Self {
        let is_listed = |id: &Uuid| target.clusters.iter().any(|cluster| Lineage::of(*cluster) == Lineage::of(*id));
        // A rebuilt cluster may have the same servers, but has another CA.
        let has_same_ca = backup.authority().is_some_and(|root| target.trust_domain == Some(root.trust_domain));
        let is_own = match self.source.cluster {
            Some(cluster) if is_listed(&cluster) => true,
            Some(_) => self.servers.iter().any(is_listed),
            None => self.servers.iter().any(|id| is_listed(id) || (has_same_ca && target.servers.contains(id))),
        };
        Self { is_own: is_own && self.consul_datacenter.is_none(), ..self }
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

/// Restores `store` whole with the permissions of `token`, and returns what an operator should know about it. The error is
/// the response to the client.
pub async fn restore<H: Host>(host: &H, store: &Store, origin: &Origin, token: &str) -> Result<Vec<String>, Reply> {
    let own = &host.facts().config.datacenter;
    let former_tokens = list_tokens(host, token).await;
    let warnings = Box::pin(warnings(host, store, origin, former_tokens.as_deref(), token)).await;

    // A move from Consul may rename its datacenter.
    let is_foreign = origin.consul_datacenter.is_none() && origin.other_datacenter(store, own).is_some();
    let id = host.rng().number() | if is_foreign { FOREIGN_ID } else { 0 };
    // Client agents of another datacenter cannot move to this one.
    let predecessors = if is_foreign { Vec::new() } else { origin.predecessors(host) };
    let last_step = |count| match predecessors.is_empty() {
        true => RestoreCommand::Commit { id, count },
        false => RestoreCommand::CommitAsSuccessor { id, count, predecessors },
    };
    commit(host, id, store, token, last_step).await?;

    if host.resolver().enabled() {
        await_tokens(host, token).await;
    }
    let removed = removed_tokens(host, store, former_tokens.unwrap_or_default(), token).await;
    Ok(removed.into_iter().chain(warnings).collect())
}

/// Stages a backup, and commits it by the command for that number of steps.
pub(super) async fn commit<H: Host>(
    host: &H,
    id: u64,
    store: &Store,
    token: &str,
    last_step: impl FnOnce(u64) -> RestoreCommand,
) -> Result<(), Reply> {
    let submitter = Submitter::Token(token);
    let result = match stage(host, id, store, submitter).await {
        Ok(count) => apply(host, last_step(count), submitter).await,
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
    // The backup may be one of a release that did not state the level.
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
async fn await_tokens<H: Host>(host: &H, token: &str) {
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
