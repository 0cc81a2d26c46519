//! The rows behind DNS names of other datacenters, and behind prepared queries that fail over.
//!
//! Each query starts a fetch or shares the running one, which a background task completes. The last rows are served
//! while a slow link delivers new ones, and at a client agent also while their datacenter is unreachable.

use super::lookup::validity;
use super::missing::{self, Admission};
use super::state::decision::MISSING_TTL;
use super::state::fetches::Fetch;
use super::state::remote::{RemoteFetch, RemoteKey, RemoteRows};
use super::state::{ClientCache, row_count};
use crate::host::{Host, with_timeout};
use crate::servers::{self, Policy, Traffic, Urgency, Verdict};
use crate::state::State;
use crate::wan::rows::{self, PART_TIMEOUT, Part};
use crate::wan::{self, federated_servers};
use bytes::Bytes;
use lictor_api::rpc;
use lictor_api::rpc::request::EncodedRequest;
use lictor_api::rpc::wan::{PartRequest, RELAY_PART, WanError};
use lictor_core::unserved::Unserved;
use lictor_core::wan::was_federated;
use std::sync::Arc;
use std::time::Duration;

/// Maximum age of the rows that other queries use while one fetches new ones.
const SHARED_AGE_MAX: Duration = Duration::from_secs(1);
/// How long a query waits for new rows if it could be answered from old ones.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a client agent waits for its server, which gives up earlier unless rows are arriving.
const RELAY_TIMEOUT: Duration = Duration::from_secs(600);

/// Whether the configuration says that this datacenter may exist: it is the primary, or a secondary has not joined yet.
fn is_configured<H: Host>(host: &H, datacenter: &str) -> bool {
    let config = &host.facts().config;
    let is_secondary = config.primary_datacenter != config.datacenter;
    (is_secondary && datacenter == config.primary_datacenter)
        || if config.server { wan::is_unjoined(host) } else { is_secondary && !may_be_federated(host) }
}

/// Whether a client agent has to assume other datacenters. Without a server, it cannot know.
fn may_be_federated<H: Host>(host: &H) -> bool {
    let members = &host.local().members;
    members.iter().any(was_federated) || !members.iter().any(|member| member.is_live() && member.is_server())
}

/// The cached rows, if they can be served without a request. `Ok(None)`: they must be [fetched](fetch).
///
/// # Errors
/// [`WanError::Unknown`] if there certainly is no such datacenter. Without federation, that includes the local one.
pub(super) fn cached<H: Host>(
    host: &H,
    state: &State,
    key: RemoteKey,
    max_age: Duration,
) -> Result<Option<RemoteRows>, WanError> {
    let config = &host.facts().config;
    let cached = state.cache().lock().remote(&key, host.now());
    let was_unknown = || {
        let unknown_at = state.cache().lock().remote_fetches.unknown_at(&key.0);
        unknown_at.is_some_and(|at| host.now().since(at) < max_age.min(MISSING_TTL))
    };
    let is_known = is_configured(host, &key.0)
        || match config.server {
            true if key.0 == config.datacenter => state.federation().has_others(),
            true => state.federation().knows(&key.0) || !host.view().caught_up,
            false => cached.is_some() || (!was_unknown() && may_be_federated(host)),
        };
    let usable = cached.filter(|(rows, age)| {
        let ttl = if row_count(&rows.store) == 0 { MISSING_TTL } else { Duration::ZERO };
        let is_refreshing = state.cache().lock().remote_fetches.is_running(&key);
        let ttl = if is_refreshing { ttl + SHARED_AGE_MAX } else { ttl };
        rows.age_after(*age) < max_age && *age < ttl
    });
    if is_known { Ok(usable.map(|(rows, _)| rows)) } else { Err(WanError::Unknown) }
}

/// The rows that the token for DNS may see, at most `max_age` old.
pub(super) async fn fetch<H: Host>(
    host: &H,
    cache: &ClientCache,
    key: RemoteKey,
    max_age: Duration,
) -> Result<RemoteRows, WanError> {
    // Drops the rows of an earlier token.
    cache.token(host);

    let last = cache.lock().remote(&key, host.now());
    let is_charged = last.is_none() && !cache.lock().remote_fetches.is_running(&key);
    let charge = Fetch::Remote(key.clone());
    if is_charged && missing::wait_for_turn(host, cache, &charge).await == Admission::Refused {
        return Err(Unserved::Busy.into());
    }

    let validity = validity(host);
    let is_slow = last.as_ref().is_some_and(|(rows, _)| rows.duration > REFRESH_TIMEOUT);
    let may_be_stale = is_slow || !host.facts().config.server;
    let is_usable = |(rows, elapsed): &(RemoteRows, Duration)| {
        let age = rows.age_after(*elapsed);
        may_be_stale
            && age <= max_age
            && row_count(&rows.store) > 0
            && cache.lock().is_authorized(validity, age, validity.token_ttl)
    };
    let stale = last.filter(is_usable).or_else(|| {
        let node = cache.lock().remote_node(&key, host.now());
        node.filter(is_usable)
    });

    let timeout = match &stale {
        // No new fetch yet, so that this view occupies a slow link at most half of the time.
        Some((rows, age)) if is_slow && *age < rows.duration * 2 => {
            return Ok(RemoteRows { is_stale: true, ..rows.clone() });
        }
        Some((rows, age)) if is_slow && *age < rows.duration * 4 => Duration::ZERO,
        Some(_) => REFRESH_TIMEOUT,
        None => PART_TIMEOUT,
    };

    let result = with_timeout(host, timeout, shared_result(host, cache, &key, max_age)).await;
    match result.unwrap_or_else(|| Err(Unserved::Unreachable.into())) {
        Ok(rows) => {
            if is_charged && row_count(&rows.store) > 0 {
                cache.lock().fetches.refund(&charge);
            }
            Ok(rows)
        }
        Err(error @ (WanError::Unknown | WanError::Denied(_))) => Err(error),
        Err(error) => stale.map(|(rows, _)| RemoteRows { is_stale: true, ..rows }).ok_or(error),
    }
}

/// Joins or starts fetches of `key` until one returns a result that is at most `max_age` old.
async fn shared_result<H: Host>(
    host: &H,
    cache: &ClientCache,
    key: &RemoteKey,
    max_age: Duration,
) -> Result<RemoteRows, WanError> {
    let begun = host.now();
    loop {
        let (fetch, end) = cache.lock().remote_fetches.join(key, max_age, host.now()).ok_or(Unserved::Busy)?;
        end.await;
        let elapsed = begun.since(fetch.requested);
        match fetch.result.get() {
            Some(Ok(rows)) if rows.age_after(elapsed) <= max_age => return Ok(rows.clone()),
            Some(Err(error)) if elapsed <= max_age => return Err(error.clone()),
            _ => {}
        }
    }
}

/// Runs a fetch to its end, even if the queries that wait for it give up.
pub(crate) async fn complete<H: Host>(host: &H, cache: &ClientCache, fetch: Arc<RemoteFetch>) {
    let token = cache.token(host);
    let mut result = request(host, &fetch, &token, fetch.max_age).await;

    let last = cache.lock().remote(&fetch.key, host.now()).filter(|(rows, age)| rows.age_after(*age) <= fetch.max_age);
    if let Ok(rows) = &mut result
        && let Some((last, age)) = &last
        && rows.equals(last)
    {
        // The rows are unchanged, so a response from a server that is cut off must not increase their age.
        rows.source_age = rows.source_age.min(last.age_after(*age));
    }

    if let Some((last, _)) = last.filter(|(last, _)| result.as_ref().is_ok_and(|rows| rows.precedes(last))) {
        // The index has fallen: a server is cut off, or the datacenter was rebuilt. Only its leader can tell which.
        result = request(host, &fetch, &token, Duration::ZERO).await.or_else(|error| match error {
            WanError::Denied(_) => Err(error),
            _ => Ok(RemoteRows { is_stale: true, ..last }),
        });
    }

    let mut entries = cache.lock();
    if !entries.is_for(&token) {
        result = Err(Unserved::Busy.into());
    }
    if matches!(result, Ok(RemoteRows { is_stale: false, .. }) | Err(WanError::Unknown | WanError::Denied(_))) {
        entries.admit_remote(fetch.key.clone(), result.clone().ok(), fetch.requested);
    }
    entries.remote_fetches.end(&fetch, result);
}

async fn request<H: Host>(
    host: &H,
    fetch: &RemoteFetch,
    token: &str,
    max_age: Duration,
) -> Result<RemoteRows, WanError> {
    let (datacenter, scope) = &fetch.key;
    let request = PartRequest { scope: scope.clone(), token: token.to_owned().into(), max_age };
    let part = if host.facts().config.server {
        rows::part(host, datacenter, request).await
    } else {
        relayed(host, datacenter, request).await
    };
    match part {
        Ok(Part { datacenter, rows, age }) => {
            let mut store = rows.into_inner();
            store.hide_definitions();
            Ok(RemoteRows {
                source_age: age,
                datacenter: datacenter.into(),
                store: Arc::new(store),
                is_stale: false,
                duration: host.now().since(fetch.requested),
            })
        }
        Err(WanError::Unknown) if is_configured(host, datacenter) => Err(Unserved::Unreachable.into()),
        Err(error) => Err(error),
    }
}

/// Has a server of this datacenter fetch the rows. Another one may know or reach a datacenter that the first does not.
async fn relayed<H: Host>(host: &H, datacenter: &str, request: PartRequest) -> Result<Part, WanError> {
    let request = EncodedRequest(RELAY_PART, rpc::encode(&(datacenter, request)));
    let federated = federated_servers(host);
    // The datacenter is unknown only if every server says so.
    let mut unknown = 0;
    let mut error = Unserved::Unreachable.into();
    let judge = |response: Bytes| {
        match rows::decode(&response) {
            result @ (Ok(_) | Err(WanError::Denied(_))) => return Verdict::Accept(result),
            Err(WanError::Unknown) => unknown += 1,
            Err(other) => error = other,
        }
        Verdict::Next
    };
    let policy = Policy { traffic: Traffic::Bulk, among: Some(&federated), ..Policy::read(Urgency::Caller) };
    if let Ok(result) = servers::request(host, policy, &request, RELAY_TIMEOUT, judge).await {
        return result;
    }
    let is_unknown = if federated.is_empty() { !may_be_federated(host) } else { unknown == federated.len() };
    Err(if is_unknown { WanError::Unknown } else { error })
}
