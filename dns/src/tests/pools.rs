//! Answers from a pool, against those that visit every instance.

use super::fixture::{catalog, question, written};
use crate::message::{self, Client, Needs, Outcome, Transport};
use crate::slot::Slots;
use crate::{Near, Settings, Source, Unavailable, Unhealthy};
use futures_util::FutureExt as _;
use hickory_proto::op::{Message, ResponseCode};
use lictor_catalog::model::Locality;
use lictor_catalog::{Scope, SplitMix64, Store};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// Rows with their version.
struct Rows(Arc<Store>, Option<u64>);

thread_local! {
    /// Whether the last reported look-up was a miss.
    static WAS_MISS: Cell<Option<bool>> = const { Cell::new(None) };
    static CLOCK: Cell<u64> = const { Cell::new(0) };
}

impl Source for Rows {
    type Held = Arc<Store>;

    fn load(&self, _: &Scope) -> Result<Option<Arc<Store>>, Unavailable> {
        Ok(Some(Arc::clone(&self.0)))
    }

    async fn fetch(&self, _: Scope) -> Result<Arc<Store>, Unavailable> {
        Err(Unavailable)
    }

    fn version(&self, _: &Arc<Store>) -> Option<u64> {
        self.1
    }

    fn now_unix(&self) -> u32 {
        1000
    }

    fn moment(&self) -> u64 {
        CLOCK.replace(CLOCK.get() + 1)
    }

    fn looked_up(&self, _: IpAddr, _: &str) {
        WAS_MISS.set(Some(false));
    }

    fn missed(&self, _: IpAddr, _: &str) {
        WAS_MISS.set(Some(true));
    }
}

/// The service `web`, with one instance on each node.
fn web(count: usize, options: impl Fn(usize) -> &'static str) -> Arc<Store> {
    let line = |n| format!("node n{n:04} 10.0.{}.{}\nservice n{n:04} web web 80 {}\n", n / 256, n % 256, options(n));
    let others = "query nearest web\nnode other 10.1.0.1\nservice other alias alias 80 addr=web.service.consul";
    Arc::new(catalog(&((0..count).map(line).collect::<String>() + others)))
}

struct Listener {
    settings: Settings,
    slots: Slots,
    transport: Transport,
    rng: SplitMix64,
    /// The number of questions that have left the receiving thread.
    deferred: usize,
}

impl Listener {
    fn new(settings: Settings) -> Self {
        Self { settings, slots: Slots::default(), transport: Transport::Udp, rng: SplitMix64::new(7), deferred: 0 }
    }

    fn ask(&mut self, rows: &Rows, text: &str) -> Message {
        self.receive(rows, text).unwrap_or_else(|waiting| self.resolve(rows, waiting))
    }

    /// The reply, or the question if it has to leave the receiving thread.
    fn receive(&mut self, rows: &Rows, text: &str) -> Result<Message, Outcome> {
        let Self { settings, slots, transport, rng, .. } = self;
        let client = Client { address: Some(Ipv4Addr::LOCALHOST.into()), ..(*transport).into() };
        let read = message::read(&question(text).to_vec().unwrap(), client, settings);
        let mut out = Vec::new();
        match message::respond_with_basis(read, Some(slots), settings, rows, &mut |bound| rng.below(bound), &mut out) {
            (Outcome::Replied, _) => Ok(Message::from_vec(&out).unwrap()),
            (waiting, _) => Err(waiting),
        }
    }

    fn resolve(&mut self, rows: &Rows, waiting: Outcome) -> Message {
        let Outcome::Waits(mut question, Needs::Thread(scope)) = waiting else { panic!("{waiting:?}") };
        self.deferred += 1;
        let rng = &mut |bound| self.rng.below(bound);
        let mut out = Vec::new();
        let resolving = message::resolve(&mut question, scope, &self.settings, rows, async {}, rng, &mut out);
        resolving.now_or_never().unwrap().unwrap();
        Message::from_vec(&out).unwrap()
    }
}

#[test]
fn every_instance_keeps_its_share_of_each_position() {
    let zone = |zone: &str| Near::Zone(Locality { region: "r".to_owned(), zone: zone.to_owned() });
    let even = web(64, |n| if n % 8 == 0 { "check=critical" } else { "" });
    let uneven = web(64, |n| match n {
        0 => "zone=a weights=60/1",
        20 => "zone=a weights=1/20 check=warning",
        30 => "zone=b weights=9/0 check=warning",
        40 => "zone=c",
        63 => "zone=b weights=30/1",
        _ => "zone=b",
    });
    let cases =
        [(&even, Near::Any), (&uneven, Near::Any), (&uneven, Near::Agent), (&uneven, zone("a")), (&uneven, zone("c"))];
    for (store, near) in cases {
        let mut listener =
            Listener::new(Settings { near: near.clone(), node: "n0007".to_owned(), ..Settings::default() });
        let mut counts = BTreeMap::<_, [u32; 2]>::new();
        // Rows without a version get no pool.
        for (side, version) in [None, Some(1)].into_iter().enumerate() {
            for _ in 0..3000 {
                let reply = listener.ask(&Rows(Arc::clone(store), version), "web.service.consul. A");
                for (position, record) in reply.answers.iter().enumerate() {
                    counts.entry((position, record.data.to_string())).or_default()[side] += 1;
                }
            }
        }
        for (place, [scanned, pooled]) in counts {
            // Four standard deviations.
            let is_close = scanned.abs_diff(pooled).pow(2) <= 16 * (scanned + pooled);
            assert!(is_close && scanned.min(pooled) > 0, "{near:?}, {place:?}: {pooled} instead of {scanned}");
        }
    }
}

#[test]
fn records_truncation_and_remarks_are_the_same() {
    let mixed = web(64, |n| match n {
        0 => "tags=few,a.b port=main:80 port=admin:81 weights=5/1",
        1 => "tags=few check=warning weights=5/0",
        2 => "tags=few,down check=critical",
        3 => "tags=_odd._tcp",
        4 => "tags=alias addr=a.b.web.service.consul",
        _ => "tags=many",
    });
    let unhealthy = [("*".to_owned(), Unhealthy::All)].into();
    let strict =
        Settings { enable_truncate: true, only_passing: true, a_record_limit: 9, unhealthy, ..Settings::default() };
    let lines = |reply: &Message| BTreeSet::from_iter(written(reply).lines().map(str::to_owned));
    let form = |reply: &Message| (reply.metadata, reply.answers.len(), reply.additionals.len(), reply.edns.clone());
    for settings in [Settings::default(), strict] {
        let mut listener = Listener::new(settings);
        for prefix in ["many", "few", "a.b", "b", "down", "alias", "_odd._tcp", "_admin._tcp.few", "0a000002", "none"] {
            for kind in ["A", "A 4096", "AAAA", "SRV", "SRV 1232"] {
                let text = format!("{prefix}.web.service.consul. {kind}");
                let [scanned, .., pooled] = [None, Some(1), Some(1), Some(1)]
                    .map(|version| listener.ask(&Rows(Arc::clone(&mixed), version), &text));
                assert_eq!(form(&pooled), form(&scanned), "{text}");
                assert!(prefix == "many" || lines(&pooled) == lines(&scanned), "{text}: {}", written(&pooled));
            }
        }
    }
}

#[test]
fn a_very_large_service_is_visited_once_for_each_version() {
    let mut listener = Listener::new(Settings::default());
    for (version, options, answers) in [(1, "", [3, 0]), (2, "addr=2001:db8::1", [0, 1])] {
        let rows = Rows(web(4096, |_| options), Some(version));
        for (kind, answers) in ["A", "AAAA"].into_iter().zip(answers) {
            listener.deferred = 0;
            for _ in 0..4 {
                assert_eq!(listener.ask(&rows, &format!("web.service.consul. {kind}")).answers.len(), answers);
            }
            // If all instances share an address, each answer visits them all.
            assert_eq!(listener.deferred, if answers == 1 { 4 } else { 1 }, "{kind} of version {version}");
        }
    }
}

#[test]
fn negative_answers_about_a_failed_service_visit_it_once() {
    let rows = Rows(web(500, |_| "check=critical connect=native"), Some(1));
    for transport in [Transport::Udp, Transport::Tcp] {
        for name in ["web.service", "v2.web.service", "_web._tcp.service", "web.connect", "nearest.query"] {
            for kind in ["A", "AAAA", "SRV"] {
                let mut listener = Listener { transport, ..Listener::new(Settings::default()) };
                let replies = [(); 3].map(|()| listener.ask(&rows, &format!("{name}.consul. {kind}")));
                assert_eq!(replies[0].metadata.response_code, ResponseCode::NXDomain, "{name} {kind}");
                assert_eq!((listener.deferred, written(&replies[2])), (1, written(&replies[0])), "{name} {kind}");
            }
        }
    }
}

#[test]
fn questions_about_other_tags_share_the_health_of_their_service() {
    let mut listener = Listener::new(Settings::default());
    let rows = Rows(web(500, |_| "check=critical"), Some(1));
    listener.ask(&rows, "a.web.service.consul. A");
    let Err(Outcome::Waits(question, _)) = listener.receive(&rows, "b.web.service.consul. A") else { panic!() };
    assert!(question.scope_slot.unwrap().is_down.get() == Some(&true) && !question.slot.unwrap().has_answer());
}

#[test]
fn an_alias_of_a_large_service_leaves_the_receiving_thread() {
    let mut listener = Listener::new(Settings::default());
    let rows = Rows(web(500, |n| if n == 499 { "" } else { "check=critical" }), Some(1));
    assert_eq!(listener.ask(&rows, "alias.service.consul. A").answers.len(), 2);
    assert_eq!(listener.deferred, 1);
}

#[test]
fn a_miss_concerns_the_whole_service_at_every_size() {
    for count in [10, 40, 100, 500] {
        for last in ["check=critical", "check=warning"] {
            let rows = Rows(web(count, |n| if n + 1 == count { last } else { "check=critical tags=old" }), Some(1));
            let mut listener = Listener::new(Settings::default());
            for name in ["web", "old.web"].repeat(3) {
                listener.ask(&rows, &format!("{name}.service.consul. A"));
                assert_eq!(WAS_MISS.take(), Some(last == "check=critical"), "{name} with {count}, {last}");
            }
        }
    }
}

#[test]
fn questions_that_wait_together_share_rows_that_are_newer_than_all_of_them() {
    let down = web(500, |_| "check=critical");
    let up = web(500, |n| if n == 0 { "" } else { "check=critical" });
    let mut listener = Listener::new(Settings::default());
    let rows = |store: &Arc<Store>, version| Rows(Arc::clone(store), Some(version));
    let text = "web.service.consul. A";
    let [first, second] = [1, 2].map(|version| listener.receive(&rows(&down, version), text).unwrap_err());
    assert!(listener.resolve(&rows(&down, 3), first).answers.is_empty());

    let later = listener.receive(&rows(&up, 4), text).unwrap_err();
    assert!(listener.resolve(&rows(&up, 4), second).answers.is_empty(), "it has not visited the instances");
    assert_eq!(listener.resolve(&rows(&up, 4), later).answers.len(), 1);
}
