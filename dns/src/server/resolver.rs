//! Forwards queries to recursors and caches their replies. Expired replies are served while no recursor responds (RFC
//! 8767).

pub(super) mod exchange;
mod failover;
mod slots;

use crate::lock;
use crate::message::Transport;
use crate::recursion::HostLookup;
use crate::settings;
use failover::Failover;
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use slots::Slots;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::timeout;

/// Maximum number of cached replies (`CACHE_MAX`), and of records in each of them (`RECORDS_MAX`).
const CACHE_MAX: usize = 4096;
const RECORDS_MAX: usize = 16;
/// Maximum size of a cached reply in bytes.
const SIZE_MAX: usize = 4096;
/// Maximum number of concurrent queries to recursors.
const IN_FLIGHT_MAX: usize = 256;
/// Maximum TTL of a cached reply, in seconds.
const TTL_MAX: u32 = 86_400;
/// Maximum time for which an expired reply is used while no recursor answers, in seconds.
const STALE_MAX: u32 = 86_400;
/// How long a client waits for recursors before it gets an expired reply (RFC 8767 §5).
const STALE_AFTER: Duration = Duration::from_millis(1800);
/// TTL of an expired reply, in seconds.
const STALE_TTL: u32 = 30;
/// Backoff before an expired reply is refreshed again after a failure, in seconds.
const RETRY_AFTER: u32 = 30;
/// Size of the table of in-flight queries at which finished ones are removed from it.
const IN_FLIGHT_PRUNE_AT: usize = 256;

/// The cache key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct CacheKey {
    query: Query,
    /// Recursion desired, checking disabled, authentic data, DNSSEC.
    flags: [bool; 4],
    /// The client's EDNS payload size.
    payload: Option<u16>,
    transport: Transport,
    /// Part of the key, so that a reload with other recursors invalidates the cache.
    servers: Vec<SocketAddr>,
}

impl CacheKey {
    fn new(message: &Message, transport: Transport, servers: &[SocketAddr]) -> Option<Self> {
        let metadata = message.metadata;
        let edns = message.edns.as_ref();
        let mut query = message.queries.first()?.clone();
        query.name = query.name.to_lowercase();
        let dnssec = edns.is_some_and(|edns| edns.flags().dnssec_ok);
        let flags = [metadata.recursion_desired, metadata.checking_disabled, metadata.authentic_data, dnssec];
        Some(Self { query, flags, payload: edns.map(|edns| edns.max_payload()), transport, servers: servers.to_vec() })
    }
}

/// A cached reply. Times are Unix seconds.
#[derive(Clone, Debug)]
struct CachedReply {
    reply: Arc<Message>,
    cached_at: u32,
    expires_at: u32,
    /// After a failed refresh, the time of the next attempt.
    retry_at: u32,
}

impl CachedReply {
    /// The reply with its remaining TTLs.
    fn at(&self, now: u32) -> Message {
        let mut reply = (*self.reply).clone();
        let age = now.saturating_sub(self.cached_at);
        for record in records(&mut reply) {
            record.ttl = if now < self.expires_at { record.ttl.saturating_sub(age) } else { STALE_TTL };
        }
        reply
    }
}

fn records(reply: &mut Message) -> impl Iterator<Item = &mut Record> {
    reply.answers.iter_mut().chain(&mut reply.authorities).chain(&mut reply.additionals)
}

/// For how many seconds a reply may be cached.
fn cache_ttl(reply: &Message) -> u32 {
    let records = reply.answers.len() + reply.authorities.len() + reply.additionals.len();
    if reply.metadata.truncation
        || records > RECORDS_MAX
        || crate::wire::write(reply, true, &mut Vec::new()).sent > SIZE_MAX
    {
        return 0;
    }
    let positive = reply.answers.iter().map(|record| record.ttl).min();
    positive.into_iter().chain(negative_ttl(reply)).min().unwrap_or_default().min(TTL_MAX)
}

/// For how many seconds the absence of a record may be cached (RFC 2308 §5).
fn negative_ttl(reply: &Message) -> Option<u32> {
    reply.authorities.iter().find_map(|record| match &record.data {
        RData::SOA(soa) => Some(record.ttl.min(soa.minimum)),
        _ => None,
    })
}

type InFlight = OnceCell<Option<Arc<Message>>>;

/// A caching client for recursors. Clones share one cache.
#[derive(Clone, Debug)]
pub(super) struct Resolver {
    cache: Arc<Mutex<HashMap<CacheKey, CachedReply>>>,
    /// Equal queries share one request. This also ends a forwarding loop through a recursor that forwards back to us.
    in_flight: Arc<Mutex<HashMap<CacheKey, Weak<InFlight>>>>,
    slots: Arc<Slots>,
    failover: Arc<Failover>,
}

impl Default for Resolver {
    fn default() -> Self {
        Self {
            cache: Arc::default(),
            in_flight: Arc::default(),
            slots: Arc::new(Slots::new(IN_FLIGHT_MAX)),
            failover: Arc::default(),
        }
    }
}

impl Resolver {
    fn cache(&self) -> MutexGuard<'_, HashMap<CacheKey, CachedReply>> {
        lock(&self.cache)
    }

    /// The cached reply, or that of the first recursor that has one. `now` is in Unix seconds.
    pub(super) async fn query(
        &self,
        message: &Message,
        transport: Transport,
        settings: &settings::Recursors,
        now: u32,
    ) -> Option<Message> {
        let key = CacheKey::new(message, transport, &settings.servers)?;
        let cached_reply = self.cache().get(&key).filter(|cached| cached.cached_at <= now).cloned();
        if let Some(cached_reply) =
            cached_reply.as_ref().filter(|cached_reply| now < cached_reply.expires_at.max(cached_reply.retry_at))
        {
            return Some(cached_reply.at(now));
        }
        let Some(stale) = cached_reply.filter(|cached_reply| now < cached_reply.expires_at.saturating_add(STALE_MAX))
        else {
            return self.refresh(key, message, settings, now).await;
        };

        let mut refresh = Box::pin({
            let resolver = self.clone();
            let key = key.clone();
            let message = message.clone();
            let settings = settings.clone();
            async move { resolver.refresh(key, &message, &settings, now).await }
        });
        let is_pending = match timeout(STALE_AFTER, &mut refresh).await {
            Ok(Some(reply)) => return Some(reply),
            result => result.is_err(),
        };

        if let Some(cached) = self.cache().get_mut(&key).filter(|cached| cached.expires_at.max(cached.retry_at) <= now)
        {
            cached.retry_at = now + RETRY_AFTER;
            if is_pending {
                // A later recursor may still reply. The timeout bounds these tasks by the size of the cache.
                tokio::spawn(timeout(Duration::from_secs(RETRY_AFTER.into()), refresh));
            }
        }
        Some(stale.at(now))
    }

    /// Queries the recursors and caches the reply.
    async fn refresh(
        &self,
        key: CacheKey,
        message: &Message,
        settings: &settings::Recursors,
        now: u32,
    ) -> Option<Message> {
        let shared_query = self.shared_query(&key);
        let transport = key.transport;
        let run = || async move {
            self.slots.run(self.failover.query(message, transport, settings), settings.timeout).await?.map(Arc::new)
        };
        let reply = shared_query.get_or_init(run).await.as_ref()?;
        self.insert(key, reply, now);
        Some((**reply).clone())
    }

    /// The records that lead to the addresses of a host, for a query of type `query_type`. The second family is looked up only
    /// if the host has no address of the first.
    pub(super) async fn addresses(
        &self,
        host: &Name,
        query_type: RecordType,
        settings: &settings::Recursors,
        now: u32,
    ) -> HostLookup {
        let families: &[RecordType] = match crate::record::type_at_target(query_type) {
            RecordType::A => &[RecordType::A],
            RecordType::AAAA => &[RecordType::AAAA],
            RecordType::ANY => &crate::record::FAMILIES,
            _ => return HostLookup::default(),
        };

        let mut lookup = HostLookup { records: Vec::new(), negative_ttl: TTL_MAX };
        for &family in families {
            // Give up if no recursor responds, so that the client does not wait for a second timeout.
            let Some(reply) = self.look_up(host, family, settings, now).await else { return HostLookup::default() };
            lookup.negative_ttl = lookup.negative_ttl.min(negative_ttl(&reply).unwrap_or(0));
            lookup.records = reply.answers;
            if lookup.has_address() {
                break;
            }
        }
        lookup
    }

    /// Queries the recursors for a host's records, again over TCP if the reply is truncated. `None` if none responds.
    async fn look_up(
        &self,
        host: &Name,
        query_type: RecordType,
        settings: &settings::Recursors,
        now: u32,
    ) -> Option<Message> {
        let mut message = Message::query();
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(host.clone(), query_type));
        let mut reply = self.query(&message, Transport::Udp, settings, now).await;
        if reply.as_ref().is_some_and(|reply| reply.metadata.truncation) {
            reply = self.query(&message, Transport::Tcp, settings, now).await;
        }
        reply
    }

    fn shared_query(&self, key: &CacheKey) -> Arc<InFlight> {
        let mut in_flight = lock(&self.in_flight);
        if let Some(shared_query) = in_flight.get(key).and_then(Weak::upgrade) {
            return shared_query;
        }
        if in_flight.len() >= IN_FLIGHT_PRUNE_AT {
            in_flight.retain(|_, shared_query| shared_query.strong_count() > 0);
        }
        let shared_query = Arc::default();
        in_flight.insert(key.clone(), Arc::downgrade(&shared_query));
        shared_query
    }

    fn insert(&self, key: CacheKey, reply: &Arc<Message>, now: u32) {
        let cache_ttl = cache_ttl(reply);
        let mut cache = self.cache();
        if cache_ttl == 0 {
            cache.remove(&key);
            return;
        }

        if cache.len() >= CACHE_MAX && !cache.contains_key(&key) {
            // Evict replies of former recursors first, then the one that expires first.
            let victim = cache.iter().min_by_key(|(other, cached)| (other.servers == key.servers, cached.expires_at));
            if let Some(victim) = victim.map(|(key, _)| key.clone()) {
                cache.remove(&victim);
            }
        }
        cache.insert(
            key,
            CachedReply { reply: Arc::clone(reply), cached_at: now, expires_at: now + cache_ttl, retry_at: 0 },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fixture::{NameServer, question, reply};
    use hickory_proto::op::ResponseCode;
    use hickory_proto::rr::rdata::A;
    use std::io::{Read as _, Write as _};
    use std::net::{Ipv4Addr, TcpListener};

    /// A recursor that answers the first question with this TTL, and no other.
    fn recursor(ttl: u32) -> (settings::Recursors, NameServer) {
        let server = NameServer::start(move |asked, question| {
            let address = RData::A(A::new(192, 0, 2, 1));
            (asked == 0).then(|| reply(question, ResponseCode::NoError, vec![(ttl, address)]))
        });
        let timeout = Duration::from_secs(20);
        (settings::Recursors { servers: vec![server.address], random: false, timeout }, server)
    }

    #[tokio::test]
    async fn a_reply_is_used_for_its_time_and_longer_while_there_is_no_new_one() {
        let (settings, server) = recursor(60);
        let resolver = Resolver::default();
        let question = question("www.example.com. A");
        let ttl = async |now: u32| {
            // Only the first question has an answer to wait for.
            let timeout = if now == 1000 { settings.timeout } else { Duration::from_millis(50) };
            let settings = settings::Recursors { timeout, ..settings.clone() };
            let reply = resolver.query(&question, Transport::Udp, &settings, now).await;
            reply.map(|reply| reply.answers[0].ttl)
        };
        for (now, left) in [(1000, 60), (1020, 40), (1059, 1), (1060, 30), (1080, 30)] {
            assert_eq!(ttl(now).await, Some(left), "at {now}");
        }
        assert_eq!(ttl(1061 + STALE_MAX).await, None, "it is too old");
        server.stop();
    }

    #[tokio::test]
    async fn what_came_over_tcp_goes_on_over_tcp_and_is_cached() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("binds");
        let servers = vec![listener.local_addr().expect("bound")];
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a connection");
            let mut length = [0; 2];
            stream.read_exact(&mut length).expect("a question");
            let mut question = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut question).expect("a question");
            let question = Message::from_vec(&question).expect("decodes");
            let reply = reply(&question, ResponseCode::NoError, vec![(60, RData::A(A::new(192, 0, 2, 1)))])
                .to_vec()
                .expect("encodes");
            let framed = [&(reply.len() as u16).to_be_bytes()[..], &reply].concat();
            stream.write_all(&framed).expect("sent");
            // The client closes it.
            stream.read(&mut length).expect("the end")
        });
        let settings = settings::Recursors { servers, random: false, timeout: Duration::from_secs(20) };
        let question = question("www.example.com. A");
        let resolver = Resolver::default();
        for (now, ttl) in [(1000, 60), (1010, 50)] {
            let reply = resolver.query(&question, Transport::Tcp, &settings, now).await.expect("a reply");
            assert_eq!(reply.answers[0].ttl, ttl);
        }
    }

    #[tokio::test]
    async fn replies_of_former_recursors_are_not_used() {
        let resolver = Resolver::default();
        let question = question("www.example.com. A");
        let recursors = [60, 90].map(|ttl| (ttl, recursor(ttl)));
        for (ttl, (settings, server)) in recursors {
            assert_eq!(resolver.query(&question, Transport::Udp, &settings, 1000).await.unwrap().answers[0].ttl, ttl);
            server.stop();
        }
    }

    #[tokio::test]
    async fn equal_questions_at_the_same_time_are_one() {
        let (settings, server) = recursor(0);
        let resolver = Resolver::default();
        let question = question("www.example.com. A");
        let query = || resolver.query(&question, Transport::Udp, &settings, 1000);
        let (one, other) = tokio::join!(query(), query());
        assert!(one.is_some() && other.is_some());
        assert_eq!(server.stop(), 1);
    }

    #[tokio::test]
    async fn an_expired_reply_is_served_while_a_slow_recursor_refreshes_it() {
        let (release, gate) = std::sync::mpsc::channel();
        let server = NameServer::start(move |_, question| {
            Some(reply(question, ResponseCode::NoError, vec![(gate.recv().ok()?, RData::A(A::new(192, 0, 2, 1)))]))
        });
        let limit = Duration::from_secs(20);
        let settings = settings::Recursors { servers: vec![server.address], random: false, timeout: limit };
        let resolver = Resolver::default();
        let question = question("www.example.com. A");
        let ttl = async |now| resolver.query(&question, Transport::Udp, &settings, now).await.unwrap().answers[0].ttl;
        release.send(60).unwrap();
        assert_eq!((ttl(1000).await, ttl(2000).await), (60, STALE_TTL));
        release.send(90).unwrap();
        let refreshed = async {
            while ttl(2000).await != 90 {
                tokio::task::yield_now().await;
            }
        };
        timeout(limit, refreshed).await.expect("the late reply is cached");
        assert_eq!(server.stop(), 2);
    }
}
