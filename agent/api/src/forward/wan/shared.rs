//! The primary's side of replication: its shared rows, and the intermediate CAs of its secondaries.

use super::federation;
use crate::ca::rotation;
use crate::forward::views::ClusterMember;
use crate::forward::{Host, current, doors};
use crate::http::wan::primary;
use crate::rpc::wan::{SharedUpdate, WanError};
use lictor_catalog::Index;
use lictor_catalog::replication::{Intermediate, SharedRows, SharedVersion};
use lictor_core::unserved::Unserved;
use lictor_core::view::View;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// How long a request waits for a change. The response also tells the secondary that it is up to date.
pub(crate) const POLL_TIME: Duration = Duration::from_secs(2);
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of versions that are remembered. They share most of their memory.
const VERSIONS_MAX: usize = 64;

/// The versions that this server has sent last, from which secondaries will ask for changes.
#[derive(Debug, Default)]
pub(super) struct SentRows(Mutex<VecDeque<(SharedVersion, SharedRows)>>);

impl SentRows {
    fn get(&self, version: SharedVersion) -> Option<SharedRows> {
        let sent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        sent.iter().find(|(known, _)| *known == version).map(|(_, rows)| rows.clone())
    }

    fn insert(&self, version: SharedVersion, rows: SharedRows) {
        let mut sent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if sent.iter().all(|(known, _)| *known != version) {
            sent.truncate(VERSIONS_MAX - 1);
            sent.push_front((version, rows));
        }
    }
}

/// The current state, if this is a primary and the token may have all its secrets. A state that a quorum has not
/// confirmed could bring a deleted token back.
async fn authorized_view<H: Host>(host: &H, token: &str) -> Result<Arc<View>, WanError> {
    let view = current(host, host.now() + QUORUM_TIMEOUT).await?;
    doors::may_save(host, &view, token).map_err(WanError::Denied)?;
    let config = &host.facts().config;
    let (own, primary) = (&config.datacenter, primary(config, &view.store));
    if primary != own {
        return Err(WanError::Failed(format!("{own} is no primary: its own primary datacenter is {primary}")));
    }
    Ok(view)
}

pub(super) async fn update<H: ClusterMember>(
    host: &H,
    known: Option<SharedVersion>,
    token: &str,
) -> Result<SharedUpdate, WanError> {
    let sent = &federation(host).ok_or(WanError::Unknown)?.sent;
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
    // The change may be the deletion of this token.
    doors::may_save(host, &view, token).map_err(WanError::Denied)?;
    let (rows, version) = (view.store.shared_rows(), version(&view));
    let base = base.filter(|_| known.is_some_and(|known| known.restore == version.restore));
    let (is_full, changes) = (base.is_none(), rows.changes_since(&base.unwrap_or_default()));
    sent.insert(version, rows);
    Ok(SharedUpdate { version, is_full, changes, roots: view.store.roots(), has_acls: host.speakers().enabled() })
}

/// Signs the key of this secondary.
pub(super) async fn intermediate<H: ClusterMember>(
    host: &H,
    datacenter: &str,
    key: &[u8],
    token: &str,
) -> Result<Intermediate, WanError> {
    let view = authorized_view(host, token).await?;
    let root = view.store.authority().ok_or_else(|| WanError::Failed("the primary has no root yet".to_owned()))?;
    let failed = |cause| WanError::Failed(format!("no intermediate certificate can be signed: {cause}"));
    rotation::allows_intermediates(root).map_err(|error| failed(error.to_string()))?;
    let authority = host.sign_intermediate(root, datacenter, key).map_err(failed)?;
    tracing::info!("signed an intermediate certificate for datacenter {datacenter:?}");
    Ok(Intermediate { root: root.id.clone(), authority: Arc::new(authority) })
}
