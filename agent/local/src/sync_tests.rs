mod acl;
mod order;
mod overload;

use super::sync::IN_FLIGHT_MAX;
use super::*;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use lictor_catalog::command::{Command, Deregister, Entry, Register};
use lictor_catalog::model::{CheckId, Secret};
use lictor_catalog::shared_node::CheckReplacement;
use lictor_catalog::{Check, Coordinate, Index, Node, Outcome, Scope, Service, Status, Store};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// An agent's local state, its anti-entropy, and a catalog that answers at once.
struct Bench {
    local: Local,
    sync: AntiEntropy,
    rng: Rng,
    store: Store,
    index: u64,
    now: Instant,
    out: Vec<SyncEffect>,
    pushes: usize,
    fetches: usize,
    /// Fetches that found nothing new.
    spared: usize,
    /// `None` without access control.
    tokens: Option<acl::Tokens>,
    warnings: Vec<String>,
    down: bool,
    /// Reads are refused, and writes are served.
    overloaded: bool,
    /// Reads are served, and writes have no result.
    read_only: bool,
    /// The agent may not read its node.
    blind: bool,
    /// The servers deny reports of health.
    has_earlier_servers: bool,
}

impl Bench {
    fn new(options: SyncOptions) -> Self {
        let node = Node { name: "n1".into(), address: "10.0.0.1".into(), ..Node::default() };
        Self {
            local: Local::new(Arc::new(node), LocalOptions::default()),
            sync: AntiEntropy::new(options),
            rng: Rng::new(7),
            store: Store::default(),
            index: 0,
            now: Instant(1_000_000_000),
            out: Vec::new(),
            pushes: 0,
            fetches: 0,
            spared: 0,
            tokens: None,
            warnings: Vec::new(),
            down: false,
            overloaded: false,
            read_only: false,
            blind: false,
            has_earlier_servers: false,
        }
    }

    fn write(&mut self, command: Command) -> Outcome {
        self.index += 1;
        self.store.apply(Index(self.index), &Entry { time_ms: 0, id: 0, command }).outcome
    }

    fn answer(&mut self) {
        while !self.out.is_empty() {
            for effect in std::mem::take(&mut self.out) {
                self.carry_out(effect);
            }
        }
    }

    fn carry_out(&mut self, effect: SyncEffect) {
        match effect {
            SyncEffect::Fetch { ticket, known } => {
                self.fetches += 1;
                let part = self.store.part(&Scope::Node(self.local.node().name.to_string()));
                let part = if self.blind { Store::default() } else { part };
                let rows = if self.down || self.overloaded {
                    Err(SyncError::Failed("no leader".into()))
                } else if known.is_some() && part.fingerprint() == known {
                    self.spared += 1;
                    Ok(FetchResult::Unchanged)
                } else {
                    Ok(FetchResult::Rows(Box::new(part)))
                };
                self.sync.fetched(self.now, ticket, rows, &mut self.local, &mut self.rng, &mut self.out);
            }
            SyncEffect::Push { ticket, command, credential } => {
                self.pushes += 1;
                let result = if let Err(denied) = self.authorize(&command, &credential) {
                    Err(denied)
                } else if self.down || self.read_only {
                    Err(SyncError::Failed("no leader".into()))
                } else {
                    match self.write(command) {
                        Outcome::Refused(refusal) => Err(SyncError::Refused(refusal)),
                        _ => Ok(()),
                    }
                };
                self.sync.pushed(self.now, ticket, result, &mut self.local, &mut self.rng, &mut self.out);
            }
            SyncEffect::Warn(message) => self.warnings.push(message),
            SyncEffect::Told(_) | SyncEffect::Info(_) => {}
        }
    }

    fn leader(&mut self) {
        self.sync.leader_known(self.now, &mut self.local, &mut self.rng, &mut self.out);
        self.answer();
    }

    fn change(&mut self, change: Change) {
        self.local.apply(self.now, change, &mut Vec::new()).unwrap();
        self.sync.local_changed(self.now, &mut self.local, &mut self.rng, &mut self.out);
    }

    fn register(&mut self, body: &serde_json::Value) {
        self.change(Change::RegisterService {
            spec: ServiceSpec::parse(body).unwrap(),
            replace_checks: CheckReplacement::None,
        });
    }

    fn report(&mut self, id: &str, status: Status, output: &str) {
        self.change(Change::UpdateCheck { id: id.into(), status, output: output.into() });
        self.answer();
    }

    fn after(&mut self, span: Duration) {
        let end = self.now + span;
        while let Some(at) = self.sync.deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.sync.timer(self.now, &mut self.local, &mut self.rng, &mut self.out);
            self.answer();
        }
        self.now = end;
    }

    /// The number of pushes since the last call.
    fn pushed(&mut self) -> usize {
        std::mem::take(&mut self.pushes)
    }

    fn of_catalog(&self) -> (Vec<String>, Vec<String>) {
        (
            self.store.services_of("n1").map(|row| row.id.to_string()).collect(),
            self.store.checks_of("n1").map(|row| row.id.to_string()).collect(),
        )
    }
}

fn web() -> serde_json::Value {
    json!({"Name": "web", "Tags": ["a"], "Checks": [{"TTL": "1h"}, {"TTL": "1h"}]})
}

#[test]
fn the_first_sync_waits_for_a_leader_and_then_for_nothing() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.register(&web());
    bench.answer();
    assert_eq!((bench.fetches, bench.pushed(), bench.sync.deadline()), (0, 0, None));
    bench.leader();
    assert_eq!(bench.of_catalog(), (vec!["web".into()], vec!["service:web:1".into(), "service:web:2".into()]));
    assert_eq!((bench.fetches, bench.pushed()), (1, 2), "the node, and the service with its checks");
    assert_eq!(bench.store.node("n1").unwrap().address, "10.0.0.1");
}

#[test]
fn a_change_is_pushed_at_once_and_alone() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.register(&web());
    bench.leader();
    bench.pushed();
    bench.report("service:web:1", Status::Passing, "fine");
    assert_eq!(bench.store.check("n1", "service:web:1").unwrap().status, Status::Passing);
    assert_eq!(bench.pushed(), 1);
    bench.change(Change::DeregisterCheck("service:web:2".into()));
    bench.answer();
    assert_eq!((bench.of_catalog().1, bench.pushed()), (vec!["service:web:1".to_owned()], 1));
    bench.change(Change::DeregisterService("web".into()));
    bench.answer();
    assert_eq!((bench.of_catalog(), bench.pushed()), ((vec![], vec![]), 1));
    bench.change(Change::NodeMaintenance(Some(String::new())));
    bench.answer();
    assert_eq!((bench.of_catalog().1, bench.pushed()), (vec!["_node_maintenance".to_owned()], 1));
}

#[test]
fn a_thousand_idle_services_write_nothing() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.leader();
    for number in 0..1_000 {
        // Different case in name and id, tags, an IP address: anything that could make rows differ for ever.
        bench
            .register(&json!({"Name": "Web", "ID": format!("Web-{number}"), "Tags": ["B", "a"], "Address": "10.0.0.9",
            "Port": 80, "Meta": {"k": "v"}, "Check": {"HTTP": "http://x", "Interval": "10s"}}));
    }
    bench.answer();
    assert_eq!(bench.store.services_of("n1").count(), 1_000);
    bench.pushed();
    let fetches = bench.fetches;
    while bench.fetches < fetches + 10 {
        bench.after(SECOND * 60);
    }
    assert_eq!(bench.pushed(), 0);
    assert_eq!(bench.spared, 9, "what is known is not read again");
    let gone = Deregister::Service("n1".into(), "Web-7".into());
    bench.write(Command::Deregister(gone));
    bench.after(SECOND * 300);
    assert_eq!((bench.of_catalog().0.len(), bench.pushed()), (1_000, 1), "what was lost comes back");
}

#[test]
fn pushes_in_flight_are_bounded_and_one_per_service() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.leader();
    for number in 0..50 {
        bench.register(&json!({"Name": format!("s{number}")}));
        bench.register(&json!({"Name": format!("s{number}"), "Port": 1}));
    }
    assert_eq!(bench.out.len(), IN_FLIGHT_MAX);
    bench.answer();
    assert_eq!(bench.store.services_of("n1").filter(|row| row.port == 1).count(), 50);
}

#[test]
fn what_the_agent_does_not_own_is_removed_from_its_node() {
    let mut bench = Bench::new(SyncOptions::default());
    let node = Node { name: "N1".into(), address: "10.0.0.2".into(), ..Node::default() };
    let check = |id: &str, service: &str| Check {
        id: id.into(),
        name: id.to_owned(),
        service_id: service.into(),
        ..Check::default()
    };
    for (id, checks) in [
        ("consul", vec![check("serfHealth", ""), check("stray", "")]),
        ("ghost", vec![check("service:ghost", "ghost")]),
        ("web", vec![check("old", "web")]),
    ] {
        let service = Some(Service { id: id.into(), name: id.into(), ..Service::default() });
        bench.write(Command::Register(Box::new(Register {
            node: node.clone(),
            skip_node_update: false,
            service,
            checks,
        })));
    }
    bench.register(&web());
    bench.leader();
    let (services, checks) = bench.of_catalog();
    assert_eq!(services, ["consul", "web"]);
    assert_eq!(checks, ["serfHealth", "service:web:1", "service:web:2"]);
    assert_eq!(bench.store.node("n1").unwrap().address, "10.0.0.1");
    // Another client removes the service: the next full sync restores it.
    bench.write(Command::Deregister(Deregister::Service("n1".into(), "web".into())));
    bench.after(SECOND * 121);
    assert_eq!(bench.of_catalog().0, ["consul", "web"]);
}

#[test]
fn a_check_that_moves_to_another_service_stays() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.leader();
    bench.register(&json!({"Name": "a", "Check": {"CheckID": "x", "TTL": "1h"}}));
    bench.answer();
    bench.register(&json!({"Name": "b", "Check": {"CheckID": "x", "TTL": "1h"}}));
    bench.answer();
    assert_eq!(&*bench.store.check("n1", "x").unwrap().service_id, "b");
    bench.after(SECOND * 121);
    assert_eq!(&*bench.store.check("n1", "x").unwrap().service_id, "b");
}

#[test]
fn a_changed_output_waits_and_a_changed_status_does_not() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.leader();
    bench.register(&json!({"Name": "web", "Check": {"TTL": "1h"}}));
    bench.report("service:web", Status::Passing, "0");
    bench.pushed();
    for second in 1..149 {
        bench.report("service:web", Status::Passing, &second.to_string());
        bench.after(SECOND);
    }
    assert_eq!(bench.pushed(), 0, "half the interval has not passed");
    assert_eq!(bench.local.view().1[&CheckId::from("service:web")].output, "148", "the agent itself shows it at once");
    bench.after(SECOND * 305);
    assert_eq!((bench.pushed(), bench.store.check("n1", "service:web").unwrap().output.as_str()), (1, "148"));
    bench.report("service:web", Status::Warning, "now");
    assert_eq!((bench.pushed(), bench.store.check("n1", "service:web").unwrap().output.as_str()), (1, "now"));

    // The reason of a failure is looked for.
    bench.report("service:web", Status::Warning, "why");
    assert_eq!(bench.pushed(), 0);
    bench.after(SECOND * 10);
    assert_eq!((bench.pushed(), bench.store.check("n1", "service:web").unwrap().output.as_str()), (1, "why"));

    let mut eager = Bench::new(SyncOptions { check_update_interval: Duration::ZERO, ..SyncOptions::default() });
    eager.leader();
    eager.register(&json!({"Name": "web", "Check": {"TTL": "1h"}}));
    eager.report("service:web", Status::Critical, "new");
    assert_eq!(eager.store.check("n1", "service:web").unwrap().output, "new");
}

#[test]
fn the_catalogs_tags_win_only_where_the_service_allows_it() {
    for (allowed, tags) in [(true, ["theirs"]), (false, ["ours"])] {
        let mut bench = Bench::new(SyncOptions::default());
        bench.leader();
        bench.register(&json!({"Name": "web", "Tags": ["ours"], "EnableTagOverride": allowed, "Check": {"TTL": "1h"}}));
        bench.answer();
        bench.pushed();
        let service = Service { tags: vec!["theirs".into()], ..(**bench.store.service("n1", "web").unwrap()).clone() };
        let node = (**bench.store.node("n1").unwrap()).clone();
        let register = Register { node, skip_node_update: true, service: Some(service), checks: Vec::new() };
        bench.write(Command::Register(Box::new(register)));
        bench.after(SECOND * 121);
        assert_eq!(bench.store.service("n1", "web").unwrap().tags, tags);
        assert_eq!(bench.local.view().0["web"].tags, tags);
        assert_eq!(bench.local.view().1["service:web"].service_tags, tags);
        assert_eq!(bench.pushed(), usize::from(!allowed));
    }
}

#[test]
fn failures_are_retried_with_a_short_backoff() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.down = true;
    bench.register(&web());
    bench.leader();
    bench.after(SECOND * 100);
    assert!(bench.fetches < 200, "{} fetches", bench.fetches);
    assert_eq!(bench.warnings.len(), 1, "{:?}", bench.warnings);
    bench.down = false;
    bench.after(SECOND);
    assert_eq!(bench.of_catalog().0, ["web"]);
    bench.down = true;
    bench.register(&json!({"Name": "db"}));
    bench.answer();
    bench.after(SECOND * 100);
    bench.down = false;
    bench.after(SECOND);
    assert_eq!(bench.of_catalog().0, ["db", "web"]);
    // The whole catalog is lost. The next push finds out, and everything is back without waiting for a full sync.
    bench.store = Store::default();
    bench.report("service:web:1", Status::Passing, "");
    assert_eq!(bench.of_catalog().0, ["db", "web"]);
}

#[test]
fn a_resync_distrusts_requests_that_were_in_flight() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.leader();
    let backup = bench.store.clone();
    bench.register(&web());
    let Some(SyncEffect::Push { ticket, .. }) = bench.out.pop() else { panic!("a push") };
    // It was applied and undone by a restore, and its response is late.
    bench.sync.resync(bench.now);
    bench.after(Duration::ZERO);
    bench.sync.pushed(bench.now, ticket, Ok(()), &mut bench.local, &mut bench.rng, &mut bench.out);
    bench.answer();
    assert_eq!(bench.of_catalog().0, ["web"]);

    bench.sync.resync(bench.now);
    bench.sync.timer(bench.now, &mut bench.local, &mut bench.rng, &mut bench.out);
    let Some(SyncEffect::Fetch { ticket, .. }) = bench.out.pop() else { panic!("a fetch") };
    let old = FetchResult::Rows(Box::new(std::mem::replace(&mut bench.store, backup)));
    bench.sync.resync(bench.now);
    bench.sync.fetched(bench.now, ticket, Ok(old), &mut bench.local, &mut bench.rng, &mut bench.out);
    bench.after(Duration::ZERO);
    assert_eq!(bench.of_catalog().0, ["web"]);
}

#[test]
fn answers_that_never_come_do_not_stop_it() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.register(&web());
    bench.sync.leader_known(bench.now, &mut bench.local, &mut bench.rng, &mut bench.out);
    assert_eq!(bench.out.len(), 1);
    bench.out.clear();
    bench.after(SECOND * 91);
    assert_eq!(bench.of_catalog().0, ["web"]);
    bench.register(&json!({"Name": "db"}));
    bench.out.clear();
    bench.after(SECOND * 181);
    assert_eq!(bench.of_catalog().0, ["db", "web"]);
}

fn place(milliseconds: f64, error: f64) -> Coordinate {
    let vector = [milliseconds / 1000.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0];
    Coordinate::try_from((vector, 1e-5, error, 0.0)).expect("finite")
}

#[test]
fn agents_write_their_coordinates_at_common_dates() {
    for seed in 0..20 {
        let mut bench = Bench { rng: Rng::new(seed), ..Bench::new(SyncOptions::default()) };
        bench.local.set_wall_clock(1_800_000_000_000 + seed * 700);
        bench.sync.set_coordinate(bench.now, place(0.0, 1.5));
        bench.leader();
        bench.after(SECOND);
        let due = bench.sync.deadline().unwrap();
        assert_eq!(bench.local.unix_ms(due) % 5000, 0);
        assert!((14..=30).contains(&due.since(bench.now).as_secs()));
    }
}

#[test]
fn a_place_is_told_when_it_is_another_one_and_not_more_often_than_allowed() {
    let mut bench = Bench::new(SyncOptions::default());
    let told = |bench: &Bench| bench.store.coordinate("n1").map(|row| row.coordinate);
    bench.sync.set_coordinate(bench.now, place(0.0, 1.5));
    bench.leader();
    assert_eq!(told(&bench), Some(place(0.0, 1.5)), "once the node is there");
    // Differences within the noise, and a little more: nothing is written for an hour.
    bench.after(40 * SECOND);
    let pushes = bench.pushes;
    for second in 0..360 {
        bench.sync.set_coordinate(bench.now, place(0.3 * f64::from(second % 2), 1.5));
        bench.after(10 * SECOND);
    }
    assert_eq!(bench.pushes, pushes);
    // The coordinate becomes more certain and moves all the time: at most one write in 15 s.
    for second in 0..100 {
        bench.sync.set_coordinate(bench.now, place(10.0 * f64::from(second), 0.2));
        bench.after(SECOND);
    }
    assert!((3..=7).contains(&(bench.pushes - pushes)), "{} pushes in 100 s", bench.pushes - pushes);
    bench.after(40 * SECOND);
    let last = told(&bench).expect("a place");
    assert!(last.vector()[0] > 0.75 * 0.99, "off by a quarter at most: {last:?}");
    // After a start the coordinate is uncertain: that of the catalog is better.
    bench.sync.set_coordinate(bench.now, place(0.0, 1.5));
    bench.after(300 * SECOND);
    assert_eq!(told(&bench), Some(last));
    bench.sync.set_coordinate(bench.now, place(400.0, 0.3));
    bench.after(40 * SECOND);
    assert_eq!(told(&bench), Some(place(400.0, 0.3)));
    // Deregistering the node removes its coordinate too; both come back.
    bench.write(Command::Deregister(Deregister::Node("n1".into())));
    bench.after(200 * SECOND);
    assert_eq!(told(&bench), Some(place(400.0, 0.3)));
}

#[test]
fn the_check_of_a_drain_stays_while_the_disk_stalls_or_fails() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.register(&json!({"Name": "web"}));
    bench.leader();
    bench.local.options.persist = true;
    let drain = Drain {
        service_id: "web".into(),
        reason: String::new(),
        duration: None,
        min_available: 0,
        token: Secret::default(),
    };
    let staged = bench.local.apply(bench.now, Change::Drain(drain), &mut Vec::new());
    let Ok(Acceptance::Waiting(ticket)) = staged else { panic!("{staged:?}") };
    bench.write(Command::Drain {
        node: "n1".into(),
        service_id: "web".into(),
        reason: String::new(),
        min_available: 0,
    });
    bench.after(SECOND * 300);
    assert_eq!(bench.of_catalog().1, ["_service_maintenance:web"]);
    bench.local.persisted(bench.now, ticket, Err("the disk".to_owned()), &mut Vec::new()).unwrap();
    bench.after(SECOND * 300);
    assert_eq!(bench.of_catalog().1, ["_service_maintenance:web"]);
}

#[test]
fn a_drain_waits_for_an_earlier_push_and_is_undone_if_its_response_is_lost() {
    let mut bench = Bench::new(SyncOptions::default());
    bench.register(&json!({"Name": "web"}));
    bench.change(Change::ServiceMaintenance("web".into(), Some(String::new())));
    bench.leader();
    bench.change(Change::ServiceMaintenance("web".into(), None));
    let drain = Command::Drain { node: "n1".into(), service_id: "web".into(), reason: String::new(), min_available: 0 };
    let ticket = bench.sync.submit(bench.now, "web".into(), drain.clone(), Credential::Agent);
    bench.sync.local_changed(bench.now, &mut bench.local, &mut bench.rng, &mut bench.out);
    let Ok([SyncEffect::Push { ticket: removal, command, .. }]) = <[_; 1]>::try_from(std::mem::take(&mut bench.out))
    else {
        panic!("only the removal is sent")
    };
    bench.write(command);
    bench.sync.pushed(bench.now, removal, Ok(()), &mut bench.local, &mut bench.rng, &mut bench.out);
    assert_eq!(
        bench.out.pop(),
        Some(SyncEffect::Push { ticket, command: drain.clone(), credential: Credential::Agent })
    );
    bench.write(drain);
    bench.after(SECOND * 10);
    assert_eq!(bench.of_catalog().1, ["_service_maintenance:web"]);
    let lost = Err(SyncError::Failed("no response".into()));
    bench.sync.pushed(bench.now, ticket, lost, &mut bench.local, &mut bench.rng, &mut bench.out);
    bench.answer();
    assert_eq!(bench.of_catalog().1, [""; 0]);
}
