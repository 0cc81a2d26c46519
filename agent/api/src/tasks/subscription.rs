//! Keeps the client cache up to date: subscribes to one server, and to another when that one fails or loses its leader.

use crate::forward;
use crate::host::{Host, sleep, unless};
use crate::rpc::views::{Content, Duplex, Registration, Request, Update};
use crate::rpc::{BEAT, Failed};
use crate::state::cache::{ClientCache, Heartbeat};
use futures_util::future::join;
use lictor_base::backoff::Backoff;
use lictor_base::time::Instant;
use lictor_catalog::Store;
use lictor_core::view::OUTDATED_AFTER;
use lictor_gossip::Lineage;
use std::net::SocketAddr;
use std::time::Duration;

/// How long a subscription lasts at most, so that agents spread over servers that came later.
const LIFETIME: Duration = Duration::from_secs(600);
/// The same for a server that had no leader to begin with.
const LIFETIME_WITHOUT_LEADER: Duration = Duration::from_secs(5);
/// How long a server may take to respond to the first heartbeat.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a server may be silent after any later heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(4);
const RETRY: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
/// Maximum delay after a subscription has ended, since all subscribers of a failed server lose it at once.
const RECONNECT_JITTER: Duration = Duration::from_millis(250);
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
    /// The agent's cluster when it chose this server.
    cluster: Option<Lineage>,
    /// The age of the server's state at the start.
    age: Duration,
}

enum ConnectError {
    Unreachable,
    Unsupported,
}

pub async fn run<H: Subscriber>(host: &H, cache: &ClientCache) {
    join(subscribe(host, cache), super::refresh::run(host, cache)).await;
}

async fn subscribe<H: Subscriber>(host: &H, cache: &ClientCache) {
    let mut backoff = RETRY;
    loop {
        while cache.lock().is_empty() {
            cache.next_change().await;
        }
        let leadership = host.leadership();
        let started = host.now();
        let token = cache.token(host);
        // With no server in sight, a fetch fails at once.
        let has_servers = !forward::servers(host).is_empty();
        let connection = connect(host, cache, &token).await;
        cache.lock().set_offline(has_servers && matches!(connection, Err(ConnectError::Unreachable)));
        match connection {
            Ok(connection) => {
                cache.lock().server = Some(connection.server);
                // Whatever ends it, the remedy is another subscription.
                let _ = receive_updates(host, cache, &token, connection).await;
                cache.lock().server = None;
                if host.now().since(started) > BEAT {
                    backoff = RETRY;
                    sleep(host, host.rng().span(RECONNECT_JITTER)).await;
                    continue;
                }
            }
            Err(ConnectError::Unsupported) => {
                cache.lock().follow_none();
                host.pause(RETRY_UNSUPPORTED, leadership).await;
            }
            Err(ConnectError::Unreachable) => {}
        }
        host.pause(backoff.delay(&mut host.rng()), leadership).await;
    }
}

/// Subscribes to the first server that is in contact with a leader, or else to the one with the most recent contact.
async fn connect<H: Subscriber>(
    host: &H,
    cache: &ClientCache,
    token: &str,
) -> Result<Connection<H::Stream>, ConnectError> {
    let mut lagging = Vec::new();
    let mut error = ConnectError::Unreachable;
    let cluster = lineage(host);
    for server in forward::servers(host) {
        match open(host, cache, server, cluster, token).await {
            Ok(Some(connection)) if connection.age < OUTDATED_AFTER => return Ok(connection),
            Ok(Some(connection)) => lagging.push(connection),
            Ok(None) => error = ConnectError::Unsupported,
            Err(_) => {}
        }
    }
    lagging.into_iter().min_by_key(|connection| connection.age).ok_or(error)
}

fn lineage<H: Host>(host: &H) -> Option<Lineage> {
    host.state()?.servers().lineage()
}

async fn open<H: Subscriber>(
    host: &H,
    cache: &ClientCache,
    server: SocketAddr,
    cluster: Option<Lineage>,
    token: &str,
) -> Result<Option<Connection<H::Stream>>, Failed> {
    let Some(mut stream) = host.subscribe(server, token).await? else { return Ok(None) };
    let sent = cache.lock().next_request(host.now());
    stream.send(vec![Request::Heartbeat { sent }]).await?;
    let (greeting, _) = unless(sleep(host, CONNECT_TIMEOUT), stream.receive()).await.ok_or(Failed::Lost)??;
    if cache.lock().awaits_restore(&greeting, host.now()) {
        return Err(Failed::Lost);
    }
    Ok(Some(Connection { server, stream, cluster, age: greeting.stamp.age }))
}

/// Sends watches and heartbeats and admits the responses, until another subscription is due.
async fn receive_updates<H: Subscriber>(
    host: &H,
    cache: &ClientCache,
    token: &str,
    Connection { server, mut stream, age, cluster }: Connection<H::Stream>,
) -> Result<(), Failed> {
    let started = host.now();
    let mut had_leader = age < OUTDATED_AFTER;
    // Agents that subscribed together must not move on together.
    let full_lifetime = LIFETIME.saturating_sub(host.rng().span(LIFETIME / 4));
    cache.lock().follow_another();
    // When the next heartbeat is due or, while one is in flight, when the server counts as failed.
    let mut in_flight = None;
    let mut deadline = started;
    let mut buffered = 0;
    while host.speakers().secret_for_dns() == token {
        let watches = cache.lock().watches(host.now());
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
            deadline = host.now() + SILENCE_MAX;
        }
        let interrupt = unless(cache.next_change(), sleep(host, deadline.since(host.now())));
        let Some(response) = unless(interrupt, stream.receive()).await else { continue };
        if lineage(host) != cluster {
            break;
        }
        let (update, rows) = response?;
        buffered = stream.buffered();
        let request = update.request;
        let has_leader = update.stamp.age < OUTDATED_AFTER;
        let token_unknown = update.content == Content::UnknownToken;
        if has_leader
            && let Content::Status { node, leader } = &update.content
            && let Some(state) = host.state()
        {
            state.servers().responded(server, *leader);
            let registration = Registration { stamp: update.stamp, node: *node };
            cache.publish_heartbeat(Heartbeat { server, requested: Instant(request), registration });
        }
        cache.admit(host, token, update, rows);
        if in_flight == Some(request) {
            in_flight = None;
            deadline = Instant(request) + BEAT;
        } else if in_flight.is_some() {
            deadline = host.now() + SILENCE_MAX;
        }
        let lifetime = if has_leader { full_lifetime } else { LIFETIME_WITHOUT_LEADER };
        if token_unknown
            || cache.lock().has_many_abandoned_watches()
            || (had_leader && !has_leader)
            || host.now().since(started) > lifetime
        {
            break;
        }
        had_leader = has_leader;
    }
    Ok(())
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
