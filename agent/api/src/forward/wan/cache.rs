//! The rows behind DNS names of other datacenters, and behind prepared queries that fail over.
//!
//! Each query fetches them, unless another is doing so and the last rows are recent. A client agent also answers from the last rows that it had
//! while their datacenter is away.

use super::calls::federated_servers;
use super::federation;
use super::parts::{self, PART_TIMEOUT, Part};
use crate::forward::Host;
use crate::forward::parts::row_count;
use crate::forward::timing::{sleep, unless};
use crate::rpc;
use crate::rpc::wan::{PartRequest, RELAY_PART, WanError};
use lictor_base::time::Instant;
use lictor_catalog::{Scope, Store};
use lictor_config::DownPolicy;
use lictor_core::unserved::Unserved;
use lictor_core::wan::is_federated;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Maximum age of the rows that other queries use while one fetches new ones.
const SHARED_AGE_MAX: Duration = Duration::from_secs(1);
/// How long a query waits for new rows if it could be answered from old ones.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(1500);
const PARTS_MAX: usize = 4096;
const ROWS_MAX: usize = 100_000;

/// Rows for one answer.
#[derive(Clone, Debug)]
pub struct RemoteRows {
    /// Where they are from. For a prepared query that is not always the datacenter that was asked.
    pub datacenter: Arc<str>,
    pub store: Arc<Store>,
    /// Whether they are used only because no new ones could be had.
    pub is_stale: bool,
}

type Key = (String, Scope);

struct Entry {
    rows: RemoteRows,
    fetched: Instant,
    is_refreshing: bool,
}

#[derive(Default)]
struct State {
    /// The secret that all parts were filtered for.
    token: String,
    parts: BTreeMap<Key, Entry>,
    rows: usize,
}

#[derive(Default)]
pub(super) struct RemoteParts(Mutex<State>);

/// Without the token.
impl std::fmt::Debug for RemoteParts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RemoteParts").finish_non_exhaustive()
    }
}

impl RemoteParts {
    fn of(&self, token: &str) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.token != token {
            *state = State { token: token.to_owned(), ..State::default() };
        }
        state
    }
}

impl State {
    fn get(&self, key: &Key, max_age: Duration, now: Instant) -> Option<RemoteRows> {
        self.parts.get(key).filter(|entry| now.since(entry.fetched) <= max_age).map(|entry| entry.rows.clone())
    }

    fn get_if_refreshing(&self, key: &Key, max_age: Duration, now: Instant) -> Option<RemoteRows> {
        self.parts.get(key).filter(|entry| entry.is_refreshing).and_then(|_| self.get(key, max_age, now))
    }

    fn set_refreshing(&mut self, key: &Key, is_refreshing: bool) {
        self.parts.get_mut(key).into_iter().for_each(|entry| entry.is_refreshing = is_refreshing);
    }

    fn remove(&mut self, key: &Key) {
        self.rows -= self.parts.remove(key).map_or(0, |entry| row_count(&entry.rows.store));
    }

    /// Makes room by dropping names that do not exist, and then the oldest.
    fn insert(&mut self, key: Key, rows: RemoteRows, fetched: Instant) {
        self.remove(&key);
        self.rows += row_count(&rows.store);
        self.parts.insert(key, Entry { rows, fetched, is_refreshing: false });
        if self.parts.len() <= PARTS_MAX && self.rows <= ROWS_MAX {
            return;
        }
        let rank = |(key, entry): (&Key, &Entry)| (row_count(&entry.rows.store) > 0, entry.fetched, key.clone());
        let mut order: Vec<_> = self.parts.iter().map(rank).collect();
        order.sort_unstable();
        // More than necessary, so that this is rare.
        for (.., key) in order {
            if self.parts.len() > PARTS_MAX / 4 * 3 || self.rows > ROWS_MAX / 4 * 3 {
                self.remove(&key);
            }
        }
    }
}

/// Rows that need no request. `Ok(None)`: they must be [fetched](fetch).
///
/// # Errors
/// [`WanError::Unknown`] if there surely is no such datacenter. This one counts as such while there is no other.
pub fn cached<H: Host>(
    host: &H,
    datacenter: &str,
    scope: &Scope,
    max_age: Duration,
) -> Result<Option<RemoteRows>, WanError> {
    let (federation, config) = (federation(host).ok_or(WanError::Unknown)?, &host.facts().config);
    let key = (datacenter.to_owned(), scope.clone());
    let parts = federation.parts.of(&host.speakers().secret_for_dns());
    let is_known = match config.server {
        true if datacenter == config.datacenter => federation.has_others(),
        true => federation.knows(datacenter),
        false => parts.parts.contains_key(&key) || host.local().members.iter().any(is_federated),
    };
    is_known.then(|| parts.get_if_refreshing(&key, max_age.min(SHARED_AGE_MAX), host.now())).ok_or(WanError::Unknown)
}

/// Fetches the rows that the token for DNS may see, at most `max_age` old.
///
/// # Errors
/// [`WanError`].
pub async fn fetch<H: Host>(
    host: &H,
    datacenter: &str,
    scope: &Scope,
    max_age: Duration,
) -> Result<RemoteRows, WanError> {
    let (cache, is_server) = (&federation(host).ok_or(WanError::Unknown)?.parts, host.facts().config.server);
    let (key, token, sent) = ((datacenter.to_owned(), scope.clone()), host.speakers().secret_for_dns(), host.now());
    let acl = host.speakers().config();
    let stale_max = if acl.enabled && acl.down == DownPolicy::Deny { max_age.min(acl.ttl) } else { max_age };
    let stale = cache.of(&token).get(&key, stale_max, sent).filter(|rows| !is_server && row_count(&rows.store) > 0);
    let request = PartRequest { scope: scope.clone(), token: token.clone(), max_age };
    let fetched = async {
        if is_server { parts::part(host, datacenter, request).await } else { relayed(host, datacenter, request).await }
    };
    let timeout = if stale.is_some() { REFRESH_TIMEOUT } else { PART_TIMEOUT };
    cache.of(&token).set_refreshing(&key, true);
    let result = unless(sleep(host, timeout), fetched).await.unwrap_or_else(|| Err(Unserved::Unreachable.into()));
    cache.of(&host.speakers().secret_for_dns()).set_refreshing(&key, false);
    match result {
        Ok(Part { datacenter, rows }) => {
            let rows =
                RemoteRows { datacenter: datacenter.into(), store: Arc::new(rows.into_inner()), is_stale: false };
            if host.speakers().secret_for_dns() == token {
                cache.of(&token).insert(key, rows.clone(), host.now());
            }
            Ok(rows)
        }
        Err(error @ (WanError::Unknown | WanError::Denied(_))) => {
            cache.of(&host.speakers().secret_for_dns()).remove(&key);
            Err(error)
        }
        Err(error) => stale.map(|rows| RemoteRows { is_stale: true, ..rows }).ok_or(error),
    }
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
            result = parts::decode(&response);
        }
        if matches!(result, Ok(_) | Err(WanError::Unknown | WanError::Denied(_))) {
            break;
        }
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::{Command, Index, Node, Register};

    fn rows(nodes: &[&str]) -> RemoteRows {
        let mut store = Store::default();
        for (index, name) in (1..).zip(nodes) {
            let register = Register { node: Node { name: (*name).into(), ..Node::default() }, ..Register::default() };
            store.apply(
                Index(index),
                &lictor_catalog::Entry { time_ms: 0, id: 0, command: Command::Register(Box::new(register)) },
            );
        }
        RemoteRows { datacenter: "dc2".into(), store: Arc::new(store), is_stale: false }
    }

    fn key(name: &str) -> Key {
        ("dc2".to_owned(), Scope::Node(name.to_owned()))
    }

    #[test]
    fn recent_rows_are_shared_only_while_a_query_fetches_new_ones() {
        let parts = RemoteParts::default();
        let is_shared = |now| parts.of("").get_if_refreshing(&key("web"), SHARED_AGE_MAX, now).is_some();
        parts.of("").insert(key("web"), rows(&["web"]), Instant(0));
        assert!(!is_shared(Instant(0)));
        parts.of("").set_refreshing(&key("web"), true);
        assert!(is_shared(Instant(0) + SHARED_AGE_MAX) && !is_shared(Instant(1) + SHARED_AGE_MAX));
    }

    #[test]
    fn names_that_do_not_exist_never_displace_one_that_does() {
        let parts = RemoteParts::default();
        parts.of("token").insert(key("real"), rows(&["real"]), Instant(0));
        (0..2 * PARTS_MAX).for_each(|n| parts.of("token").insert(key(&n.to_string()), rows(&[]), Instant(1)));
        assert!(parts.of("token").parts.len() <= PARTS_MAX);
        assert!(parts.of("token").get(&key("real"), Duration::MAX, Instant(2)).is_some());
        assert!(parts.of("another").get(&key("real"), Duration::MAX, Instant(2)).is_none());
    }
}
