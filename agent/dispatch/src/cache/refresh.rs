//! Requests that fill the client cache in the background.

use super::cached::revalidate;
use super::reads::{CacheableRead, check_token, refresh_wait};
use super::remote;
use super::state::ClientCache;
use super::state::responses::{ReadKey, Refresh};
use crate::forward::{RequestContext, retry_delay};
use crate::host::{Attempt, Host, sleep, unless};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lictor_api::http::meta::{ResponseKind, ResponseMeta};
use lictor_api::http::routes::{self, Found};
use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_base::time::format_duration;
use std::time::Duration;
use tokio::sync::futures::OwnedNotified;

const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));
/// Maximum traffic of one refresh, in bytes per second. It limits a result that changes constantly.
const RATE_MAX: u32 = 4_000_000;

/// Keeps the responses of `?cached` reads current, with one blocking query for each.
pub(super) async fn run<H: Host>(host: &H, cache: &ClientCache) {
    run_all(|| cache.lock().refreshes.take_queue(), |(key, _)| refresh(host, cache, key)).await;
}

pub async fn remote_views<H: Host>(host: &H, cache: &ClientCache) {
    run_all(|| cache.lock().remote_fetches.running.take_queue(), |(_, fetch)| remote::complete(host, cache, fetch))
        .await;
}

async fn run_all<K, F: Future>(take_new: impl Fn() -> (Vec<K>, OwnedNotified), start: impl Fn(K) -> F) {
    let mut refreshes = FuturesUnordered::new();
    loop {
        let (keys, more) = take_new();
        refreshes.extend(keys.into_iter().map(&start));
        let all = async {
            while refreshes.next().await.is_some() {}
            std::future::pending::<()>().await;
        };
        unless(more, all).await;
    }
}

/// Keeps one cached response current, until it is evicted or no longer read.
async fn refresh<H: Host>(host: &H, cache: &ClientCache, key: ReadKey) {
    let mut cursor = Cursor::new(RETRY);
    let mut state = Refresh::Waiting;
    let mut size = 0;
    while cache.lock().continue_refresh(&key, state, host.now()) {
        let delay = if state == Refresh::Failing { retry_delay(host, cursor.delay()) } else { cursor.delay() };
        sleep(host, delay.max(Duration::from_secs(size) / RATE_MAX)).await;
        let response = query(host, &key, cursor.index()).await;
        size = response.map_or(0, |(_, size)| size as u64);
        state = match response {
            Some((meta, _)) if meta.kind == ResponseKind::Success => {
                cursor.advance(meta.index);
                if meta.is_outdated() { Refresh::Failing } else { Refresh::Waiting }
            }
            // The servers are available but refuse the read, so stop refreshing and let clients ask them directly.
            Some((meta, _)) if meta.kind != ResponseKind::ServerError => return cache.lock().refreshes.end(&key),
            _ => {
                cursor.fail(&mut host.rng());
                Refresh::Failing
            }
        };
    }
}

/// Sends one query of a refresh, and returns the metadata of the response and the size of its body.
async fn query<H: Host>(host: &H, key: &ReadKey, index: Option<u64>) -> Option<(ResponseMeta, usize)> {
    let mut call = key.call();
    if let Some(index) = index {
        call.params.push("index", index.to_string());
        call.params.push("wait", format_duration(refresh_wait(host)));
    }
    let Found::Route(route, rest) = routes::find(host.facts(), &call) else { return None };
    // The agent's default token may have changed.
    let request = RequestContext { secret: key.token.clone(), ..RequestContext::new(host, &call, route, rest) };
    let Attempt::Done(reply) = revalidate(host, &request, &CacheableRead::of(host, &request)?).await else {
        return None;
    };
    check_token(host, &key.token, &reply);
    Some((ResponseMeta::of(&reply), reply.body.len()))
}
