//! Keeps a client agent subscribed to its home server, and to another while that one has failed or falls behind. The
//! subscription updates the client cache, and its heartbeats bring all else that an agent at rest needs to know.

mod heartbeats;

use self::heartbeats::HeartbeatReader;
use super::state::ClientCache;
use crate::forward;
use crate::host::{Host, member_count, sleep, unless};
use futures_util::future::{Either, join, select};
use lictor_api::rpc::views::{Content, Duplex, Registration, Request, Update};
use lictor_api::rpc::{BEAT, Failed};
use lictor_base::backoff::Backoff;
use lictor_base::time::Instant;
use lictor_catalog::Store;
use lictor_core::view::OUTDATED_AFTER;
use lictor_gossip::Lineage;
use std::net::SocketAddr;
use std::time::Duration;

/// The delays between two attempts to return to the assigned server.
const RETURN: Backoff = Backoff::new(Duration::from_secs(4), RETURN_MAX);
const RETURN_MAX: Duration = Duration::from_secs(300);
/// Lengthens them in a large cluster: a server that has returned gets about 70 agents a second.
const RETURN_PER_MEMBER: Duration = Duration::from_millis(5);
/// The delays between two searches for a better server, while this one has no leader.
const SEARCH: Backoff = Backoff::new(BEAT, Duration::from_secs(5));
/// In a large cluster, the first search is spread over this time, since it costs each agent handshakes.
const SEARCH_SPREAD_PER_MEMBER: Duration = Duration::from_millis(2);
/// How often an agent in a large cluster tries a server that is not ready, before it tries the others too.
const NOT_READY_ATTEMPTS_MAX: u32 = 4;
/// How long another server may take to report its age.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(900);
/// How long a server may take to respond to the first heartbeat.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a server may be silent after any later heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(4);
/// In a very large cluster, agents spread their next watches over this time after an update. Otherwise the first to
/// receive a change would delay it for the others.
const WATCH_SPREAD_PER_MEMBER: Duration = Duration::from_micros(150);
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// Maximum delay after a subscription has ended, since all subscribers of a failed server lose it at once.
const RECONNECT_JITTER: Duration = Duration::from_millis(250);
const RECONNECT_JITTER_PER_MEMBER: Duration = Duration::from_micros(500);
/// Delay when the servers are of a release without subscriptions.
const RETRY_UNSUPPORTED: Duration = Duration::from_secs(60);
/// How often the cache is persisted while its rows change.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// After this many intervals it is persisted anyway, for the times of confirmation.
const SAVE_ALWAYS_EVERY: u32 = 10;

/// An agent that can open subscriptions.
pub trait Subscriber: Host {
    type Stream: Duplex<Vec<Request>, (Update, Store)>;

    /// Opens a stream within a bounded time. `None`: the server's release has no subscriptions.
    fn subscribe(
        &self,
        server: SocketAddr,
        token: &str,
    ) -> impl Future<Output = Result<Option<Self::Stream>, Failed>> + Send;
}

struct Connection<S> {
    server: SocketAddr,
    stream: S,
    token: String,
    /// The agent's cluster when it chose this server.
    cluster: Option<Lineage>,
    /// The age of the server's state at the start.
    age: Duration,
}

enum ConnectError {
    Unreachable,
    Unsupported,
    /// The first server that responds has refused, and the others were not tried.
    NotReady,
}

pub async fn run<H: Subscriber>(host: &H, cache: &ClientCache) {
    join(subscribe(host, cache), super::refresh::run(host, cache)).await;
}

async fn subscribe<H: Subscriber>(host: &H, cache: &ClientCache) {
    let mut backoff = RETRY;
    let mut better_server = None;
    let mut attempts = 0_u32;
    loop {
        let leadership = host.leadership();
        let started = host.now();
        let token = cache.token(host);
        cache.lock().note_servers(!forward::servers(host).is_empty());
        let waits_if_not_ready = attempts < NOT_READY_ATTEMPTS_MAX && forward::is_in_large_cluster(host);
        let connection = connect(host, cache, &token, better_server.take(), waits_if_not_ready).await;
        attempts = if matches!(connection, Err(ConnectError::NotReady)) { attempts + 1 } else { 0 };
        cache.lock().set_offline(matches!(connection, Err(ConnectError::Unreachable)));
        match connection {
            Ok(connection) => {
                better_server = stay_subscribed(host, cache, connection).await;
                if host.now().since(started) > BEAT {
                    backoff = RETRY;
                    let jitter = RECONNECT_JITTER.max(RECONNECT_JITTER_PER_MEMBER * member_count(host));
                    sleep(host, host.rng().span(jitter)).await;
                    continue;
                }
            }
            Err(ConnectError::Unsupported) => {
                cache.lock().follow_none();
                host.pause(RETRY_UNSUPPORTED, leadership).await;
            }
            Err(ConnectError::Unreachable | ConnectError::NotReady) => {}
        }
        host.pause(forward::retry_delay(host, backoff.delay(&mut host.rng())), leadership).await;
    }
}

/// Returns when a subscription has ended without a successor, with a better server if it has found one.
async fn stay_subscribed<H: Subscriber>(
    host: &H,
    cache: &ClientCache,
    mut connection: Connection<H::Stream>,
) -> Option<SocketAddr> {
    let better_server = loop {
        let server = connection.server;
        cache.lock().server = Some(server);
        set_home(host, server);
        // Boxed, since both are large.
        let updates = Box::pin(receive_updates(host, cache, connection));
        match select(updates, Box::pin(return_home(host, cache, server))).await {
            Either::Left((Ok(better_server), _)) => break better_server,
            Either::Left((Err(_), _)) => {
                host.state().servers().unserved(server, host.now());
                break None;
            }
            Either::Right((successor, _)) => connection = successor,
        }
    };
    cache.lock().server = None;
    host.state().home.set_heartbeat(None);
    // Requests that come before the next subscription already go to its server.
    if let Some(next) = candidates(host, better_server).first() {
        set_home(host, *next);
    }
    better_server
}

/// Opens a subscription at the assigned server, once that is not the `current` one and has a leader.
async fn return_home<H: Subscriber>(host: &H, cache: &ClientCache, current: SocketAddr) -> Connection<H::Stream> {
    let mut backoff = RETURN;
    loop {
        let leadership = host.leadership();
        let assigned = forward::assigned_server(host, &forward::servers(host)).filter(|server| *server != current);
        let delay = backoff.delay(&mut host.rng()) + host.rng().span(RETURN_PER_MEMBER * member_count(host));
        host.pause(if assigned.is_some() { delay } else { RETURN_MAX }, leadership).await;
        if host.leadership() != leadership {
            backoff = RETURN;
        } else if let Some(assigned) = assigned
            && let Ok(Some(connection)) = open(host, cache, assigned, lineage(host), &cache.token(host)).await
            && connection.age < OUTDATED_AFTER
        {
            return connection;
        }
    }
}

/// The servers in the order in which they are tried: the assigned one first, unless it has just failed.
fn candidates<H: Host>(host: &H, first: Option<SocketAddr>) -> Vec<SocketAddr> {
    let mut servers = forward::servers(host);
    let assigned = forward::assigned_server(host, &servers);
    let current = host.state().home.current();
    servers.sort_by_key(|server| (Some(*server) != assigned, Some(*server) != current));
    host.state().servers().postpone_unhelpful(&mut servers, host.now());
    servers.sort_by_key(|server| Some(*server) != first);
    servers
}

/// Subscribes to the first server that responds.
async fn connect<H: Subscriber>(
    host: &H,
    cache: &ClientCache,
    token: &str,
    first: Option<SocketAddr>,
    waits_if_not_ready: bool,
) -> Result<Connection<H::Stream>, ConnectError> {
    let mut error = ConnectError::Unreachable;
    let cluster = lineage(host);
    for server in candidates(host, first) {
        set_home(host, server);
        match open(host, cache, server, cluster, token).await {
            Ok(Some(connection)) => return Ok(connection),
            Ok(None) => error = ConnectError::Unsupported,
            Err(Failed::Refused(_)) if waits_if_not_ready => return Err(ConnectError::NotReady),
            Err(_) => {}
        }
    }
    Err(error)
}

/// A server that has a leader, or has lost it much later than `own`, whose state has this age. The others are only
/// asked, since a subscription costs each a handshake.
async fn find_better_server<H: Host>(host: &H, own: SocketAddr, age: Duration) -> Option<SocketAddr> {
    let is_better = |other: Registration| other.stamp.age < OUTDATED_AFTER || other.stamp.age + OUTDATED_AFTER < age;
    for server in forward::servers(host).into_iter().filter(|server| *server != own) {
        let Ok(response) = forward::request_registration(host, server, SEARCH_TIMEOUT).await else { continue };
        // A server of an earlier release shows its age only to a subscriber.
        if response.is_none_or(is_better) {
            return Some(server);
        }
    }
    None
}

fn timeout_extension<H: Host>(host: &H) -> Duration {
    host.state().servers().timeout_extension()
}

/// Has the agent's own requests go to this server.
fn set_home<H: Host>(host: &H, server: SocketAddr) {
    host.state().home.set_current(server);
}

fn first_search<H: Host>(host: &H) -> Instant {
    let members = if forward::is_in_large_cluster(host) { member_count(host) } else { 0 };
    host.now() + host.rng().span(SEARCH_SPREAD_PER_MEMBER * members)
}

fn lineage<H: Host>(host: &H) -> Option<Lineage> {
    host.state().servers().lineage()
}

async fn open<H: Subscriber>(
    host: &H,
    cache: &ClientCache,
    server: SocketAddr,
    cluster: Option<Lineage>,
    token: &str,
) -> Result<Option<Connection<H::Stream>>, Failed> {
    // A subscription that a server ends because it has not caught up would cost the connection.
    forward::request_registration(host, server, CONNECT_TIMEOUT).await?;
    let Some(mut stream) = host.subscribe(server, token).await? else { return Ok(None) };
    let sent = cache.lock().next_request(host.now());
    stream.send(vec![Request::Heartbeat { sent }]).await?;
    let timeout = sleep(host, CONNECT_TIMEOUT + timeout_extension(host));
    let (greeting, _) = unless(timeout, stream.receive()).await.ok_or(Failed::Lost)??;
    let greeting = heartbeats::for_cache(greeting);
    if cache.lock().awaits_restore(&greeting, host.now()) {
        return Err(Failed::Lost);
    }
    Ok(Some(Connection { server, stream, token: token.to_owned(), cluster, age: greeting.stamp.age }))
}

/// Sends watches and heartbeats and admits the responses, until another subscription is due. Returns the server for
/// that one, if it has found a better one.
async fn receive_updates<H: Subscriber>(
    host: &H,
    cache: &ClientCache,
    Connection { server, mut stream, token, mut age, cluster }: Connection<H::Stream>,
) -> Result<Option<SocketAddr>, Failed> {
    let mut search_backoff = SEARCH;
    let mut next_search = None;
    let mut heartbeats = HeartbeatReader::new(server);
    cache.lock().follow_another();
    // When the next heartbeat is due or, while one is in flight, when the server counts as failed.
    let mut in_flight = None;
    let mut deadline = host.now();
    let mut buffered = 0;
    let mut watches_due: Option<Instant> = None;
    while host.resolver().secret_for_dns() == token {
        if age < OUTDATED_AFTER {
            search_backoff = SEARCH;
            next_search = None;
        } else if in_flight.is_none() && host.now() >= *next_search.get_or_insert_with(|| first_search(host)) {
            if let Some(better) = find_better_server(host, server, age).await {
                return Ok(Some(better));
            }
            next_search = Some(host.now() + forward::retry_delay(host, search_backoff.delay(&mut host.rng())));
        }
        watches_due.take_if(|due| *due <= host.now());
        let watches = if watches_due.is_some() { Vec::new() } else { cache.lock().watches(host.now()) };
        if !watches.is_empty() {
            stream.send(watches).await?;
        }
        if host.now() >= deadline {
            // A large update would never cross a slow link if it were started again.
            let is_arriving = stream.buffered() > buffered;
            buffered = stream.buffered();
            if in_flight.is_none() {
                let sent = cache.lock().next_request(host.now());
                stream.send(vec![Request::Heartbeat { sent }]).await?;
                in_flight = Some(sent);
            } else if !is_arriving {
                return Err(Failed::Lost);
            }
            deadline = host.now() + SILENCE_MAX + timeout_extension(host);
        }
        let wake = watches_due.map_or(deadline, |due| due.min(deadline));
        let interrupt = unless(cache.next_change(), sleep(host, wake.since(host.now())));
        let Some(response) = unless(interrupt, stream.receive()).await else { continue };
        if lineage(host) != cluster {
            break;
        }
        let (update, rows) = response?;
        buffered = stream.buffered();
        let request = update.request;
        age = update.stamp.age;
        if matches!(update.content, Content::Rows { .. } | Content::Delta { .. })
            && forward::is_in_very_large_cluster(host)
        {
            watches_due
                .get_or_insert_with(|| host.now() + host.rng().span(WATCH_SPREAD_PER_MEMBER * member_count(host)));
        }
        heartbeats.read(host, &update);
        let update = heartbeats::for_cache(update);
        // The views are dropped then, and only the end of the subscription cancels their watches.
        let abandons_watches = update.content == Content::UnknownToken && !cache.lock().is_empty();
        cache.admit(host, &token, update, rows);
        if in_flight == Some(request) {
            in_flight = None;
            deadline = Instant(request) + heartbeats.interval();
        } else if in_flight.is_some() {
            deadline = host.now() + SILENCE_MAX + timeout_extension(host);
        }
        if abandons_watches || cache.lock().has_many_abandoned_watches() {
            break;
        }
    }
    Ok(None)
}

/// Calls `save` regularly, which writes the cache to the disk.
pub async fn persist<H: Host, F: Future>(host: &H, cache: &ClientCache, save: impl Fn() -> F) {
    loop {
        for _ in 0..SAVE_ALWAYS_EVERY {
            sleep(host, SAVE_INTERVAL).await;
            save().await;
        }
        cache.lock().mark_unsaved();
    }
}
