//! Keeps queries for random names away from the servers.
//!
//! Fetches of names that turn out to be missing have a rate limit. Above it, a service is first looked for in the list
//! of all services, so that real ones still resolve. Other names wait for their turn, or fail.

use super::state::ClientCache;
use super::state::decision::MISSING_TTL;
use super::state::fetches::Fetch;
use crate::forward::budget_ms;
use crate::host::{Host, sleep, with_timeout};
use crate::servers::state::READ_TIMEOUT;
use crate::servers::{self, Policy, Traffic, Urgency, Verdict};
use lictor_api::call::{Call, Method, Params};
use lictor_api::http::meta::{ResponseKind, ResponseMeta};
use lictor_api::rpc::{Answered, Forwarded};
use lictor_catalog::Scope;
use lictor_catalog::model::folded;
use serde::de::IgnoredAny;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

/// Maximum time that a query waits for its turn.
const DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    /// Fetch the name and charge the rate limit. The charge is refunded if the name exists.
    Charged,
    /// Fetch the name without charging the rate limit.
    Exists,
    /// Answer that the name does not exist, without a fetch.
    Missing,
    /// The rate limit is exceeded.
    Refused,
}

/// Applies the rate limit to the fetch of a name of this datacenter that is not known to exist.
pub(super) async fn admit<H: Host>(host: &H, cache: &ClientCache, scope: &Scope, max_age: Duration) -> Admission {
    let fetch = &Fetch::View(scope.clone());
    if cache.lock().fetches.charge(fetch, host.now(), Duration::ZERO).is_some() {
        return Admission::Charged;
    }
    match scope {
        Scope::Service(name) => match Box::pin(has_service(host, cache, name)).await {
            Some(true) => Admission::Exists,
            Some(false) if max_age >= MISSING_TTL => Admission::Missing,
            _ => wait_for_turn(host, cache, fetch).await,
        },
        Scope::Servers => Admission::Exists,
        _ => wait_for_turn(host, cache, fetch).await,
    }
}

pub(super) async fn wait_for_turn<H: Host>(host: &H, cache: &ClientCache, fetch: &Fetch) -> Admission {
    let Some(delay) = cache.lock().fetches.charge(fetch, host.now(), DELAY_MAX) else { return Admission::Refused };
    sleep(host, delay).await;
    Admission::Charged
}

async fn has_service<H: Host>(host: &H, cache: &ClientCache, name: &str) -> Option<bool> {
    let now = host.now();
    let own_write = cache.lock().recent_write(now);
    loop {
        if let Some((requested, names)) = &cache.lock().fetches.service_names
            && now.since(*requested) < MISSING_TTL
            && Some(*requested) >= own_write
        {
            return Some(names.as_ref()?.contains(&*folded(name)));
        }
        match cache.begin(Fetch::ServiceNames) {
            Ok(_guard) => {
                let requested = host.now();
                let token = host.resolver().secret_for_dns();
                let names = with_timeout(host, READ_TIMEOUT, service_names(host, &token)).await.flatten();
                let mut entries = cache.lock();
                if !entries.is_for(&token) {
                    return None;
                }
                entries.fetches.service_names = Some((requested, names));
            }
            Err(running) => running.await,
        }
    }
}

async fn service_names<H: Host>(host: &H, token: &str) -> Option<HashSet<String>> {
    let mut call = Call::new(Method::Get, "/v1/catalog/services", Params::parse("stale"));
    token.clone_into(&mut call.token);
    let forwarded = Forwarded { call, hops: 1, budget_ms: budget_ms(host, host.now() + READ_TIMEOUT) };
    let judge = |response| {
        let Answered::Reply(reply) = response else { return Verdict::Next };
        let meta = ResponseMeta::of(&reply);
        if meta.kind == ResponseKind::Success && !meta.is_outdated() { Verdict::Accept(reply) } else { Verdict::Next }
    };
    let policy = Policy { traffic: Traffic::Application, ..Policy::read(Urgency::Caller) };
    let reply = servers::request(host, policy, &forwarded, READ_TIMEOUT, judge).await.ok()?;
    let names: HashMap<String, IgnoredAny> = serde_json::from_slice(&reply.body).ok()?;
    Some(names.keys().map(|name| folded(name).into_owned()).collect())
}
