//! Seeds, their simulation runs, and the report of a failure.

use lictor_consensus::Algorithm;
use lictor_sim::{Plan, Simulation, violated_invariants};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Mutex, OnceLock};

/// The fixed set of simulation runs. With each engine it has every kind of fault, and one large cluster. Only in the
/// later seeds does a server leave or lose its data, or the gossip port stay blocked.
const FIXED_SEEDS: [u64; 19] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 11, 12, 13, 14, 15, 16, 20, 22, 23, 35];

/// Seeds that `LICTOR_SEEDS` adds to its own. Some once found a bug: a stale answer reported as fresh (162, 185, 382,
/// 776), a name taken over and given up (19), a deposed leader that returned a value that its successor had not applied
/// (608), a snapshot that arrived while another was being written (67). The others have rare faults.
const REGRESSION_SEEDS: [u64; 11] = [19, 22, 38, 47, 67, 76, 162, 185, 382, 608, 776];

/// The engine given by `LICTOR_CONSENSUS`, or Raft.
pub(crate) fn algorithm() -> Algorithm {
    let named = |name: String| Algorithm::named(&name).expect("LICTOR_CONSENSUS is raft or paxos");
    std::env::var("LICTOR_CONSENSUS").map(named).unwrap_or_default()
}

/// With `LICTOR_BRIEF`, a bug has one control run, and Paxos repeats only the first two seeds of a situation. Many
/// situations differ between odd and even seeds. The gate sets it.
pub(crate) fn is_brief() -> bool {
    std::env::var_os("LICTOR_BRIEF").is_some()
}

/// The seed given by `LICTOR_SEED`, or the first `count` seeds.
pub(crate) fn seeds(count: u64) -> Vec<u64> {
    match std::env::var("LICTOR_SEED").ok().and_then(|seed| seed.parse().ok()) {
        Some(seed) => vec![seed],
        None => {
            let count = std::env::var("LICTOR_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(count);
            (1..=count).collect()
        }
    }
}

/// The command that replays a seed.
pub(crate) fn command(seed: u64, test: &str) -> String {
    let algorithm = algorithm();
    format!("LICTOR_CONSENSUS={algorithm} LICTOR_SEED={seed} cargo test -p lictor-sim --test sim {test} -- --nocapture")
}

/// Runs `check` for every seed. A failure reports its seed and the command that replays it.
pub(crate) fn each(count: u64, test: &str, check: impl Fn(u64)) {
    log();
    let mut seeds = seeds(count);
    if is_brief() && algorithm() == Algorithm::Paxos {
        seeds.truncate(2);
    }
    for seed in seeds {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| check(seed))) {
            eprintln!("seed {seed} failed; replay it: {}", command(seed, test));
            std::panic::resume_unwind(panic);
        }
    }
}

/// The result of a simulation run.
struct RunResult {
    seed: u64,
    trace: (u64, u64),
    plan: String,
    faults: Vec<&'static str>,
    disagreements: Option<(&'static str, usize)>,
    violations: Vec<(&'static str, String)>,
}

fn run(seed: u64) -> RunResult {
    let result = |sim: Simulation| RunResult {
        seed,
        trace: (sim.world.trace.hash(), sim.world.trace.events),
        plan: sim.plan.join("\n  "),
        faults: sim.faults.keys().copied().collect(),
        disagreements: sim.disagreements(),
        violations: violated_invariants(&sim),
    };
    let panicked = |_| RunResult {
        seed,
        trace: (0, 0),
        plan: "it panicked".to_owned(),
        faults: Vec::new(),
        disagreements: None,
        violations: Vec::new(),
    };
    catch_unwind(|| result(Plan::of(algorithm(), seed).run())).unwrap_or_else(panicked)
}

/// The seeds of the simulation runs: the fixed set, unless the environment names others.
pub(crate) fn run_seeds() -> BTreeSet<u64> {
    match seeds(0)[..] {
        [] => FIXED_SEEDS.into(),
        [seed] => [seed].into(),
        ref first => first.iter().copied().chain(REGRESSION_SEEDS).collect(),
    }
}

/// The results of all simulation runs, which are executed once for all invariants.
fn results() -> &'static [RunResult] {
    static RUN: OnceLock<Vec<RunResult>> = OnceLock::new();
    RUN.get_or_init(|| {
        log();
        // Large simulation runs first, so that the threads finish at about the same time.
        let mut seeds = Vec::from_iter(run_seeds());
        seeds.sort_by_key(|seed| std::cmp::Reverse(Plan::of(algorithm(), *seed).clients));
        let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get).min(8);
        let todo = Mutex::new(seeds.into_iter());
        let done = Mutex::new(Vec::new());
        std::thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    loop {
                        let Some(seed) = todo.lock().expect("unpoisoned").next() else { return };
                        let result = run(seed);
                        done.lock().expect("unpoisoned").push(result);
                    }
                });
            }
        });
        let mut done = done.into_inner().expect("unpoisoned");
        done.sort_by_key(|result| result.seed);
        done
    })
}

/// Checks the invariant of this name in every simulation run.
pub(crate) fn always(invariant: &str) {
    let mut failures = Vec::new();
    for RunResult { seed, trace, plan, violations, .. } in results() {
        let replay = command(*seed, &format!("invariants::{invariant}"));
        let problems = violations.iter().filter(|(name, _)| *name == invariant).map(|(_, problem)| problem.as_str());
        for problem in problems.chain((trace.1 == 0).then_some("a panic")) {
            failures.push(format!("seed {seed}: {problem}\n  {plan}\nreplay: {replay}"));
        }
    }
    assert!(failures.is_empty(), "{} of {} simulation runs:\n{}", failures.len(), results().len(), failures.join("\n"));
}

/// The seeds that are run twice.
pub(crate) fn twice() -> Vec<u64> {
    let seeds = results().iter().map(|result| result.seed);
    let all = seeds.clone().count();
    seeds.filter(|seed| all == 1 || seed % 10 == 1).collect()
}

pub(crate) fn trace(seed: u64) -> (u64, u64) {
    results().iter().find(|result| result.seed == seed).map_or((0, 0), |result| result.trace)
}

/// Every kind of fault that occurred in any simulation run.
pub(crate) fn faults() -> BTreeSet<&'static str> {
    results().iter().flat_map(|result| result.faults.iter().copied()).collect()
}

/// For each held fault, the number of disagreements that `honesty` has judged in all simulation runs.
pub(crate) fn disagreements() -> BTreeMap<&'static str, usize> {
    let mut counts = BTreeMap::new();
    for (fault, count) in results().iter().filter_map(|result| result.disagreements) {
        *counts.entry(fault).or_default() += count;
    }
    counts
}

/// With `LICTOR_LOG=debug` the agents' own log is shown.
pub(crate) fn log() {
    if let Some(level) = std::env::var("LICTOR_LOG").ok().and_then(|level| level.parse::<tracing::Level>().ok()) {
        let _ = tracing_subscriber::fmt().with_max_level(level).without_time().with_test_writer().try_init();
    }
}
