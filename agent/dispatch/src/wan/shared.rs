//! Serves replication at the primary: the rows that secondary datacenters copy, and their intermediate CAs.

use crate::authorize;
use crate::forward::confirmed_view;
use crate::host::Host;
use lictor_api::ca::provider::{self, ProviderError};
use lictor_api::ca::rotation;
use lictor_api::http::wan::primary;
use lictor_api::rpc::wan::{SharedUpdate, WanError};
use lictor_catalog::Index;
use lictor_catalog::command::HOLDER_LEVEL;
use lictor_catalog::replication::{Intermediate, SharedChange, SharedVersion};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::sync::Arc;
use std::time::Duration;

/// How long a request waits for a change. The response also tells the secondary that it is up to date.
pub(crate) const POLL_TIME: Duration = Duration::from_secs(2);
const NO_KEY: &str =
    "the primary has no key for its root: run `lictor connect ca set-config -force-without-cross-signing` there";
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// The current state, if this is a primary and the token may have all its secrets. A state that a quorum has not
/// confirmed could bring a deleted token back.
async fn authorized_view<H: Host>(host: &H, token: &str) -> Result<Arc<View>, WanError> {
    let view = confirmed_view(host, host.now() + QUORUM_TIMEOUT).await?;
    authorize::authorize_backup(host, &view, token)?;
    let config = &host.facts().config;
    let own = &config.datacenter;
    let primary = primary(config, &view.store);
    if primary != own {
        return Err(WanError::Failed(format!("{own} is no primary: its own primary datacenter is {primary}")));
    }
    Ok(view)
}

pub(crate) async fn update<H: Host>(
    host: &H,
    datacenter: &str,
    known: Option<SharedVersion>,
    token: &str,
) -> Result<SharedUpdate, WanError> {
    let sent = &host.state().federation().sent;
    let mut view = authorized_view(host, token).await?;
    let cluster = host.cluster().ok_or(Unserved::NotCaughtUp)?;

    let version =
        |view: &View| SharedVersion { cluster, restore: view.store.last_restore(), index: view.store.shared_index() };
    let is_current = known == Some(version(&view));
    let base = if is_current { Some(view.store.shared_rows()) } else { known.and_then(|known| sent.get(known)) };

    let deadline = host.now() + POLL_TIME;
    while known == Some(version(&view)) && host.now() < deadline {
        host.reach(Index(view.applied.0 + 1), deadline).await;
        view = host.view();
    }

    // Authorize again, since the awaited change may be the deletion of this token.
    authorize::authorize_backup(host, &view, token)?;

    let rows = view.store.shared_rows();
    let version = version(&view);
    let base = if known.is_some_and(|known| known.restore == version.restore) { base } else { None };
    let is_full = base.is_none();
    let mut changes = rows.changes_since(&base.unwrap_or_default());
    if !host.state().federation().supports(datacenter, HOLDER_LEVEL) {
        changes.iter_mut().for_each(SharedChange::remove_holder);
    }
    sent.insert(version, rows);
    Ok(SharedUpdate { version, is_full, changes, roots: view.store.roots(), has_acls: host.resolver().enabled() })
}

/// Signs an intermediate CA for the secondary `datacenter`, which has this public key.
pub(crate) async fn intermediate<H: Host>(
    host: &H,
    datacenter: &str,
    key: &[u8],
    token: &str,
) -> Result<Intermediate, WanError> {
    let view = authorized_view(host, token).await?;
    let root = view.store.authority().ok_or_else(|| WanError::Failed("the primary has no root yet".to_owned()))?;
    let failed = |cause| WanError::Failed(format!("no intermediate certificate can be signed: {cause}"));
    if provider::uses_vault(&view.store) {
        return Err(failed(format!("the root is in Vault: upgrade the servers of {datacenter}")));
    }
    rotation::allows_intermediates(root).map_err(|error| failed(error.to_string()))?;
    let authority = host
        .sign_intermediate(root, datacenter, key)
        .map_err(|cause| failed(if root.key.is_empty() { NO_KEY.to_owned() } else { cause.to_string() }))?;
    tracing::info!("signed an intermediate certificate for datacenter {datacenter:?}");
    Ok(Intermediate { root: root.id.clone(), authority: Arc::new(authority) })
}

/// As [`intermediate`], for a root in Vault.
pub(crate) async fn vault_intermediate<H: Host>(
    host: &H,
    datacenter: &str,
    request: &str,
    token: &str,
) -> Result<Intermediate, WanError> {
    let view = authorized_view(host, token).await?;
    let (vault, root) = host.state().vault.as_ref().zip(view.store.authority()).ok_or(Unserved::NotCaughtUp)?;
    let signed = async {
        Ok(vault.session(&provider::stored(&view.store)?).await?.sign_intermediate(root, datacenter, request).await?)
    };
    let failed = |error: ProviderError| WanError::Failed(format!("no intermediate certificate can be signed: {error}"));
    Ok(Intermediate { root: root.id.clone(), authority: Arc::new(signed.await.map_err(failed)?) })
}

/// The bits that are set in a restore's ID if its backup comes from another datacenter. The mark is part of the ID
/// because every version of the replication messages carries that to the secondaries.
pub(crate) const FOREIGN_RESTORE_BITS: u64 = 0xffff_ffff << 32;

/// Whether the restore with this ID has brought the data of another datacenter.
pub(crate) const fn is_foreign(id: u64) -> bool {
    id & FOREIGN_RESTORE_BITS == FOREIGN_RESTORE_BITS
}
