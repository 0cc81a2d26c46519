//! Answers from a pool, against those that visit every instance.

use super::fixture::{catalog, question, written};
use crate::message::{self, Needs, Outcome, Transport};
use crate::pool::Pools;
use crate::{Near, Settings, Source, Unavailable, Unhealthy};
use futures_util::FutureExt as _;
use hickory_proto::op::Message;
use lictor_catalog::model::Locality;
use lictor_catalog::{Scope, SplitMix64, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Rows with their version.
struct Rows(Arc<Store>, Option<u64>);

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
}

/// The service `web`, with one instance on each node.
fn web(count: usize, options: impl Fn(usize) -> &'static str) -> Arc<Store> {
    let line = |n| format!("node n{n:04} 10.0.{}.{}\nservice n{n:04} web web 80 {}\n", n / 256, n % 256, options(n));
    Arc::new(catalog(&(0..count).map(line).collect::<String>()))
}

struct Listener {
    settings: Settings,
    pools: Pools,
    rng: SplitMix64,
    /// The number of questions that have left the receiving thread.
    deferred: usize,
}

impl Listener {
    fn new(settings: Settings) -> Self {
        Self { settings, pools: Pools::default(), rng: SplitMix64::new(7), deferred: 0 }
    }

    fn ask(&mut self, rows: &Rows, text: &str) -> Message {
        let Self { settings, pools, rng, deferred } = self;
        let read = message::read(&question(text).to_vec().unwrap(), Transport::Udp, settings);
        let rng = &mut |bound| rng.below(bound);
        let mut out = Vec::new();
        let (outcome, _) = message::respond_with_dependencies(read, Some(pools), settings, rows, rng, &mut out);
        if let Outcome::Waits(mut question, Needs::Part(scope)) = outcome {
            *deferred += 1;
            message::resolve(&mut question, scope, settings, rows, async {}, rng, &mut out)
                .now_or_never()
                .unwrap()
                .unwrap();
        }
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
fn a_very_large_service_is_visited_twice_for_each_version() {
    let mut listener = Listener::new(Settings::default());
    for (version, options, answers) in [(1, "", [3, 0]), (2, "addr=2001:db8::1", [0, 1])] {
        let rows = Rows(web(4096, |_| options), Some(version));
        for (kind, answers) in ["A", "AAAA"].into_iter().zip(answers) {
            listener.deferred = 0;
            for _ in 0..4 {
                assert_eq!(listener.ask(&rows, &format!("web.service.consul. {kind}")).answers.len(), answers);
            }
            // If all instances share an address, each answer visits them all.
            assert_eq!(listener.deferred, if answers == 1 { 4 } else { 2 }, "{kind} of version {version}");
        }
    }
}
