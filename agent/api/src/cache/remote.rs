//! The rows behind DNS names of other datacenters, and behind prepared queries that fail over.
//!
//! Each query fetches them, unless another is doing so and the last rows are recent. A client agent also answers from the last rows that it had
//! while their datacenter is away.

use crate::host::{Host, sleep, unless};
use crate::rpc;
use crate::rpc::wan::{PartRequest, RELAY_PART, WanError};
use crate::state::cache::row_count;
use crate::state::remote::RemoteRows;
use crate::wan::rows::{self, PART_TIMEOUT, Part};
use crate::wan::{federated_servers, federation};
use lictor_catalog::Scope;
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
        if is_server { rows::part(host, datacenter, request).await } else { relayed(host, datacenter, request).await }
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
            result = rows::decode(&response);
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
    use crate::state::remote::RemoteParts;
    use crate::state::remote::{Key, PARTS_MAX};
    use lictor_base::time::Instant;
    use lictor_catalog::Store;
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
