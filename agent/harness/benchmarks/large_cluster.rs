//! Simulates a large cluster and one of a tenth of its size, and prints the servers' work in a join wave, at rest, in a
//! rolling restart, when 5 % of the agents are lost, and when the leader is killed.
//!
//! ```text
//! cargo run --release --example large_cluster                     # 100 and 1,000 agents
//! cargo run --release --example large_cluster -- --agents 2000 --seed 7
//! ```
//!
//! All numbers are counts or simulated time, so a seed gives the same table on any machine. The exit code is 1 if a
//! cluster does not converge, a healthy agent is marked failed, or a steady cluster writes.
//!
//! The counts leave out the status requests of conditions, replication traffic, and connection and rate limits.

use lictor_consensus::Algorithm;
use lictor_sim::large::{self, Measurement};
use std::process::ExitCode;

const USAGE: &str = "usage: large_cluster [--agents N] [--seed SEED], with N from 230 to 16384";
const HEADER: &str = "\
| Scenario | Agents | Served, s | Converged, s | Log entries | Coordinate entries | Peak entries/s | Requests | Peak/s | Port, MB | Gossip messages | Gossip, MB | Peak gossip MB/s |
|---|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|";

fn print(agents: usize, measurement: Measurement) {
    let Measurement { scenario, converged, served, entries, coordinate_entries, peak_entries, total, peak } =
        measurement;
    let megabytes = |bytes: u64| bytes as f64 / 1e6;
    println!(
        "| {} | {agents} | {:.1} | {:.1} | {entries} | {coordinate_entries} | {peak_entries} | {} | {} | {:.2} | {} | {:.2} | {:.2} |",
        scenario.name(),
        served.as_secs_f64(),
        converged.as_secs_f64(),
        total.requests,
        peak.requests,
        megabytes(total.port_bytes),
        total.gossip_messages,
        megabytes(total.gossip_bytes),
        megabytes(peak.gossip_bytes),
    );
}

fn run() -> Result<(), String> {
    let named = |name: String| Algorithm::named(&name).ok_or("LICTOR_CONSENSUS is raft or paxos");
    let algorithm = std::env::var("LICTOR_CONSENSUS").map_or(Ok(Algorithm::Raft), named)?;
    let mut agents = 1000;
    let mut seed = 1;
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        match (word.as_str(), words.next().and_then(|value| value.parse::<u32>().ok())) {
            ("--agents", Some(count @ 230..=16_384)) => agents = count as usize,
            ("--seed", Some(number)) => seed = number.into(),
            _ => return Err(USAGE.to_owned()),
        }
    }
    println!("{HEADER}");
    for agents in [agents / 10, agents] {
        large::run(algorithm, seed, agents, |measurement| print(agents, measurement))?;
    }
    Ok(())
}

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("{problem}");
            ExitCode::FAILURE
        }
    }
}
