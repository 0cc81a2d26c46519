//! Drills: seeded sequences of the manual's procedures, done with the real commands in a production cluster under load.
//!
//! ```text
//! cargo build --release && cargo run --release --example drills -- [--seed N] [--runs N] [--steps N] [--jobs N]
//! cargo run --release --example drills -- --previous PATH --steps upgrade,restore,roll-back
//! LICTOR_CONSENSUS=paxos cargo run --release --example drills
//! ```
//!
//! Each run has its own cluster and the next seed. With `--previous`, the program of the previous release, it begins on
//! that release. `observer.rs` says what must hold throughout. After a violation, data and logs are kept, and the exit
//! code is 1.
#![allow(unreachable_pub, reason = "a program has no outside")]
#![expect(clippy::print_stdout, reason = "a program to watch")]
#![expect(clippy::disallowed_methods, reason = "real processes run on real time")]

mod deploy;
mod full_disk;
mod ledger;
mod namespace;
mod observer;
mod operator;
mod outages;
mod plan;
mod site;
mod steps;

use lictor_harness::cluster::{Cluster, Result, lictor};
use observer::Observer;
use plan::Step;
use site::Site;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;

const USAGE: &str =
    "usage: drills [--seed N] [--runs N] [--steps N|NAME,NAME...] [--jobs N] [--previous PATH [--origin PATH]]";

enum Steps {
    Drawn(usize),
    Named(Vec<Step>),
}

struct Options {
    seed: u64,
    runs: usize,
    steps: Steps,
    jobs: usize,
    tested: PathBuf,
    previous: Option<PathBuf>,
    /// The release that creates the cluster, which is then upgraded to the previous one without raising its level.
    origin: Option<PathBuf>,
}

impl Options {
    fn seeds(&self) -> impl Iterator<Item = u64> {
        (0..).map(|run| self.seed.wrapping_add(run)).take(self.runs)
    }

    fn steps(&self, seed: u64) -> Vec<Step> {
        match &self.steps {
            Steps::Drawn(count) => plan::draw(seed, *count, self.previous.is_some()),
            Steps::Named(steps) => steps.clone(),
        }
    }
}

fn program(path: &str) -> Result<PathBuf> {
    Ok(std::fs::canonicalize(path).map_err(|error| format!("{path}: {error}"))?)
}

fn options() -> Result<Options> {
    // Commands run in the directory of their drill.
    let tested = std::path::absolute(lictor()?)?;
    let mut found = Options { seed: 1, runs: 1, steps: Steps::Drawn(8), jobs: 1, tested, previous: None, origin: None };
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let value = words.next().ok_or_else(|| format!("{word} wants a value"))?;
        let refused = |error| format!("{word} {value}: {error}");
        match word.as_str() {
            "--seed" => found.seed = value.parse().map_err(refused)?,
            "--runs" => found.runs = value.parse().map_err(refused)?,
            "--jobs" => found.jobs = value.parse().map_err(refused)?,
            "--steps" => {
                found.steps = match value.parse() {
                    Ok(count) => Steps::Drawn(count),
                    Err(_) => Steps::Named(value.split(',').map(Step::named).collect::<Result<_>>()?),
                }
            }
            "--previous" => found.previous = Some(program(&value)?),
            "--origin" => found.origin = Some(program(&value)?),
            _ => return Err(format!("{word} is no option").into()),
        }
    }
    let count = match &found.steps {
        Steps::Drawn(count) => *count,
        Steps::Named(steps) => {
            found.seeds().try_for_each(|seed| plan::check(seed, steps, found.previous.is_some()))?;
            steps.len()
        }
    };
    if count > site::STEPS_MAX || found.runs == 0 || found.jobs == 0 {
        return Err(format!("at most {} steps, at least one run and one job", site::STEPS_MAX).into());
    }
    Ok(found)
}

fn main() -> ExitCode {
    let options = match options() {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    if options.seeds().flat_map(|seed| options.steps(seed)).any(Step::needs_namespaces)
        && let Err(error) = namespace::enter()
    {
        eprintln!(
            "cannot run steps with a full disk or a partition, which need ip, and root or user namespaces: {error}"
        );
        return ExitCode::from(2);
    }
    let seeds = Mutex::new(options.seeds());
    let job = || {
        let next = || seeds.lock().expect("counting does not panic").next();
        std::iter::from_fn(next).filter(|seed| !passes(&options, *seed)).collect::<Vec<_>>()
    };
    let mut failed: Vec<u64> = std::thread::scope(|scope| {
        let jobs: Vec<_> = (0..options.jobs.min(options.runs)).map(|_| scope.spawn(job)).collect();
        jobs.into_iter().flat_map(|job| job.join().expect("a drill does not panic")).collect()
    });
    if failed.is_empty() {
        println!("{0} of {0} drills passed", options.runs);
        return ExitCode::SUCCESS;
    }
    failed.sort_unstable();
    println!("{} of {} drills failed, with the seeds {failed:?}", failed.len(), options.runs);
    ExitCode::FAILURE
}

/// Runs one drill, and prints its result.
fn passes(options: &Options, seed: u64) -> bool {
    let steps = options.steps(seed);
    let servers = plan::first_servers(seed);
    let names = steps.iter().map(|step| step.name()).collect::<Vec<_>>().join(",");
    let start = Instant::now();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(drill(options, seed, &steps)));
    let seconds = start.elapsed().as_secs();
    match &result {
        Ok(seen) => println!("seed {seed}, {servers} servers: {names}: passed in {seconds} s, {seen}"),
        Err(error) => println!("seed {seed}, {servers} servers: {names}: FAILED after {seconds} s\n  {error}"),
    }
    result.is_ok()
}

async fn drill(options: &Options, seed: u64, steps: &[Step]) -> Result<String> {
    let first = options.previous.as_ref().unwrap_or(&options.tested);
    let cluster = Cluster::of(options.origin.as_ref().unwrap_or(first).clone())?;
    let observer = Observer::new(&cluster);
    let mut site = Site::new(cluster, &observer, options, seed)?;
    let mut place = "the setup".to_owned();
    let procedures = async {
        site.set_up().await?;
        if options.origin.is_some() {
            site.install(first).await?;
            site.settle().await?;
        }
        for (number, step) in (1..).zip(steps) {
            place = format!("step {number}, {}", step.name());
            site.operator.note(&format!("== {place}"));
            site.perform(*step).await?;
            site.settle().await?;
        }
        "the end".clone_into(&mut place);
        if !site.down.is_empty() {
            site.bring_back()?;
            site.settle().await?;
        }
        site.all_is_well().await
    };
    let result = tokio::select! {
        result = procedures => result,
        violation = observer.watch() => Err(violation),
    };
    let Err(violation) = result else { return Ok(observer.summary()) };
    site.operator.note(&format!("== violation: {violation}"));
    let ended = site.all_run().err().map(|error| format!("\n  {error}")).unwrap_or_default();
    let cluster = &site.operator.cluster;
    cluster.keep();
    Err(format!("in {place}: {violation}{ended}\n  operator.log and the agents' logs are in {}", cluster.dir.display())
        .into())
}
