//! Within one service, a withdrawal never overtakes an earlier addition, and a late write undoes no later one.

use super::*;
use serde_json::Value;

fn instance(name: &str, id: &str, status: &str) -> Value {
    json!({"Name": name, "ID": id, "Token": name, "Check": {"CheckID": id, "TTL": "1h", "Status": status}})
}

fn registration(name: &str, id: &str, status: &str) -> Change {
    Change::RegisterService {
        spec: ServiceSpec::parse(&instance(name, id, status)).unwrap(),
        replace_checks: CheckReplacement::None,
    }
}

fn maintenance(id: &str, is_enabled: bool) -> Change {
    Change::ServiceMaintenance(id.into(), is_enabled.then(String::new))
}

fn report(id: &str, status: Status) -> Change {
    Change::UpdateCheck { id: id.into(), status, output: String::new() }
}

/// With the instance `old` of `web` in the catalog.
fn serving() -> Bench {
    let mut bench = Bench::new(SyncOptions::default());
    bench.change(registration("web", "old", "passing"));
    bench.leader();
    bench
}

impl Bench {
    fn available(&self, name: &str) -> Vec<String> {
        let instances = lictor_catalog::query::instances(&self.store, name);
        instances.filter(|found| found.status() != Status::Critical).map(|found| found.service.id.to_string()).collect()
    }

    /// Answers one request, and none of those that follow from it.
    fn answer_one(&mut self, position: usize) {
        let effect = self.out.remove(position);
        self.carry_out(effect);
    }
}

#[test]
fn each_kind_of_withdrawal_waits_for_each_kind_of_addition() {
    let additions = [
        vec![registration("WEB", "new", "passing")],
        vec![registration("web", "new", "critical"), report("new", Status::Passing)],
        vec![registration("web", "new", "passing"), maintenance("new", true), maintenance("new", false)],
        vec![registration("other", "new", "passing"), registration("web", "new", "passing")],
    ];
    let withdrawals = [
        Change::DeregisterService("old".into()),
        maintenance("old", true),
        report("old", Status::Critical),
        registration("other", "old", "passing"),
    ];
    for steps in &additions {
        for withdrawal in &withdrawals {
            let mut bench = serving();
            for step in steps {
                bench.answer();
                bench.change(step.clone());
            }
            let delayed = std::mem::take(&mut bench.out);
            bench.change(withdrawal.clone());
            bench.answer();
            assert_eq!(bench.available("web"), ["old"], "{withdrawal:?} after {steps:?}");
            assert!(bench.sync.is_pending(&"old".into()));
            bench.out = delayed;
            bench.answer();
            assert_eq!(bench.available("web"), ["new"], "{withdrawal:?} after {steps:?}");
        }
    }
}

#[test]
fn a_drain_with_a_minimum_counts_an_earlier_addition() {
    let mut bench = serving();
    bench.change(registration("web", "new", "passing"));
    let command =
        Command::Drain { node: "n1".into(), service_id: "old".into(), reason: String::new(), min_available: 1 };
    let ticket = bench.sync.submit(bench.now, "old".into(), command.clone(), Credential::Agent);
    bench.sync.local_changed(bench.now, &mut bench.local, &mut bench.rng, &mut bench.out);
    assert_eq!(bench.out.len(), 1);
    bench.answer_one(0);
    assert_eq!(bench.out.pop(), Some(SyncEffect::Push { ticket, command, credential: Credential::Agent }));
}

#[test]
fn another_service_or_a_later_addition_delays_no_withdrawal() {
    let mut bench = serving();
    bench.change(registration("other", "unrelated", "passing"));
    bench.out.clear();
    bench.change(registration("web", "new", "passing"));
    bench.change(Change::DeregisterService("old".into()));
    // The instance changes again before each response.
    for port in 1..5 {
        bench.register(&json!({"Name": "web", "ID": "new", "Port": port}));
        for _ in 0..bench.out.len() {
            bench.answer_one(0);
        }
    }
    assert_eq!(bench.available("web"), ["new"]);
}

#[test]
fn a_denied_or_unwritten_registration_delays_no_withdrawal() {
    for is_denied in [true, false] {
        let mut bench = serving();
        bench.tokens = is_denied.then(|| vec!["n1"]);
        bench.local.options.persist = !is_denied;
        bench.change(registration("web", "new", "passing"));
        bench.change(Change::DeregisterService("old".into()));
        bench.answer();
        assert_eq!(bench.of_catalog().0, [""; 0]);
    }
}

#[test]
fn instances_that_swap_their_services_do_not_wait_for_each_other() {
    let mut bench = serving();
    for [first, second] in [["web", "db"], ["db", "web"]] {
        let files = [instance(first, "old", "passing"), instance(second, "new", "passing")];
        let files = files.iter().map(|definition| ServiceSpec::parse(definition).unwrap()).collect();
        bench.local.define(bench.now, files, Vec::new(), &mut Vec::new());
        bench.leader();
        assert_eq!([bench.available(first), bench.available(second)], [["old"], ["new"]]);
    }
}

/// Requests are answered in any order or fail, and the agent restarts.
#[test]
fn no_sequence_of_deploys_empties_the_service() {
    for seed in 0..100 {
        let mut rng = Rng::new(seed);
        let mut bench = serving();
        let mut live = vec!["old".to_owned()];
        for step in 0..200 {
            let id = rng.below(5).to_string();
            match rng.below(12) {
                0 | 1 if !live.contains(&id) => {
                    bench.change(registration("web", &id, "critical"));
                    bench.change(report(&id, Status::Passing));
                    bench.change(maintenance(&id, false));
                    live.push(id);
                }
                2 if live.len() > 1 => bench.change(maintenance(&live.remove(0), true)),
                3 if live.len() > 1 => bench.change(Change::DeregisterService(live.remove(1).into())),
                4 if live.len() > 1 => bench.change(Change::DeregisterService(live.remove(0).into())),
                5 if step % 8 == 0 => {
                    bench.sync = AntiEntropy::new(SyncOptions::default());
                    bench.out.clear();
                    bench.sync.leader_known(bench.now, &mut bench.local, &mut bench.rng, &mut bench.out);
                }
                6 => {
                    bench.now = bench.now + SECOND / 4;
                    bench.sync.timer(bench.now, &mut bench.local, &mut bench.rng, &mut bench.out);
                }
                choice if !bench.out.is_empty() => {
                    bench.down = choice == 7;
                    bench.answer_one(rng.below(bench.out.len() as u64) as usize);
                }
                _ => {}
            }
            bench.out.retain(|effect| matches!(effect, SyncEffect::Push { .. } | SyncEffect::Fetch { .. }));
            assert_ne!(bench.available("web"), [""; 0], "seed {seed}, step {step}");
        }
        bench.down = false;
        bench.answer();
        bench.after(2 * SECOND);
        live.sort();
        assert_eq!(bench.available("web"), live, "seed {seed}");
    }
}

#[test]
fn a_write_that_is_applied_after_a_read_is_still_undone() {
    let removal = |id: &str| Change::DeregisterService(id.into());
    for (change, reversal) in [
        (registration("web", "new", "passing"), removal("new")),
        (removal("old"), registration("web", "old", "passing")),
        (maintenance("old", true), maintenance("old", false)),
        (report("old", Status::Critical), report("old", Status::Passing)),
    ] {
        for is_applied in [true, false] {
            let mut bench = Bench { tokens: Some(vec!["n1", "web"]), ..serving() };
            bench.change(change.clone());
            let Some(SyncEffect::Push { command, .. }) = bench.out.last().cloned() else { panic!("a push") };
            bench.read_only = true;
            bench.change(reversal.clone());
            bench.answer();
            bench.after(30 * SECOND);
            if is_applied {
                bench.write(command);
            }
            bench.read_only = false;
            bench.after(SECOND);
            assert_eq!(bench.available("web"), ["old"], "{change:?}");
            bench.pushed();
            bench.after(300 * SECOND);
            assert_eq!(bench.pushed(), 0, "{change:?}");
        }
    }
}

#[test]
fn a_tag_is_removed_only_after_another_instance_has_got_it() {
    let mut bench = serving();
    let tagged = |id: &str, tag: &str| json!({"Name": "web", "ID": id, "Tags": [tag]});
    bench.register(&tagged("old", "live"));
    bench.register(&tagged("new", "spare"));
    bench.answer();
    bench.register(&tagged("new", "live"));
    bench.register(&tagged("old", "spare"));
    assert_eq!(bench.out.len(), 1);
    bench.answer();
    assert_eq!(bench.store.service("n1", "old").unwrap().tags, ["spare"]);
}

#[test]
fn a_write_in_doubt_does_not_bring_back_the_role_of_a_removed_instance() {
    let mut bench = serving();
    let reload = |bench: &mut Bench, port: u16| {
        let file = json!({"Name": "db", "Port": port, "Tags": ["v1"], "EnableTagOverride": true});
        bench.local.define(bench.now, vec![ServiceSpec::parse(&file).unwrap()], Vec::new(), &mut Vec::new());
        bench.leader();
    };
    reload(&mut bench, 1);
    let service = Service { tags: vec!["v1".into(), "primary".into()], ..Service::clone(&bench.local.view().0["db"]) };
    let node = Node::clone(bench.local.node());
    bench.write(Command::Register(Box::new(Register { node, service: Some(service), ..Register::default() })));
    bench.read_only = true;
    reload(&mut bench, 2);
    bench.read_only = false;
    bench.overloaded = true;
    bench.write(Command::Deregister(Deregister::Service("n1".into(), "db".into())));
    bench.after(10 * SECOND);
    bench.overloaded = false;
    bench.after(2 * SECOND);
    assert_eq!(bench.store.service("n1", "db").unwrap().tags, ["v1"]);
}
