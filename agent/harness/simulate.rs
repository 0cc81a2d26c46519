//! Runs simulations in the simulator: clusters under random faults, each determined by a seed, with a check of every
//! invariant.
//!
//! ```text
//! cargo run --release --example simulate -- --seeds 1000     # as many as asked, on all cores
//! cargo run --release --example simulate -- --seed 17        # one, with its plan of faults
//! cargo run --release --example simulate -- --speed          # how fast 3 servers and 20 agents are, on one core
//! LICTOR_CONSENSUS=paxos cargo run --release --example simulate
//! ```
//!
//! `--first SEED` sets the first seed, `--threads N` the number of threads, and `--bug NAME` injects a known bug into
//! every node. `--random-faults SECONDS` shortens the first phase, which takes most of the time, for work on the held
//! faults. If an invariant is violated, the exit code is 1, and the command that replays the simulation is printed.

#![expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]

use lictor_api::call::Method;
use lictor_consensus::Algorithm;
use lictor_sim::{Bug, MS, Plan, ReadMode, SECOND, Setup, Simulation, World, violated_invariants};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::{Duration, Instant};

const USAGE: &str = "usage: simulate [--seeds N] [--first SEED] [--seed SEED] [--threads N] [--bug NAME] [--random-faults SECONDS] [--speed]";

struct Wishes {
    algorithm: Algorithm,
    first: u64,
    count: u64,
    threads: usize,
    bug: Option<Bug>,
    /// The duration of the random faults, in seconds.
    random_faults: Option<u64>,
    speed: bool,
}

impl Wishes {
    fn parse(mut words: impl Iterator<Item = String>) -> Result<Self, String> {
        let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let named = |name: String| Algorithm::named(&name).ok_or("LICTOR_CONSENSUS is raft or paxos");
        let algorithm = std::env::var("LICTOR_CONSENSUS").map_or(Ok(Algorithm::Raft), named)?;
        let mut wishes =
            Self { algorithm, first: 1, count: 100, threads, bug: None, random_faults: None, speed: false };
        while let Some(word) = words.next() {
            if word == "--speed" {
                wishes.speed = true;
                continue;
            }
            let value = words.next().ok_or_else(|| format!("{word} wants a value\n{USAGE}"))?;
            let number = || value.parse::<u64>().map_err(|error| format!("{word} {value:?}: {error}\n{USAGE}"));
            match word.as_str() {
                "--seeds" => wishes.count = number()?,
                "--first" => wishes.first = number()?,
                "--seed" => (wishes.first, wishes.count) = (number()?, 1),
                "--threads" => wishes.threads = usize::try_from(number()?).unwrap_or(1).clamp(1, 256),
                "--random-faults" => wishes.random_faults = Some(number()?),
                "--bug" => {
                    let names = Vec::from_iter(Bug::all().map(Bug::name)).join(", ");
                    wishes.bug = Some(
                        Bug::named(&value).ok_or_else(|| format!("no bug is named {value:?}; there are {names}"))?,
                    );
                }
                _ => return Err(format!("{word} is unknown\n{USAGE}")),
            }
        }
        Ok(wishes)
    }
}

/// The sum over all simulations.
#[derive(Default)]
struct Totals {
    simulations: u64,
    simulated: Duration,
    operations: u64,
    events: u64,
    faults: BTreeMap<&'static str, u64>,
    /// For each held fault: the simulations that held it under a stable leader, and their disagreements.
    held: BTreeMap<&'static str, (usize, usize)>,
    failures: u64,
}

/// A simulation with its violations, or the message of a panic.
type Ended = Result<(Simulation, Vec<(&'static str, String)>), String>;

fn run(seed: u64, &Wishes { algorithm, bug, random_faults, .. }: &Wishes) -> Ended {
    let plan = Plan::of(algorithm, seed);
    let rage = random_faults.map_or(plan.rage, |seconds| seconds.saturating_mul(SECOND));
    let run = || Plan { bug, rage, ..plan }.run();
    let simulation = catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
    })?;
    let broken = violated_invariants(&simulation);
    Ok((simulation, broken))
}

fn replay(seed: u64, &Wishes { algorithm, bug, random_faults, .. }: &Wishes) -> String {
    let faults = random_faults.map(|seconds| format!(" --random-faults {seconds}")).unwrap_or_default();
    let bug = bug.map(|bug| format!(" --bug {}", bug.name())).unwrap_or_default();
    format!("LICTOR_CONSENSUS={algorithm} cargo run --release --example simulate -- --seed {seed}{bug}{faults}")
}

impl Totals {
    fn add(&mut self, seed: u64, wishes: &Wishes, ended: Ended) {
        self.simulations += 1;
        let plan = Plan::of(wishes.algorithm, seed);
        let size = format!("seed {seed} ({} servers, {} client agents)", plan.servers, plan.clients);
        let (simulation, broken) = match ended {
            Ok(ended) => ended,
            Err(panic) => {
                self.failures += 1;
                println!("{size} panicked: {panic}\nreplay: {}", replay(seed, wishes));
                return;
            }
        };
        self.simulated += Duration::from_nanos(simulation.world.now);
        self.operations += simulation.world.history.len() as u64;
        self.events += simulation.world.trace.events;
        for (name, count) in &simulation.faults {
            *self.faults.entry(name).or_default() += count;
        }
        if let Some((fault, count)) = simulation.disagreements() {
            let (simulations, disagreements) = self.held.entry(fault).or_default();
            *simulations += 1;
            *disagreements += count;
        }
        let alone = wishes.count == 1;
        if alone || !broken.is_empty() {
            println!("{size}, trace {:016x}:\n  {}", simulation.world.trace.hash(), simulation.plan.join("\n  "));
        }
        if !broken.is_empty() {
            self.failures += 1;
            for (name, problem) in broken {
                println!("  broken: {name}: {problem}");
            }
            println!("replay: {}", replay(seed, wishes));
        }
    }

    fn print(&self, took: Duration) {
        let ratio = self.simulated.as_secs_f64() / took.as_secs_f64();
        let faults: Vec<String> = self.faults.iter().map(|(name, count)| format!("{name} {count}")).collect();
        println!(
            "{} simulations, {} with a violation; {:.0} s simulated in {:.1} s, {ratio:.0} x real time; {} operations, {} events",
            self.simulations,
            self.failures,
            self.simulated.as_secs_f64(),
            took.as_secs_f64(),
            self.operations,
            self.events
        );
        println!("faults: {}", faults.join(", "));
        let judged: usize = self.held.values().map(|(_, count)| count).sum();
        let held = self.held.iter().map(|(name, (simulations, count))| format!("{name} {count} in {simulations}"));
        println!("{judged} disagreements of DNS were judged, by held fault: {}", Vec::from_iter(held).join(", "));
    }
}

fn simulations(wishes: &Wishes) -> bool {
    let begun = Instant::now();
    let totals = Mutex::new(Totals::default());
    let next = Mutex::new(wishes.first..wishes.first.saturating_add(wishes.count));
    std::thread::scope(|scope| {
        for _ in 0..wishes.threads {
            scope.spawn(|| {
                loop {
                    let seed = next.lock().expect("no thread panics while it draws").next();
                    let Some(seed) = seed else { return };
                    let ended = run(seed, wishes);
                    let mut totals = totals.lock().expect("no thread panics while it counts");
                    totals.add(seed, wishes, ended);
                    if totals.simulations.is_multiple_of(50) {
                        totals.print(begun.elapsed());
                    }
                }
            });
        }
    });
    let totals = totals.into_inner().expect("all threads are done");
    totals.print(begun.elapsed());
    totals.failures == 0
}

/// Measures a healthy cluster: every agent has a service with a check, and clients read and write 20 times a second.
fn speed(algorithm: Algorithm) {
    const SPAN: u64 = 120 * SECOND;
    let mut world = World::started(Setup::new(algorithm, 1, 3, 20));
    world.run_until(30 * SECOND, |world| world.leader().is_some());
    for node in 0..23 {
        let body = format!(r#"{{"Name":"web","ID":"web-{node}","Port":80,"Check":{{"TTL":"1h","Status":"passing"}}}}"#);
        world.call(node, Method::Put, "/v1/agent/service/register", &body);
    }
    world.run(20 * SECOND);
    let begun = Instant::now();
    let from = world.now;
    let events = world.trace.events;
    let mut number: usize = 0;
    while world.now < from + SPAN {
        let node = number % 23;
        if number.is_multiple_of(2) {
            world.put(node, "key", &format!("v{number}"));
        } else {
            world.get(node, "key", ReadMode::Default);
        }
        number += 1;
        world.run(50 * MS);
    }
    let took = begun.elapsed();
    let simulated = Duration::from_nanos(world.now - from);
    println!(
        "3 servers and 20 client agents, {number} operations: {:.0} s simulated in {:.3} s on one core, {:.0} x real time; {} events",
        simulated.as_secs_f64(),
        took.as_secs_f64(),
        simulated.as_secs_f64() / took.as_secs_f64(),
        world.trace.events - events
    );
}

fn main() -> ExitCode {
    let wishes = match Wishes::parse(std::env::args().skip(1)) {
        Ok(wishes) => wishes,
        Err(problem) => {
            eprintln!("{problem}");
            return ExitCode::from(2);
        }
    };
    if wishes.speed {
        speed(wishes.algorithm);
        return ExitCode::SUCCESS;
    }
    if simulations(&wishes) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
