//! Faults of the servers while clients work. They are determined by a seed, and each is repaired before the next one.

use lictor_base::rng::Rng;
use lictor_harness::cluster::{Agent, Cluster, Result};
use nix::sys::signal::Signal;
use std::time::Duration;
use tokio::time::sleep;

fn between(rng: &mut Rng, least_ms: u64, most_ms: u64) -> Duration {
    Duration::from_millis(least_ms + rng.below(most_ms - least_ms + 1))
}

/// Injects faults for about this time, and leaves all servers running. Returns a description of the faults.
pub async fn torment(cluster: &Cluster, servers: &mut [Agent], rng: &mut Rng, lasts: Duration) -> Result<Vec<String>> {
    let mut left = lasts;
    let mut descriptions = Vec::new();
    loop {
        let calm = between(rng, 500, 2000);
        let fault = between(rng, 2000, 5000);
        if left < calm + fault {
            sleep(left).await;
            return Ok(descriptions);
        }
        left -= calm + fault;
        sleep(calm).await;
        let any = rng.below(servers.len() as u64) as usize;
        let leader = rng.below(2) == 0;
        let victim = if leader { cluster.leader(servers).await.unwrap_or(any) } else { any };
        let name = servers[victim].name.clone();
        match rng.below(10) {
            0..4 => {
                descriptions.push(format!("{name} is killed, and back after {fault:?}"));
                servers[victim].kill();
                sleep(fault).await;
                servers[victim].start()?;
            }
            4..9 => {
                descriptions.push(format!("{name} is paused for {fault:?}"));
                servers[victim].signal(Signal::SIGSTOP)?;
                sleep(fault).await;
                servers[victim].signal(Signal::SIGCONT)?;
            }
            _ => {
                descriptions.push(format!("all are killed, and back after {fault:?}"));
                for server in servers.iter_mut() {
                    server.kill();
                }
                sleep(fault).await;
                servers.iter_mut().try_for_each(Agent::start)?;
            }
        }
    }
}
