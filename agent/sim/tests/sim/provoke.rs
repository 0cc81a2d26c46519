//! Situations in which certain kinds of bugs would show. They do not depend on any bug: each brings a cluster into a
//! state in which a rule matters, lets clients work, and ends in a recovery phase, after which all invariants of
//! simulation runs must hold.

use crate::cluster::settled;
use crate::replay;
use lictor_api::call::Method;
use lictor_base::rng::Rng;
use lictor_consensus::Status;
use lictor_gossip::MemberStatus;
use lictor_sim::{Bug, MS, OpResult, Plan, ReadMode, SECOND, Setup, Simulation, World};

/// Duration of the recovery phase after a situation.
const RECOVERY_TIME: u64 = 40 * SECOND;

/// A violation found during the situation.
pub(crate) type Violation = (&'static str, String);

/// A finished situation.
pub(crate) struct ScenarioResult {
    pub(crate) sim: Simulation,
    pub(crate) violated: Option<Violation>,
}

struct Scenario {
    seed: u64,
    world: World,
    rng: Rng,
    plan: Vec<String>,
    violated: Option<Violation>,
}

impl Scenario {
    fn new(setup: Setup) -> Self {
        let seed = setup.seed;
        let mut world = settled(setup);
        world.supervised = true;
        Self { seed, world, rng: Rng::new(seed ^ 0x9e37_79b9), plan: Vec::new(), violated: None }
    }

    fn note(&mut self, words: String) {
        self.plan.push(format!("{:>8.3} s  {words}", self.world.now as f64 / SECOND as f64));
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.rng.below(bound as u64)).unwrap_or(0)
    }

    /// Writes through one node.
    fn write(&mut self, node: usize) {
        let value = format!("v{}", self.world.history.len());
        self.world.put(node, "key-0", &value);
    }

    /// For the time `span`, clients read at one node and write at others, every 2 ms.
    fn work(&mut self, span: u64, reader: usize, writers: &[usize], mode: ReadMode) {
        let end = self.world.now + span;
        while self.world.now < end {
            self.world.get(reader, "key-0", mode);
            let writer = writers[self.below(writers.len())];
            if self.rng.below(4) == 0 {
                self.write(writer);
            }
            self.world.run(2 * MS);
        }
    }

    fn finish(self) -> ScenarioResult {
        ScenarioResult {
            sim: Simulation::over(self.seed, self.world, self.plan, RECOVERY_TIME),
            violated: self.violated,
        }
    }
}

fn setup(seed: u64, servers: usize, clients: usize, bug: Option<Bug>) -> Setup {
    Setup { bug, ..Setup::new(replay::algorithm(), seed, servers, clients) }
}

/// One-way partitions and short power failures among three or five servers, which change faster than an election takes,
/// while clients read and write everywhere.
pub(crate) fn restless_elections(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let servers = if seed.is_multiple_of(2) { 5 } else { 3 };
    let mut scenario = Scenario::new(setup(seed, servers, 0, bug));
    for _ in 0..160 {
        let from = scenario.below(servers);
        let to = scenario.below(servers);
        match scenario.rng.below(4) {
            0 => {
                let at = scenario.below(servers);
                scenario.note(format!("server {at} loses power for a moment"));
                scenario.world.crash(at, true);
                scenario.world.start_later(at, MS);
            }
            1 => scenario.world.net.cut.clear(),
            _ => {
                scenario.note(format!("nothing gets from {from} to {to}"));
                scenario.world.net.cut.insert((from, to));
            }
        }
        for node in 0..servers {
            let mode = if scenario.rng.below(3) == 0 { ReadMode::Consistent } else { ReadMode::Default };
            scenario.world.get(node, "key-0", mode);
        }
        scenario.write(from);
        let pause = 20 * MS + scenario.rng.below(250 * MS);
        scenario.world.run(pause);
    }
    scenario.finish()
}

fn status(world: &World, at: usize) -> Status {
    let replica = world.process(at).and_then(|process| process.agent.role()?.replica());
    replica.map(|replica| replica.status().clone()).unwrap_or_default()
}

/// The elected server other than the old leader, whether or not it is ready.
fn elected(world: &World, old: usize) -> Option<usize> {
    (0..world.nodes.len()).find(|at| *at != old && status(world, *at).leading)
}

/// The leader is cut off and another server is elected. At that moment the server that voted for it loses power, and
/// the new leader is cut off too. The old one must not go on as if nothing had happened.
pub(crate) fn power_cut_after_a_vote(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 0, bug));
    for _ in 0..4 {
        let Some(old) = scenario.world.leader() else { break };
        let others: Vec<usize> = (0..3).filter(|at| *at != old).collect();
        scenario.note(format!("leader {old} is cut off"));
        scenario.world.net.partition(&[&[old], &others]);
        let end = scenario.world.now + 5 * SECOND;
        while elected(&scenario.world, old).is_none() && scenario.world.now < end {
            scenario.world.run(MS / 10);
        }
        let Some(new) = elected(&scenario.world, old) else { break };
        let voter = 3 - old - new;
        scenario.note(format!("server {new} is elected and cut off; server {voter} loses power for a moment"));
        scenario.world.net.cut.clear();
        scenario.world.net.partition(&[&[new], &[old, voter]]);
        scenario.world.crash(voter, true);
        scenario.world.start(voter);
        let before = status(&scenario.world, old);
        let epoch = status(&scenario.world, new).epoch;
        scenario.write(old);
        scenario.world.run(4 * SECOND);
        let after = status(&scenario.world, old);
        if after.epoch < epoch && after.committed > before.last {
            let words = format!("server {old} goes on in epoch {} after an election for epoch {epoch}", after.epoch);
            scenario.violated = Some(("deposed", words));
            break;
        }
        scenario.world.net.cut.clear();
        scenario.world.run(3 * SECOND);
    }
    scenario.finish()
}

/// The leader is paused for longer than an election takes, and continues while clients read there.
pub(crate) fn paused_leader(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 0, bug));
    for _ in 0..3 {
        let Some(leader) = scenario.world.leader() else { break };
        let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
        scenario.write(leader);
        scenario.world.run(300 * MS);
        let span = 1_200 * MS + scenario.rng.below(1_500 * MS);
        scenario.note(format!("leader {leader} stops for {} ms", span / MS));
        scenario.world.pause(leader, span);
        for _ in 0..40 {
            scenario.write(others[0]);
            scenario.world.run(span / 40);
        }
        scenario.work(100 * MS, leader, &others, ReadMode::Consistent);
        scenario.world.run(3 * SECOND);
    }
    scenario.finish()
}

/// A server that the leader cannot reach wants to be elected. Then the leader is cut off from both others, and the
/// third server, whose answers renewed the lease, loses power for a moment. Clients read at the leader and write at the
/// others.
pub(crate) fn restart_inside_a_lease(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 0, bug));
    for _ in 0..4 {
        let Some(leader) = scenario.world.leader() else { break };
        let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
        let rival = others[0];
        let third = others[1];
        scenario.note(format!("leader {leader} and server {rival} do not hear each other"));
        scenario.world.net.partition(&[&[leader], &[rival]]);
        let pause = 1_500 * MS + scenario.rng.below(SECOND);
        scenario.world.run(pause);
        scenario.note(format!("leader {leader} is cut off, server {third} loses power for a moment"));
        scenario.world.net.partition(&[&[leader], &others]);
        scenario.world.crash(third, true);
        scenario.world.start(third);
        scenario.work(450 * MS, leader, &others, ReadMode::Default);
        scenario.world.net.cut.clear();
        scenario.world.run(3 * SECOND);
    }
    scenario.finish()
}

/// A leader that transfers leadership and leaves is cut off as soon as its successor has been told.
pub(crate) fn cut_off_while_handing_over(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 0, bug));
    if let Some(leader) = scenario.world.leader() {
        let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
        scenario.write(leader);
        scenario.world.run(300 * MS);
        scenario.note(format!("leader {leader} is told to leave"));
        scenario.world.call(leader, Method::Put, "/v1/agent/leave", "");
        let wait = MS / 2 + scenario.rng.below(3 * MS);
        scenario.world.run(wait);
        scenario.note(format!("leader {leader} is cut off"));
        scenario.world.net.partition(&[&[leader], &others]);
        scenario.work(450 * MS, leader, &others, ReadMode::Default);
    }
    scenario.finish()
}

/// Four servers, of which three bootstrap. As soon as one of them has founded the cluster it is cut off, and the others
/// lose power and come back together with the fourth.
pub(crate) fn crash_while_bootstrapping(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut world = World::new(setup(seed, 4, 0, bug));
    world.supervised = true;
    let mut plan = Vec::new();
    for node in &mut world.nodes {
        node.expect = 3;
    }
    let late = 3;
    for at in 0..late {
        world.start(at);
    }
    let founded = |world: &World, at: usize| {
        world.process(at).is_some_and(|process| process.agent.role().is_some_and(|role| role.cluster().is_some()))
    };
    let end = world.now + 30 * SECOND;
    while !(0..late).any(|at| founded(&world, at)) && world.now < end {
        world.run(MS / 5);
    }
    if let Some(first) = (0..late).find(|at| founded(&world, *at)) {
        plan.push(format!("server {first} has founded the cluster and is cut off; the others lose power"));
        let others: Vec<usize> = (0..=late).filter(|at| *at != first).collect();
        world.net.partition(&[&[first], &others]);
        for at in others.iter().copied().filter(|at| *at != late) {
            world.crash(at, true);
            // The stored addresses of its peers are lost too.
            world.nodes[at].peers.clear();
            world.start_later(at, 100 * MS);
        }
        world.start_later(late, 100 * MS);
        world.run(40 * SECOND);
    }
    ScenarioResult { sim: Simulation::over(seed, world, plan, RECOVERY_TIME), violated: None }
}

/// The directory of one follower is emptied while the other one lags behind. Then the leader is cut off.
pub(crate) fn emptied_voter(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 0, bug));
    if let Some(leader) = scenario.world.leader() {
        let others: Vec<usize> = (0..3).filter(|at| *at != leader).collect();
        let lagging = others[0];
        let emptied = others[1];
        scenario.write(leader);
        scenario.world.run(SECOND);
        scenario.note(format!("server {lagging} hears nothing of the leader"));
        scenario.world.net.cut.insert((leader, lagging));
        scenario.write(leader);
        scenario.world.run(200 * MS);
        scenario.note(format!("leader {leader} is cut off; server {emptied} comes back with an empty directory"));
        scenario.world.net.partition(&[&[leader], &others]);
        scenario.world.crash(emptied, true);
        scenario.world.wipe_log(emptied);
        scenario.world.start(emptied);
        scenario.world.run(10 * SECOND);
    }
    scenario.finish()
}

/// Services are repeatedly registered on a client agent while the servers have no quorum.
pub(crate) fn registered_without_a_leader(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 1, bug));
    let client = 3;
    scenario.world.run(5 * SECOND);
    for round in 0..3 {
        scenario.note("no server reaches another one".to_owned());
        scenario.world.net.partition(&[&[0], &[1], &[2]]);
        scenario.world.run(2 * SECOND);
        let body = format!(r#"{{"Name":"web","ID":"web-{round}","Port":80}}"#);
        scenario.world.call(client, Method::Put, "/v1/agent/service/register", &body);
        let pause = 10 * SECOND + scenario.rng.below(10 * SECOND);
        scenario.world.run(pause);
        scenario.world.net.cut.clear();
        scenario.world.run(2 * SECOND);
    }
    scenario.finish()
}

/// Agents deploy while one leader after the other stops responding.
pub(crate) fn deploys_while_leaders_pause(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 2, bug));
    scenario.world.start_deploys();
    for _ in 0..3 {
        scenario.world.run(10 * SECOND);
        let Some(leader) = scenario.world.leader() else { continue };
        scenario.note(format!("leader {leader} stops for 6 s"));
        scenario.world.pause(leader, 6 * SECOND);
    }
    scenario.world.run(10 * SECOND);
    scenario.finish()
}

/// The only server serves reads while it holds writes, and applies one after its instance has been deregistered.
pub(crate) fn deregistered_while_the_disk_stalls(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 1, 3, bug));
    // This agent does not deploy, since the retries of other writes would make it read the catalog again.
    let client = 3;
    scenario.world.start_deploys();
    scenario.world.run(10 * SECOND);
    scenario.note("the disk stalls for 30 s".to_owned());
    scenario.world.nodes[0].disk.slow_down(30 * SECOND);
    scenario.world.call(client, Method::Put, "/v1/agent/service/register", r#"{"Name":"job"}"#);
    scenario.world.run(10 * SECOND);
    scenario.world.call(client, Method::Put, "/v1/agent/service/deregister/job", "");
    scenario.world.run(19 * SECOND);
    scenario.finish()
}

/// On every node, reads wait for keys, each of which is written once.
pub(crate) fn waiting_readers(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 1, bug));
    for round in 0..20 {
        let key = format!("key-{round}");
        for node in 0..4 {
            let seen = scenario.world.process(node).map_or(1, |process| process.view.store.index().0.max(1));
            scenario.world.wait(node, &key, seen, 120_000);
        }
        let pause = scenario.rng.below(30 * MS);
        scenario.world.run(pause);
        let node = scenario.below(4);
        scenario.world.put(node, &key, "there");
        scenario.world.run(20 * MS);
    }
    scenario.finish()
}

/// Agents are paused for a second or two: long enough to be suspected, but not to be declared dead.
pub(crate) fn short_pauses(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 2, bug));
    // Few pauses lead to a suspicion that must be refuted.
    for _ in 0..32 {
        let at = scenario.below(5);
        let span = 1_000 * MS + scenario.rng.below(1_500 * MS);
        scenario.note(format!("node {at} stops for {} ms", span / MS));
        scenario.world.pause(at, span);
        for _ in 0..80 {
            scenario.world.run(100 * MS);
            let buried = false_alarm(&scenario.world).map(|words| ("false_alarm", words));
            scenario.violated = scenario.violated.take().or(buried);
        }
    }
    scenario.finish()
}

/// Describes a running member that is wrongly considered dead.
fn false_alarm(world: &World) -> Option<String> {
    world.nodes.iter().enumerate().find_map(|(at, node)| {
        let dead = |member: &&lictor_gossip::Member| member.status == MemberStatus::Dead;
        let members = &node.process.as_ref()?.local.members;
        let dead = members.iter().find(dead)?;
        Some(format!("node {at} takes {} for dead, which only stopped for a moment", dead.name))
    })
}

/// Logs are compacted again and again, and servers lose power.
pub(crate) fn restarts_from_snapshots(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut setup = setup(seed, 3, 0, bug);
    setup.consensus.log_bytes_max = 2 << 10;
    let mut scenario = Scenario::new(setup);
    for round in 0..60 {
        let node = scenario.below(3);
        scenario.world.put(node, &format!("key-{round}"), &format!("v{round}"));
        scenario.world.run(20 * MS);
        if round % 20 == 19 {
            let at = scenario.below(3);
            scenario.note(format!("server {at} loses power"));
            scenario.world.crash(at, true);
            scenario.world.start_later(at, 200 * MS);
            scenario.world.run(3 * SECOND);
        }
    }
    scenario.finish()
}

/// All servers lose power just after they have acknowledged writes.
pub(crate) fn power_cut_everywhere(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 0, bug));
    for round in 0..6 {
        scenario.world.put(round % 3, &format!("key-{round}"), "kept");
        scenario.world.run(50 * MS);
    }
    scenario.note("all servers lose power".to_owned());
    (0..3).for_each(|at| scenario.world.crash(at, true));
    (0..3).for_each(|at| scenario.world.start(at));
    scenario.finish()
}

/// A follower loses its leader while it slowly writes the leader's snapshot.
pub(crate) fn cut_off_while_installing(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut setup = setup(seed, 3, 0, bug);
    setup.consensus.log_bytes_max = 2 << 10;
    setup.consensus.trailing_entries = 0;
    let mut scenario = Scenario::new(setup);
    let Some(leader) = scenario.world.leader() else { return scenario.finish() };
    let follower = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    scenario.world.net.partition(&[&[follower], &[leader, other]]);
    for round in 0..40 {
        scenario.world.put(leader, &format!("key-{round}"), &"v".repeat(100));
        scenario.world.run(20 * MS);
    }
    let last = status(&scenario.world, follower).last;
    scenario.world.install_time = 10 * SECOND;
    scenario.world.net.cut.clear();
    scenario.world.run_until(5 * SECOND, |world| status(world, follower).last > last);
    scenario.note(format!("server {follower} has received a snapshot, and is cut off"));
    scenario.world.net.partition(&[&[follower], &[leader, other]]);
    scenario.world.run(4 * SECOND);
    scenario.world.install_time = 0;
    scenario.world.net.cut.clear();
    scenario.finish()
}

/// Compare-and-sets through a follower that does not receive the leader's answers.
pub(crate) fn lost_answers(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 0, bug));
    for round in 0..4 {
        let Some(leader) = scenario.world.leader() else { break };
        let follower = (leader + 1) % 3;
        let key = format!("key-{round}");
        scenario.world.cas(follower, &key, &format!("v{round}"), 0);
        let wait = MS + scenario.rng.below(2 * MS);
        scenario.world.run(wait);
        scenario.note(format!("leader {leader}'s answers do not reach server {follower}"));
        scenario.world.net.cut.insert((leader, follower));
        scenario.world.run(12 * SECOND);
        scenario.world.net.cut.clear();
        scenario.world.run(3 * SECOND);
        scenario.world.get(follower, &key, ReadMode::Consistent);
        scenario.world.run(SECOND);
    }
    scenario.finish()
}

/// A lock whose holder renews its session in time, while another session keeps trying to get it and several leaders
/// fail.
pub(crate) fn wanted_lock(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut scenario = Scenario::new(setup(seed, 3, 1, bug));
    let body = r#"{"TTL":"10s","LockDelay":"0s","NodeChecks":[]}"#;
    let requests = [(), ()].map(|()| scenario.world.open(3, body));
    scenario.world.run(SECOND);
    let sessions = requests.map(|number| match &scenario.world.history[number].ended {
        Some((_, OpResult::Given(id))) => id.parse().ok(),
        _ => None,
    });
    let [Some(holder), Some(other)] = sessions else { return scenario.finish() };
    scenario.world.lock(3, "lock-0", "holder", holder);
    for round in 0..60 {
        if round % 16 == 0 {
            scenario.world.renew(3, holder);
        }
        scenario.world.renew(3, other);
        scenario.world.lock(3, "lock-0", &format!("other-{round}"), other);
        scenario.world.run(500 * MS);
        if let Some(leader) = scenario.world.leader().filter(|_| round % 20 == 19) {
            scenario.note(format!("leader {leader} loses power"));
            scenario.world.crash(leader, true);
            scenario.world.start_later(leader, SECOND);
        }
    }
    scenario.finish()
}

/// A token is deleted and a lock passes on. Then a server restores an earlier backup.
pub(crate) fn restore_after_a_revocation(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut world = World::production(setup(seed, 3, 1, bug));
    world.run(5 * SECOND);
    let request = |world: &mut World, method, path: &str, body: &str| {
        let reply = world.answer(0, method, path, body, 10 * SECOND).expect("a response");
        serde_json::from_slice::<serde_json::Value>(&reply.body).expect("JSON")
    };
    let token = request(&mut world, Method::Put, "/v1/acl/token", "{}");
    let sessions = [(); 2].map(|()| request(&mut world, Method::Put, "/v1/session/create", "{}"));
    let [first, second] = sessions.each_ref().map(|session| session["ID"].as_str().expect("a session"));
    request(&mut world, Method::Put, &format!("/v1/kv/lock-0?acquire={first}"), "first");
    let leader = world.leader().and_then(|leader| world.process(leader)).expect("a leader");
    let backup = leader.view.store.without_staging();

    request(
        &mut world,
        Method::Delete,
        &format!("/v1/acl/token/{}", token["AccessorID"].as_str().expect("a token")),
        "",
    );
    request(&mut world, Method::Put, &format!("/v1/kv/lock-0?release={first}"), "free");
    request(&mut world, Method::Put, &format!("/v1/kv/lock-0?acquire={second}"), "second");
    request(&mut world, Method::Put, "/v1/kv/later", "1");
    world.restore_data(1, backup);
    world.run(5 * SECOND);
    assert!(world.process(0).is_some_and(|server| server.view.store.key("later").is_none()));
    ScenarioResult { sim: Simulation::over(seed, world, Vec::new(), RECOVERY_TIME), violated: None }
}

/// A client writes while a server saves the former data for a restore.
pub(crate) fn write_during_a_restore(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let mut world = World::production(setup(seed, 3, 1, bug));
    world.run(5 * SECOND);
    let backup = world.process(0).expect("a server").view.store.without_staging();
    let write = |world: &mut World, key: &str| {
        let reply = world.answer(3, Method::Put, &format!("/v1/kv/{key}"), "1", 10 * SECOND);
        assert_eq!(reply.expect("a response").status, 200);
    };

    write(&mut world, "before");
    world.restore_data(1, backup);
    world.run(SECOND / 10);
    write(&mut world, "during");
    world.run(5 * SECOND);
    assert!(world.process(0).is_some_and(|server| server.view.store.key("before").is_none()));
    ScenarioResult { sim: Simulation::over(seed, world, Vec::new(), RECOVERY_TIME), violated: None }
}

/// A simulation run without random faults. With the first seed, a client agent reaches only the other client agents.
pub(crate) fn held_fault(seed: u64, bug: Option<Bug>) -> ScenarioResult {
    let plan = Plan { servers: 3, clients: 4, rage: 0, bug, ..Plan::of(replay::algorithm(), seed) };
    ScenarioResult { sim: plan.run(), violated: None }
}
