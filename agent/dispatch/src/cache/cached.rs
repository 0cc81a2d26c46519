//! Requests at a client agent: when the cache serves them, and when the servers do.

use super::reads::{self, CacheableRead};
use crate::authorize;
use crate::dispatch::client;
use crate::forward::{RequestContext, Wait, retry_delay};
use crate::host::{Attempt, Host, sleep, unless};
use lictor_api::call::{Call, Reply};
use lictor_api::http::meta::ResponseKind;
use lictor_base::time::format_duration;
use lictor_core::unserved::Unserved;
use std::time::Duration;

/// How long to wait for the servers before a cached response is served instead.
const FALLBACK_TIMEOUT: Duration = Duration::from_millis(3500);
/// `FALLBACK_TIMEOUT` is extended so that a large response can arrive at this rate, in bytes per second.
const RATE_MIN: usize = 100_000;
/// How often a blocking query that waits on the cache tries the servers.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn attempt<H: Host>(host: &H, request: &RequestContext<'_>) -> Attempt<Reply> {
    let attempt = match CacheableRead::of(host, request) {
        // Boxed, so that other requests stay small.
        Some(read) => Box::pin(serve(host, request, &read)).await,
        None => client::forward(host, request).await,
    };
    if let Attempt::Done(reply) = &attempt {
        reads::check_token(host, &request.secret, reply);
    }
    attempt
}

async fn serve<H: Host>(host: &H, request: &RequestContext<'_>, read: &CacheableRead<'_, H>) -> Attempt<Reply> {
    let wait = Wait::of(host, request);
    let client_index = wait.map(|wait| wait.index);
    let is_new = |reply: &Reply| client_index.is_none() || reply.index() > client_index;

    loop {
        if (wait.is_none() || read.limits.is_cached)
            && let Some(reply) = read.current().filter(is_new)
        {
            return Attempt::Done(reply);
        }

        let timeout = async {
            // A blocking query is expected to be slow, so it has no such timeout.
            let fallback_size = if wait.is_none() { read.fallback_size() } else { None };
            match fallback_size {
                Some(size) => Box::pin(fallback_timeout(host, &request.secret, size)).await,
                None => std::future::pending().await,
            }
        };
        let attempt = unless(timeout, revalidate(host, request, read)).await;
        let failure = match attempt.unwrap_or(Attempt::Unserved(Unserved::Unreachable)) {
            Attempt::Done(reply) if ResponseKind::of(&reply) != ResponseKind::ServerError => {
                return Attempt::Done(read.newest(reply));
            }
            failure => failure,
        };

        let is_usable = |last: &Reply| is_new(last) || (read.limits.is_cached && last.index() == client_index);
        let Some(last) = read.last().filter(is_usable) else { return failure };
        match wait.filter(|wait| !is_new(&last) && host.now() < wait.until) {
            Some(wait) => sleep(host, wait.until.since(host.now()).min(retry_delay(host, RETRY_INTERVAL))).await,
            None => return Attempt::Done(last),
        }
    }
}

/// Completes when a cached response of this size should be served. Meanwhile it resolves the token again: the local
/// servers may be working, and only another datacenter slow.
async fn fallback_timeout<H: Host>(host: &H, token: &str, size: usize) {
    let deadline = host.now() + FALLBACK_TIMEOUT + Duration::from_secs((size / RATE_MIN) as u64);
    let until_deadline = || sleep(host, deadline.since(host.now()));
    sleep(host, RETRY_INTERVAL).await;
    unless(until_deadline(), authorize::resolve(host, &host.view(), token)).await;
    until_deadline().await;
}

/// Gets a response from the servers and caches it. Without a leader, a `?cached` read is retried as a stale read.
pub(crate) async fn revalidate<H: Host>(
    host: &H,
    request: &RequestContext<'_>,
    read: &CacheableRead<'_, H>,
) -> Attempt<Reply> {
    let sent = host.now();
    let max_age = read.limits.in_outage();
    let mut attempt = client::forward(host, request).await;
    if attempt == Attempt::Unserved(Unserved::NoLeader) && !read.limits.is_stale && !max_age.is_zero() {
        let mut call = Box::new(Call { params: request.call.params.without("max_stale"), ..request.call.clone() });
        call.params.push("stale", "");
        if max_age.as_secs() < u32::MAX.into() {
            call.params.push("max_stale", format_duration(max_age));
        }
        attempt = client::forward(host, &RequestContext { call: &call, ..request.clone() }).await;
    }
    if let Attempt::Done(reply) = &attempt {
        read.admit(reply, sent).await;
    }
    attempt
}
