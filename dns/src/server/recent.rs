//! Caches encoded replies for up to a second, while their rows are unchanged. A hit takes a tenth of the work.
//!
//! The first random number of an answer selects its first instance. The cache gives that number each value in turn, so
//! that *n* cached replies put each of *n* instances first once.

use crate::message::{self, Asker, Inputs, Outcome, Read};
use crate::settings::Settings;
use crate::source::Source;
use lictor_catalog::store::Scope;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Maximum number of cached queries.
const QUESTIONS_MAX: usize = 256;
/// Maximum number of replies to one question.
const REPLIES_MAX: u64 = 16;
/// Maximum size of a cached reply, in bytes.
const REPLY_MAX: usize = 1232;
/// Maximum number of clients that are reported for one question in a second.
const CLIENTS_MAX: usize = 4;
/// Length of a message's id, which is not part of the cache key.
const ID: usize = 2;
/// Length of a message's header.
const HEADER: usize = 12;

/// The UDP replies of the current second, by the bytes of their query.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    settings: Option<Arc<Settings>>,
    second: u32,
    replies: HashMap<Box<[u8]>, Replies>,
}

/// The replies to one question: in each, another instance comes first.
#[derive(Debug)]
struct Replies {
    /// The rows that they were built from.
    scope: Option<Scope>,
    version: u64,
    written: Vec<Vec<u8>>,
    /// The number of replies to collect before they are reused.
    wanted: usize,
    /// The first random number of the first reply.
    begun: u64,
    next: usize,
    /// The clients that were reported to [`Source::looked_up`].
    clients: Vec<IpAddr>,
}

impl Recent {
    /// As [`message::respond`].
    pub(crate) fn respond<S: Source>(
        &mut self,
        message: &[u8],
        asker: Asker,
        settings: &Arc<Settings>,
        source: &S,
        rng: &mut impl FnMut(u64) -> u64,
        out: &mut Vec<u8>,
    ) -> Outcome {
        if asker.answer_max.is_some() || !is_plain(message) {
            return message::respond(message, asker, settings, source, rng, out);
        }
        self.renew(settings, source.now_unix());
        let (id, question) = message.split_at(ID);
        let known =
            self.replies.get_mut(question).filter(|known| version(source, known.scope.as_ref()) == Some(known.version));
        let first = match known {
            Some(known) if known.written.len() == known.wanted => {
                if let (Some(client), Some(Scope::Service(name) | Scope::Connect(name))) = (asker.address, &known.scope)
                    && known.clients.len() < CLIENTS_MAX
                    && !known.clients.contains(&client)
                {
                    known.clients.push(client);
                    source.looked_up(client, name);
                }
                out.clear();
                out.extend_from_slice(id);
                out.extend_from_slice(&known.written[known.next][ID..]);
                known.next = (known.next + 1) % known.wanted;
                return Outcome::Replied;
            }
            Some(known) => Some(known.begun + known.written.len() as u64),
            None => None,
        };
        // Record the first random number and its bound. While replies are being collected, replace it by the next in
        // turn.
        let mut drawn = None;
        let mut draw = |sides: u64| match (drawn, first) {
            (None, Some(first)) if sides <= REPLIES_MAX => {
                drawn = Some((sides, first % sides));
                first % sides
            }
            (None, _) => {
                let chosen = rng(sides);
                drawn = Some((sides, chosen));
                chosen
            }
            (Some(_), _) => rng(sides),
        };
        let read = message::read(message, asker, settings);
        let (outcome, inputs) = message::respond_traced(read, settings, source, &mut draw, out);
        if inputs == Inputs::Aliases {
            // The version of the question's own scope would not show a change of the other names.
            self.replies.remove(question);
            return outcome;
        }
        // A reply that used no random number has only one variant.
        let (sides, begun) = drawn.unwrap_or((1, 0));
        if matches!(outcome, Outcome::Replied) && sides <= REPLIES_MAX && out.len() <= REPLY_MAX {
            if first.is_some() {
                self.replies.entry(question.into()).and_modify(|known| known.written.push(out.clone()));
            } else if let Read::Ask(asked) = message::read(message, asker, settings) {
                self.begin(question, asked.scope(), source, sides, begun + 1);
            }
        }
        outcome
    }

    /// Clears the cache if the second or the settings have changed.
    fn renew(&mut self, settings: &Arc<Settings>, second: u32) {
        let same = self.settings.as_ref().is_some_and(|known| Arc::ptr_eq(known, settings));
        if !same || self.second != second {
            self.replies.clear();
            self.settings = Some(Arc::clone(settings));
            self.second = second;
        }
    }

    /// Starts collecting the replies to a query. The reply just written is not cached: its rows may be older than the
    /// version that is read here.
    fn begin<S: Source>(&mut self, question: &[u8], scope: Option<Scope>, source: &S, sides: u64, begun: u64) {
        let Some(version) = version(source, scope.as_ref()) else { return };
        if self.replies.len() < QUESTIONS_MAX || self.replies.contains_key(question) {
            let wanted = usize::try_from(sides).unwrap_or(1);
            let replies = Replies { scope, version, written: Vec::new(), wanted, begun, next: 0, clients: Vec::new() };
            self.replies.insert(question.into(), replies);
        }
    }
}

/// The current version of a scope's rows; `None` if replies from them must not be cached.
fn version<S: Source>(source: &S, scope: Option<&Scope>) -> Option<u64> {
    let Some(scope) = scope else { return Some(0) };
    source.version(&source.load(scope).ok()??)
}

/// Whether a query has no EDNS options, which would make its reply depend on the client.
fn is_plain(message: &[u8]) -> bool {
    /// An OPT record without options: the root's name, its type, and a length of 0 at the end.
    const OPT: usize = 11;
    match message.get(HEADER - 2..HEADER) {
        Some([0, 0]) => true,
        Some([0, 1]) => {
            message.get(message.len() - OPT..).is_some_and(|opt| opt.starts_with(&[0, 0, 41]) && opt.ends_with(&[0, 0]))
        }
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
        let mut recent = Recent::default();
        let mut rng = SplitMix64::new(7);
        let plain = Asker::from(Transport::Udp);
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
                recent.respond(&asked, plain, &settings, &source, &mut |sides| rng.below(sides), &mut again);
                message::respond(&asked, plain, &settings, &source, &mut |_| 0, &mut anew);
                assert_eq!(again[..ID], round.to_be_bytes());
                assert_eq!(sorted(&again), sorted(&anew), "{text} in round {round}");
            }
        }
    }

    #[test]
    fn each_instance_comes_first_equally_often() {
        let source = Versioned(Mutex::new(catalog(TEXT)));
        let settings = Arc::new(Settings::default());
        let mut recent = Recent::default();
        let mut rng = SplitMix64::new(7);
        let drawn = Cell::new(0);
        let asked = question("web.service.consul. A").to_vec().expect("encodes");
        let mut firsts: BTreeMap<String, usize> = BTreeMap::new();
        for _ in 0..300 {
            let mut out = Vec::new();
            let mut random = |sides| {
                drawn.set(drawn.get() + 1);
                rng.below(sides)
            };
            recent.respond(&asked, Asker::from(Transport::Udp), &settings, &source, &mut random, &mut out);
            let reply = Message::from_vec(&out).expect("decodes");
            *firsts.entry(reply.answers[0].data.to_string()).or_default() += 1;
        }
        assert_eq!(firsts.into_values().collect::<Vec<_>>(), [100, 100, 100]);
        assert!(drawn.get() < 20, "they were not written anew");
    }
}
