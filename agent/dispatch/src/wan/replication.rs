//! The leader of a secondary datacenter copies the primary's ACLs, config entries and CA roots, and renews its
//! intermediate CA.
//!
//! Replication starts only if it would lose none of this datacenter's own rows, or an operator has asked for it.

use super::shared::{POLL_TIME, is_foreign};
use super::state::Federation;
use crate::forward::CALL_TIMEOUT;
use crate::host::{Host, sleep};
use crate::wan;
use lictor_api::ca::intermediate::IntermediateKey;
use lictor_api::ca::provider;
use lictor_api::http::wan::{ReplicationStatus, primary};
use lictor_api::rpc;
use lictor_api::rpc::wan::{Request, SharedUpdate, WanError};
use lictor_base::backoff::Backoff;
use lictor_catalog::command::HOLDER_LEVEL;
use lictor_catalog::model::Secret;
use lictor_catalog::model::Token;
use lictor_catalog::replication::{Intermediate, ReplicationCommand, Roots, SharedChange, SharedRows, SharedVersion};
use lictor_catalog::{Authority, Command, Index, Outcome, Store};
use lictor_gossip::Lineage;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(3));
/// How often a server that does not replicate checks whether it should.
const IDLE: Duration = Duration::from_secs(2);
/// The delay before a new intermediate CA is requested, after one with unusable dates or a failure of Vault to sign.
const SIGNING_DELAY: Duration = Duration::from_secs(30);
/// An intermediate CA that becomes valid within this many seconds is kept: a later one would be no better.
const SKEW_MAX: u64 = 3600;
/// How long a deleted token that has come back is reported.
const RETURNED_TOKEN_REPORT_TIME: Duration = Duration::from_secs(24 * 3600);
/// Size from which changes are split into several entries of the log, in bytes.
const BATCH: usize = 1 << 20;
/// The index recorded for a copy between two batches. No primary has it, since no shared row is written so early.
const INCOMPLETE: Index = Index(1);

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("the primary datacenter refuses acl.tokens.replication: {0}")]
    Token(String),
    #[error("acl.tokens.replication is not set on the leader of this datacenter")]
    NoToken,
    #[error("no server of the primary datacenter is known: check retry_join_wan")]
    NoPrimary,
    #[error(transparent)]
    Wan(WanError),
    #[error("ACLs are enabled here, but not in the primary datacenter")]
    NoAcls,
    #[error("ACLs are enabled in the primary datacenter, but not here, where anyone could read its tokens")]
    UnprotectedTokens,
    #[error(
        "this datacenter has {0} policies, roles, global tokens or config entries that replication would delete or change"
    )]
    Conflicts(usize),
    #[error("no key can be generated: {0}")]
    Key(String),
    #[error(
        "a new intermediate CA is not valid at this server's date: check the clocks here and in the primary datacenter"
    )]
    Date,
    /// This server no longer leads, or a state has changed meanwhile.
    #[error("the copy could not be written")]
    Outdated,
}

impl From<WanError> for Error {
    fn from(error: WanError) -> Self {
        match error {
            WanError::Denied(reason) => Self::Token(reason),
            WanError::Unknown => Self::NoPrimary,
            other => Self::Wan(other),
        }
    }
}

/// What a copy does about the holders of tokens.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Holders {
    /// This datacenter's feature level is too low for them.
    Omitted,
    /// The level has just risen, so all rows are requested again.
    Missing,
    Copied,
}

/// Replicates the primary while this server leads a secondary. `generate` makes the key of an intermediate CA.
pub async fn run<H: Host, E: Display>(host: &H, generate: impl Fn() -> Result<IntermediateKey, E>) {
    let federation = host.state().federation();
    let mut next_signing = host.now();
    let mut backoff = RETRY;
    // Whether the last copy was made below the feature level of holders.
    let mut lacks_holders = false;

    loop {
        let leadership = host.leadership();
        // A datacenter that would copy itself has been restored from its secondary's snapshot, so stop replicating.
        let own = &host.facts().config.datacenter;
        if host.view().leading && host.view().store.replication().is_some_and(|copy| copy.source == *own) {
            let _ = write(host, ReplicationCommand::Stop).await;
        }

        if !should_replicate(host) {
            *federation.replication() = ReplicationStatus::default();
            host.pause(IDLE, leadership).await;
            continue;
        }

        federation.replication().confirmed.get_or_insert_with(|| host.now());
        let may_sign = host.now() >= next_signing;
        let generate =
            || if may_sign { generate().map_err(|error| Error::Key(error.to_string())) } else { Err(Error::Date) };
        let takes_holders = host.view().store.feature_level() >= HOLDER_LEVEL;
        let holders = match (takes_holders, lacks_holders) {
            (false, _) => Holders::Omitted,
            (true, true) => Holders::Missing,
            (true, false) => Holders::Copied,
        };
        match copy(host, federation, holders, &generate).await {
            Ok(unsigned) => {
                lacks_holders = !takes_holders;
                backoff = RETRY;
                if may_sign {
                    let is_set_up = host.view().store.signer().is_some();
                    next_signing =
                        host.now() + if is_set_up && unsigned.is_some() { SIGNING_DELAY } else { Duration::ZERO };
                    federation.replication().vault = unsigned
                        .map(|error| crate::tasks::vault::condition(&host.view().store, &error, host.unix_ms()));
                }
            }
            Err(error) => {
                if may_sign && matches!(error, Error::Date) {
                    next_signing = host.now() + SIGNING_DELAY;
                }
                if !matches!(error, Error::Outdated) {
                    federation.replication().error = Some((host.unix_ms(), error.to_string()));
                }
                // A primary that joins ends the backoff.
                host.pause(backoff.delay(&mut host.rng()), leadership).await;
            }
        }
    }
}

fn should_replicate<H: Host>(host: &H) -> bool {
    let view = host.view();
    let is_secondary = view.store.replication().is_some() || wan::expects_primary(host);
    view.leading && is_secondary
}

async fn write<H: Host>(host: &H, command: ReplicationCommand) -> Result<(), Error> {
    match host.write(Command::Replication(command), host.now() + CALL_TIMEOUT).await {
        Ok(Outcome::Matched(true)) => Ok(()),
        _ => Err(Error::Outdated),
    }
}

/// Sends a request with the replication token.
async fn request<H: Host, T: serde::de::DeserializeOwned>(
    host: &H,
    make: impl FnOnce(Secret) -> Request,
) -> Result<T, Error> {
    let token = host.resolver().tokens().replication;
    if token.reveal().is_empty() && host.resolver().enabled() {
        return Err(Error::NoToken);
    }
    let request = make(token);
    let primary = primary(&host.facts().config, &host.view().store).to_owned();
    Ok(wan::request(host, &primary, request, POLL_TIME + CALL_TIMEOUT).await?)
}

fn version(store: &Store) -> Option<SharedVersion> {
    store.replication()?.version
}

/// Waits for the primary's next changes, and applies them. `Ok(Some(error))`: the rows were copied, but Vault has not
/// signed the intermediate CA.
async fn copy<H: Host>(
    host: &H,
    federation: &Federation,
    holders: Holders,
    generate: &impl Fn() -> Result<IntermediateKey, Error>,
) -> Result<Option<Error>, Error> {
    let restore = host.view().store.last_restore();
    let known = version(&host.view().store);
    let is_first = host.view().store.replication().is_none_or(|copy| copy.cluster.is_none());
    let base = if holders == Holders::Missing { None } else { known };
    let SharedUpdate { version, is_full, mut changes, roots, has_acls } =
        request(host, |token| Request::Shared { known: base, token }).await?;
    if holders == Holders::Omitted {
        changes.iter_mut().for_each(SharedChange::remove_holder);
    }
    if has_acls != host.resolver().enabled() {
        return Err(if has_acls { Error::UnprotectedTokens } else { Error::NoAcls });
    }

    if is_full {
        let primary = SharedRows::from_changes(&changes);
        let is_related = is_related(&host.view().store, &changes, roots.as_ref());
        start(host, federation, &primary, version, is_related).await?;
        let history = |version: SharedVersion| (version.cluster, version.restore);
        // Without a version, the first copy was interrupted, or this datacenter has had another primary.
        if is_related == Some(true) && known.map_or(is_first, |known| history(known) != history(version)) {
            note_returned_tokens(host, federation, &changes);
        }
        changes = primary.changes_since(&host.view().store.shared_rows());
        if !changes.is_empty() {
            tracing::info!("copying {} changes from the primary datacenter", changes.len());
        }
    }

    if is_full || known != Some(version) {
        apply(host, restore, known, version, changes).await?;
    }

    let mut unsigned = None;
    if let Some(roots) = roots {
        match copy_roots(host, &roots, generate).await {
            Err(error) if provider::is_vault(&roots.rotation) && !matches!(error, Error::Outdated) => {
                unsigned = Some(error)
            }
            result => result?,
        }
    }

    let mut status = federation.replication();
    status.confirmed = Some(host.now());
    status.success_unix_ms = Some(host.unix_ms());
    status.conflicts.clear();
    status.returned.retain(|accessor, until| host.now() < *until && host.view().store.acl().token(*accessor).is_some());
    Ok(unsigned)
}

fn tokens(rows: &[SharedChange]) -> impl Iterator<Item = &Token> {
    rows.iter().filter_map(|row| match row {
        SharedChange::PutAcl(row) => {
            row.token().map(|token| &**token).filter(|token| token.accessor != Token::ANONYMOUS)
        }
        _ => None,
    })
}

/// Whether the primary's rows share a history with the local ones. `None` if it has neither tokens nor a CA to compare.
fn is_related(own: &Store, rows: &[SharedChange], roots: Option<&Roots>) -> Option<bool> {
    // Compare both the trust domain and the root's ID: the one may be configured, and the other imported.
    let ids = |roots: &Roots| -> BTreeSet<_> {
        let all = roots.rotation.retired.iter().map(|retired| &retired.root).chain([&roots.active]);
        all.map(|root| (root.trust_domain, root.id.clone())).collect()
    };
    let by_ca = own.roots().zip(roots).map(|(own, roots)| !ids(&own).is_disjoint(&ids(roots)));
    let is_common =
        |token: &Token| own.acl().token(token.accessor).is_some_and(|own| own.created_ms == token.created_ms);
    tokens(rows).map(is_common).max().or(by_ca)
}

/// Records the deleted tokens that the primary has brought back. A token was probably deleted if it is missing here,
/// although it is older than the last copy or this leader.
fn note_returned_tokens<H: Host>(host: &H, federation: &Federation, rows: &[SharedChange]) {
    let view = host.view();
    let mut status = federation.replication();
    let copied_ms = status.confirmed.map_or(u64::MAX, |at| at.unix_ms(host.now().unix_ms_at_zero(host.unix_ms())));
    let earlier = tokens(rows).filter(|token| token.created_ms < copied_ms && !token.has_expired(host.unix_ms()));
    let returned = earlier.filter(|token| view.store.acl().token_by(&token.digest).is_none());
    status.returned.extend(returned.map(|token| (token.accessor, host.now() + RETURNED_TOKEN_REPORT_TIME)));
}

/// Makes this datacenter a secondary, unless it would lose rows. A primary that is empty or has another cluster's or
/// datacenter's data is checked in the same way, because this may be the last copy. One that was recovered, or restored
/// from its own backup, is the same primary.
async fn start<H: Host>(
    host: &H,
    federation: &Federation,
    primary: &SharedRows,
    offered: SharedVersion,
    is_related: Option<bool>,
) -> Result<(), Error> {
    if host.resolver().enabled() && !primary.has_acls() {
        return Err(Error::NoAcls);
    }

    let view = host.view();
    let known = view.store.replication().map(|replication| replication.cluster);
    let is_restored =
        offered.restore.is_some() && version(&view.store).is_none_or(|known| known.restore != offered.restore);
    let is_related = if offered.restore.is_some_and(is_foreign) { Some(false) } else { is_related };
    let is_same = |cluster| match is_related {
        Some(is_related) if is_restored => is_related,
        _ => Lineage::of(cluster) == Lineage::of(offered.cluster),
    };
    if known.is_some_and(|known| known.is_none_or(is_same)) {
        return Ok(());
    }

    let conflicts = view.store.shared_rows().lost_at(primary, host.unix_ms());
    let cas = Some(view.store.shared_index());
    drop(view);
    let count = conflicts.len();
    federation.replication().conflicts = conflicts;
    if count > 0 {
        // Wait before the retry, since each attempt transfers all rows.
        sleep(host, IDLE).await;
        return Err(Error::Conflicts(count));
    }

    if known.is_none() {
        let source = host.facts().config.primary_datacenter.clone();
        write(host, ReplicationCommand::Start { source: source.clone(), cas }).await?;
        tracing::info!("replication from the primary datacenter {source} has started");
    }
    Ok(())
}

/// Writes changes in batches. A leader that takes over between two batches requests all rows again, but still knows
/// which cluster and restore were accepted. The first copy has no version until it is complete.
async fn apply<H: Host>(
    host: &H,
    restore: Option<u64>,
    mut base: Option<SharedVersion>,
    version: SharedVersion,
    all: Vec<SharedChange>,
) -> Result<(), Error> {
    let mut changes = Vec::new();
    let mut size = 0;
    for change in all {
        if size >= BATCH {
            let reached = base.map(|_| SharedVersion { index: INCOMPLETE, ..version });
            let changes = std::mem::take(&mut changes);
            write(host, ReplicationCommand::Apply { restore, base, version: reached, changes }).await?;
            base = reached;
            size = 0;
        }
        size += rpc::encode(&change).len();
        changes.push(change);
    }
    write(host, ReplicationCommand::Apply { restore, base, version: Some(version), changes }).await
}

async fn copy_roots<H: Host>(
    host: &H,
    primary: &Roots,
    generate: &impl Fn() -> Result<IntermediateKey, Error>,
) -> Result<(), Error> {
    let view = host.view();
    let now_ms = host.unix_ms();
    let first_end =
        view.store.rotation().and_then(|rotation| rotation.retired.iter().map(|retired| retired.until_ms).min());
    let mut roots = view.store.merge_roots(primary, now_ms);
    if let Some(end_ms) = first_end.filter(|end_ms| *end_ms <= now_ms) {
        let confirmed_ms = crate::tasks::date::confirmed_ms(host).await;
        roots = view.store.merge_roots(primary, confirmed_ms.unwrap_or_else(|| end_ms.saturating_sub(1)));
    }

    let is_renewal = view.store.intermediates().last().is_some_and(|last| last.root == primary.active.id);
    let is_usable = |Intermediate { root, authority }: &Intermediate| {
        *root == primary.active.id
            && (authority.not_before.saturating_sub(SKEW_MAX)..authority.not_before.midpoint(authority.not_after))
                .contains(&(host.unix_ms() / 1000))
    };
    // A former primary that still has a Vault provider needs a new intermediate, whose write drops those credentials.
    let has_intermediate =
        view.store.intermediates().last().is_some_and(is_usable) && view.store.ca_provider().is_none();
    if has_intermediate && view.store.roots().as_ref() == Some(&roots) {
        return Ok(());
    }

    drop(view);
    let intermediate = if has_intermediate { None } else { Some(new_intermediate(host, primary, generate()?).await?) };
    // Do not store an unusable renewal: each one would evict an earlier intermediate that is still in use.
    if is_renewal && intermediate.as_ref().is_some_and(|new| !is_usable(new)) {
        return Err(Error::Date);
    }

    write(host, ReplicationCommand::Ca { roots: Box::new(roots), intermediate }).await
}

async fn new_intermediate<H: Host>(host: &H, primary: &Roots, key: IntermediateKey) -> Result<Intermediate, Error> {
    let for_vault = if provider::is_vault(&primary.rotation) {
        Some(key.request().map_err(|error| Error::Key(error.to_string()))?)
    } else {
        None
    };
    let message = |token| match for_vault {
        Some(request) => Request::VaultIntermediate { request, token },
        None => Request::Intermediate { key: key.public, token },
    };
    let Intermediate { root, authority } = request(host, message).await?;
    if root != primary.active.id {
        return Err(Error::Outdated);
    }
    Ok(Intermediate { root, authority: Arc::new(Authority { key: key.private, ..Arc::unwrap_or_clone(authority) }) })
}
