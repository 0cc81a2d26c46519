//! The rows behind DNS names of other datacenters, and behind prepared queries that fail over.
//!
//! Each query fetches them, unless another is doing so and the last rows are recent. A client agent also answers from the last rows that it had
//! while their datacenter is away.

use super::missing::{self, Admission, MISSING_TTL};
use crate::host::{Host, sleep, unless};
use crate::rpc;
use crate::rpc::wan::{PartRequest, RELAY_PART, WanError};
use crate::state::State;
use crate::state::cache::fetches::Fetch;
use crate::state::cache::remote::{RemoteKey, RemoteRows};
use crate::state::cache::{ClientCache, row_count};
use crate::wan::federated_servers;
use crate::wan::rows::{self, PART_TIMEOUT, Part};
use lictor_config::DownPolicy;
use lictor_core::unserved::Unserved;
use lictor_core::wan::is_federated;
use std::sync::Arc;
use std::time::Duration;

/// Maximum age of the rows that other queries use while one fetches new ones.
const SHARED_AGE_MAX: Duration = Duration::from_secs(1);
/// How long a query waits for new rows if it could be answered from old ones.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(1500);

/// Rows that need no request. `Ok(None)`: they must be [fetched](fetch).
///
/// # Errors
/// [`WanError::Unknown`] if there surely is no such datacenter. This one counts as such while there is no other.
pub(super) fn cached<H: Host>(
    host: &H,
    state: &State,
    key: RemoteKey,
    max_age: Duration,
) -> Result<Option<RemoteRows>, WanError> {
    let config = &host.facts().config;
    let cached = state.cache().lock().remote(&key, host.now());
    let is_known = match config.server {
        true if key.0 == config.datacenter => state.federation().has_others(),
        true => state.federation().knows(&key.0),
        false => cached.is_some() || host.local().members.iter().any(is_federated),
    };
    let usable = cached.filter(|(rows, age)| {
        let ttl = match row_count(&rows.store) {
            0 => MISSING_TTL,
            _ => Duration::ZERO,
        };
        let is_refreshing = state.cache().lock().fetches.is_running(&Fetch::Remote(key));
        *age < max_age.min(if is_refreshing { ttl + SHARED_AGE_MAX } else { ttl })
    });
    is_known.then(|| usable.map(|(rows, _)| rows)).ok_or(WanError::Unknown)
}

/// Fetches the rows that the token for DNS may see, at most `max_age` old.
pub(super) async fn fetch<H: Host>(
    host: &H,
    cache: &ClientCache,
    key: RemoteKey,
    max_age: Duration,
) -> Result<RemoteRows, WanError> {
    let (token, is_server) = (cache.token(host), host.facts().config.server);
    let last = cache.lock().remote(&key, host.now());
    let (fetch, is_new) = (Fetch::Remote(key.clone()), last.is_none());
    if is_new && missing::wait_for_turn(host, cache, &fetch).await == Admission::Refused {
        return Err(Unserved::Busy.into());
    }
    let acl = host.speakers().config();
    let stale_max = if acl.enabled && acl.down == DownPolicy::Deny { max_age.min(acl.ttl) } else { max_age };
    let has_expired = cache.lock().token_expires_ms().is_some_and(|expiry| expiry <= host.unix_ms());
    let stale =
        last.filter(|(rows, age)| !is_server && !has_expired && *age <= stale_max && row_count(&rows.store) > 0);
    let (_guard, sent) = (cache.begin(fetch.clone()), host.now());
    let request = PartRequest { scope: key.1.clone(), token: token.clone(), max_age };
    let fetched = async {
        if is_server { rows::part(host, &key.0, request).await } else { relayed(host, &key.0, request).await }
    };
    let timeout = if stale.is_some() { REFRESH_TIMEOUT } else { PART_TIMEOUT };
    let result = match unless(sleep(host, timeout), fetched).await.unwrap_or_else(|| Err(Unserved::Unreachable.into()))
    {
        Ok(Part { datacenter, rows }) => {
            Ok(RemoteRows { datacenter: datacenter.into(), store: Arc::new(rows.into_inner()), is_stale: false })
        }
        Err(error @ (WanError::Unknown | WanError::Denied(_))) => Err(error),
        Err(error) => return stale.map(|(rows, _)| RemoteRows { is_stale: true, ..rows }).ok_or(error),
    };
    let mut entries = cache.lock();
    if is_new && result.as_ref().is_ok_and(|rows| row_count(&rows.store) > 0) {
        entries.fetches.refund(&fetch);
    }
    if entries.is_for(&token) {
        entries.admit_remote(key, result.as_ref().ok().cloned(), sent);
    }
    result
}

/// Has a server of this datacenter fetch a part. Another one may still reach a datacenter that the first does not.
async fn relayed<H: Host>(host: &H, datacenter: &str, request: PartRequest) -> Result<Part, WanError> {
    let (body, mut result) = (rpc::encode(&(datacenter, request)), Err(Unserved::Unreachable.into()));
    let servers = federated_servers(host);
    if servers.is_empty() && !crate::forward::servers(host).is_empty() {
        return Err(WanError::Unknown);
    }
    for server in servers {
        if let Ok(Some(response)) = host.request(server, RELAY_PART, body.clone(), PART_TIMEOUT).await {
            result = rows::decode(&response);
        }
        if matches!(result, Ok(_) | Err(WanError::Unknown | WanError::Denied(_))) {
            break;
        }
    }
    result
}
