//! Caches encoded replies for up to a second, while their rows are unchanged. A hit takes a tenth of the work.
//!
//! The first random number of an answer selects its first instance. The cache gives that number each value in turn, so
//! that *n* cached replies put each of *n* instances first once.

use crate::message::{self, Client, Outcome, Read};
use crate::rows::Key;
use crate::settings::Settings;
use crate::slot::Slots;
use crate::source::Source;
use lictor_catalog::store::Scope;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Maximum number of cached queries.
const QUERIES_MAX: usize = 256;
/// Maximum number of replies to one question.
const REPLIES_MAX: u64 = 16;
/// Maximum size of a cached reply, in bytes.
const REPLY_MAX: usize = 1232;
/// Maximum number of clients that are reported for one question in a second.
const CLIENTS_MAX: usize = 64;
/// Length of a message's id, which is not part of the cache key.
const ID_LEN: usize = 2;
/// Length of a message's header.
const HEADER_LEN: usize = 12;

/// The UDP replies of the current second, by the bytes of their query.
#[derive(Debug, Default)]
pub(crate) struct ReplyCache {
    replies: HashMap<Box<[u8]>, Replies>,
    /// Caches the selected instances for questions that have too many possible replies to cache each.
    slots: Slots,
}

/// The replies to one question: in each, another instance comes first.
#[derive(Debug)]
struct Replies {
    /// The scope of the rows from which the replies were built; `None` if they needed no rows.
    scope: Option<Scope>,
    version: u64,
    encoded: Vec<Vec<u8>>,
    /// The number of replies to collect before they are reused.
    variants: usize,
    /// The first random number of the first reply.
    first_choice: u64,
    next: usize,
    /// The clients that were reported to [`Source::looked_up`].
    clients: Vec<IpAddr>,
    /// Whether the service has no healthy instance, or the prepared query fails over. See [`Key::is_down`].
    is_down: bool,
}

impl ReplyCache {
    /// Responds to `message` as [`message::respond`] does, but reuses a cached reply if possible.
    pub(crate) fn respond<S: Source>(
        &mut self,
        message: &[u8],
        client: Client,
        settings: &Arc<Settings>,
        source: &S,
        rng: &mut impl FnMut(u64) -> u64,
        out: &mut Vec<u8>,
    ) -> Outcome {
        if self.slots.expire(settings, source.now_unix()) {
            self.replies.clear();
        }

        // A cached reply might exceed the size that the rate limiter allows this client.
        if client.answer_max.is_some() || !is_cacheable(message) {
            let read = message::read(message, client, settings);
            return message::respond_with_basis(read, Some(&self.slots), settings, source, rng, out).0;
        }

        let (id, key) = message.split_at(ID_LEN);
        let cached =
            self.replies.get_mut(key).filter(|cached| version(source, cached.scope.as_ref()) == Some(cached.version));
        let next_choice = match cached {
            Some(cached) if cached.encoded.len() == cached.variants => {
                if let (Some(address), Some(scope)) = (client.address, &cached.scope)
                    && cached.clients.len() < CLIENTS_MAX
                    && !cached.clients.contains(&address)
                {
                    cached.clients.push(address);
                    Key { datacenter: None, scope: scope.clone() }.report_lookup(source, address, cached.is_down);
                }
                out.clear();
                out.extend_from_slice(id);
                out.extend_from_slice(&cached.encoded[cached.next][ID_LEN..]);
                cached.next = (cached.next + 1) % cached.variants;
                return Outcome::Replied;
            }
            Some(cached) => Some(cached.first_choice + cached.encoded.len() as u64),
            None => None,
        };

        // Record the first random number and its bound. While replies are being collected, replace it by the next in
        // turn.
        let mut first_random = None;
        let mut random = |bound: u64| match (first_random, next_choice) {
            (None, Some(next_choice)) if bound <= REPLIES_MAX => {
                first_random = Some((bound, next_choice % bound));
                next_choice % bound
            }
            (None, _) => {
                let chosen = rng(bound);
                first_random = Some((bound, chosen));
                chosen
            }
            (Some(_), _) => rng(bound),
        };
        let read = message::read(message, client, settings);
        let (outcome, basis) = message::respond_with_basis(read, Some(&self.slots), settings, source, &mut random, out);
        if basis.uses_other_rows {
            // The version of the question's own scope would not show a change of the other names.
            self.replies.remove(key);
            return outcome;
        }

        // A reply that used no random number has only one variant.
        let (bound, first_choice) = first_random.unwrap_or((1, 0));
        if matches!(outcome, Outcome::Replied) && bound <= REPLIES_MAX && out.len() <= REPLY_MAX {
            if next_choice.is_some() {
                self.replies.entry(key.into()).and_modify(|cached| {
                    cached.encoded.push(out.clone());
                    cached.is_down = basis.is_down;
                });
            } else if (self.replies.len() < QUERIES_MAX || self.replies.contains_key(key))
                && let Read::Ask(question) = message::read(message, client, settings)
            {
                self.start_collecting(key, question.scope(), source, bound, first_choice + 1);
            }
        }
        outcome
    }

    /// Starts collecting the replies to a query. The reply just written is not cached: its rows may be older than the
    /// version that is read here.
    fn start_collecting<S: Source>(
        &mut self,
        key: &[u8],
        scope: Option<Scope>,
        source: &S,
        bound: u64,
        first_choice: u64,
    ) {
        let Some(version) = version(source, scope.as_ref()) else { return };
        let variants = usize::try_from(bound).unwrap_or(1);
        let replies = Replies {
            scope,
            version,
            encoded: Vec::new(),
            variants,
            first_choice,
            next: 0,
            clients: Vec::new(),
            is_down: false,
        };
        self.replies.insert(key.into(), replies);
    }
}

/// The current version of a scope's rows; `None` if replies from them must not be cached.
fn version<S: Source>(source: &S, scope: Option<&Scope>) -> Option<u64> {
    let Some(scope) = scope else { return Some(0) };
    let Ok(Some(rows)) = source.load(scope) else { return None };
    source.version(&rows)
}

/// Whether a query has no EDNS options, which would make its reply depend on the client.
fn is_cacheable(message: &[u8]) -> bool {
    /// The length of an OPT record without options. It starts with the root name and type 41, and ends with length 0.
    const OPT_LEN: usize = 11;
    match message.get(HEADER_LEN - 2..HEADER_LEN) {
        Some([0, 0]) => true,
        Some([0, 1]) => message
            .get(message.len() - OPT_LEN..)
            .is_some_and(|opt| opt.starts_with(&[0, 0, 41]) && opt.ends_with(&[0, 0])),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Transport;
    use crate::source::Unavailable;
    use crate::tests::fixture::{catalog, question, written};
    use hickory_proto::op::Message;
    use lictor_catalog::{SplitMix64, Store};
    use std::cell::Cell;
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Mutex;

    /// A source whose version is the index of its store.
    struct Versioned(Mutex<Store>);

    impl Source for Versioned {
        type Held = Box<Store>;

        fn load(&self, _: &Scope) -> Result<Option<Box<Store>>, Unavailable> {
            Ok(Some(Box::new(self.0.lock().expect("one thread").clone())))
        }

        async fn fetch(&self, _: Scope) -> Result<Box<Store>, Unavailable> {
            Err(Unavailable)
        }

        fn version(&self, held: &Box<Store>) -> Option<u64> {
            Some(held.index().0)
        }

        fn now_unix(&self) -> u32 {
            1000
        }
    }

    const TEXT: &str = "
        node n1 10.0.0.1 meta=k:v
        node n2 10.0.0.2
        node n3 10.0.0.3
        service n1 web web 80
        service n2 web web 80
        service n3 web web 80
        service n1 heavy heavy 80 weights=9/1
        service n2 heavy heavy 80
        service n1 consul consul 8300
        query geo web
    ";

    /// The records of a reply in an order of their own.
    fn sorted(reply: &[u8]) -> BTreeSet<String> {
        written(&Message::from_vec(reply).expect("decodes")).lines().map(str::to_owned).collect()
    }

    #[test]
    fn replies_that_are_sent_again_are_those_that_would_be_written() {
        let source = Versioned(Mutex::new(catalog(TEXT)));
        let settings = Arc::new(Settings::default());
        let mut cache = ReplyCache::default();
        let mut rng = SplitMix64::new(7);
        let plain = Client::from(Transport::Udp);
        for round in 0..50_u16 {
            if round == 25 {
                *source.0.lock().expect("one thread") = catalog(&format!("{TEXT}\nservice n1 other web 81"));
            }
            for text in [
                "web.service.consul. A",
                "WEB.service.consul. A",
                "web.service.consul. SRV 1232",
                "heavy.service.consul. SRV",
                "geo.query.consul. A",
                "n1.node.consul. ANY",
                "nope.service.consul. A",
                "consul. NS",
                "0a000001.addr.consul. A",
                "example.com. A",
            ] {
                let mut asked = question(text);
                asked.metadata.id = round;
                let asked = asked.to_vec().expect("encodes");
                let mut again = Vec::new();
                let mut anew = Vec::new();
                cache.respond(&asked, plain, &settings, &source, &mut |bound| rng.below(bound), &mut again);
                message::respond(&asked, plain, &settings, &source, &mut |_| 0, &mut anew);
                assert_eq!(again[..ID_LEN], round.to_be_bytes());
                assert_eq!(sorted(&again), sorted(&anew), "{text} in round {round}");
            }
        }
    }

    #[test]
    fn each_instance_comes_first_equally_often() {
        let source = Versioned(Mutex::new(catalog(TEXT)));
        let settings = Arc::new(Settings::default());
        let mut cache = ReplyCache::default();
        let mut rng = SplitMix64::new(7);
        let first_random = Cell::new(0);
        let asked = question("web.service.consul. A").to_vec().expect("encodes");
        let mut firsts: BTreeMap<String, usize> = BTreeMap::new();
        for _ in 0..300 {
            let mut out = Vec::new();
            let mut random = |bound| {
                first_random.set(first_random.get() + 1);
                rng.below(bound)
            };
            cache.respond(&asked, Client::from(Transport::Udp), &settings, &source, &mut random, &mut out);
            let reply = Message::from_vec(&out).expect("decodes");
            *firsts.entry(reply.answers[0].data.to_string()).or_default() += 1;
        }
        assert_eq!(firsts.into_values().collect::<Vec<_>>(), [100, 100, 100]);
        assert!(first_random.get() < 20, "they were not written anew");
    }
}
