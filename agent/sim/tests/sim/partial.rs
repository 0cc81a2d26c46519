//! Partial partitions of five servers, with both engines on the same seeds. With `--nocapture`, each test prints its
//! row of the table in `docs/reference/measurements.md`.

use crate::cluster::{first_acked, settled, value};
use crate::replay;
use lictor_consensus::Algorithm::{self, Paxos, Raft};
use lictor_sim::{INVARIANTS, Invariant, MS, SECOND, Setup, Simulation, World};

/// How long writes are tried.
const TRIED: u64 = 20 * SECOND;
/// Maximum time from the cut to the next accepted write, in ms.
const PAUSE_MAX: u64 = 4_000;

/// Cuts the links among these servers, the first of which leads. The third one must reach a majority.
type Cut = fn(&mut World, [usize; 5]);

/// Leaves only these links.
fn keep(world: &mut World, links: &[(usize, usize)]) {
    world.net.partition(&[&[0], &[1], &[2], &[3], &[4]]);
    world.net.cut.retain(|&(a, b)| !links.contains(&(a, b)) && !links.contains(&(b, a)));
}

fn star(world: &mut World, servers: [usize; 5]) {
    keep(world, &servers.map(|server| (server, servers[2])));
}

/// The time from the cut to the next accepted write in ms, if there is one.
fn pause(algorithm: Algorithm, seed: u64, cut: Cut) -> Option<u64> {
    let mut world = settled(Setup::new(algorithm, seed, 5, 0));
    let leader = world.leader().expect("it leads");
    let servers = [0, 1, 2, 3, 4].map(|place| (leader + place) % 5);
    world.put(leader, "kept", "yes");
    world.run(100 * MS + seed * 7 * MS);
    cut(&mut world, servers);
    let begun = world.now;
    let pause = first_acked(&mut world, servers[2], TRIED).map(|at| (at - begun) / MS);
    if pause.is_some() {
        assert_eq!(value(&mut world, servers[2], "kept").as_deref(), Some("yes"));
        let elections = world.logs.elections.len();
        world.run(10 * SECOND);
        assert_eq!(world.logs.elections.len(), elections, "{algorithm}, seed {seed}: the new leader stays");
    }
    world.supervised = true;
    let sim = Simulation::over(seed, world, Vec::new(), 40 * SECOND);
    // Most writes fall into the pause, and all of them on one key.
    for Invariant { name, check } in INVARIANTS.iter().filter(|one| !["progress", "linearizable"].contains(&one.name)) {
        assert_eq!(check(&sim), Ok(()), "{name} with {algorithm}, seed {seed}");
    }
    pause
}

/// Checks that these engines go on, and that the others do not.
fn check(name: &str, cut: Cut, going_on: &[Algorithm]) {
    let seeds = replay::seeds(3);
    for algorithm in Algorithm::ALL {
        let mut pauses: Vec<u64> = seeds.iter().filter_map(|seed| pause(algorithm, *seed, cut)).collect();
        pauses.sort_unstable();
        let median = pauses.get(pauses.len() / 2);
        let longest = pauses.last();
        println!(
            "{name}, {algorithm}: {} of {} go on; median {median:?}, longest {longest:?} ms",
            pauses.len(),
            seeds.len()
        );
        assert_eq!(pauses.len(), if going_on.contains(&algorithm) { seeds.len() } else { 0 }, "{algorithm}");
        assert!(longest <= Some(&PAUSE_MAX), "{algorithm}: {pauses:?}");
    }
}

/// The leader is gone, only one server reaches a majority, and its log is five seconds behind.
#[test]
fn constrained_election() {
    let cut: Cut = |world, servers @ [leader, _, hub, ..]| {
        world.net.partition(&[&[leader], &[hub]]);
        for n in 0..100 {
            world.put(leader, &format!("missed-{n}"), &format!("v{n}"));
            world.run(50 * MS);
        }
        star(world, servers);
        world.net.partition(&[&[leader], &[hub]]);
    };
    check("constrained election", cut, &[Paxos]);
}

/// The leader lives, but reaches only the one server that reaches all.
#[test]
fn quorum_loss() {
    check("quorum loss", star, &[Raft, Paxos]);
}

/// Each server reaches only its neighbours, and the leader is at one end.
#[test]
fn chain() {
    check("chain", |world, [a, b, c, d, e]| keep(world, &[(a, b), (b, c), (c, d), (d, e)]), &[Raft, Paxos]);
}
