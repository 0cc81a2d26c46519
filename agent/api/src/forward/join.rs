//! Joining a cluster through the addresses that an operator gave, until it works.

use crate::call::Act;
use crate::host::Host;
use lictor_core::effect::Answer;
use std::net::SocketAddr;
use std::time::Duration;

/// First pause between attempts of `retry_join`; it doubles up to `retry_interval`.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// Maximum duration of one attempt. Gossip ends an attempt when no address answers. While a living member has this
/// node's name, gossip keeps the attempt open and joins when that member is gone; another attempt would not help.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Up to this many remembered members are all asked at once.
const REJOIN_ALL_MAX: usize = 8;
/// How many of a longer list are asked first.
const REJOIN_SAMPLE: usize = 3;
const REJOIN_TRIES: u32 = 8;

/// Joins through the members that were alive when this agent last ran. Each one that is asked sends its whole list of
/// members, so of many only a random few are asked, unless those know too few of the others.
///
/// # Errors
/// The error of the last attempt.
pub async fn rejoin<H: Host>(host: &H, members: &[SocketAddr], interval: Duration) -> Result<(), String> {
    let names: Vec<String> = members.iter().map(SocketAddr::to_string).collect();
    if names.len() > REJOIN_ALL_MAX {
        let mut sample = names.clone();
        host.rng().shuffle(&mut sample);
        sample.truncate(REJOIN_SAMPLE);
        // An address may now be this agent's own, or that of one that has not joined yet.
        let knows_most = || 2 * host.local().members.iter().filter(|member| member.is_live()).count() > names.len();
        if join(host, &sample, interval, 1).await.is_ok() && knows_most() {
            return Ok(());
        }
    }
    join(host, &names, interval, REJOIN_TRIES).await
}

/// Joins through `names` until it works once. Gives up after `tries` (0: never).
///
/// # Errors
/// The error of the last attempt.
pub async fn join<H: Host>(host: &H, names: &[String], interval: Duration, tries: u32) -> Result<(), String> {
    let joined = repeat(host, Act::JoinConfigured(names.to_vec()), "", interval, tries).await;
    let count = joined.map_err(|problem| format!("retry_join gave up after {tries} tries (retry_max): {problem}"))?;
    tracing::info!("joined the cluster through {count} of {:?}", redacted(names));
    Ok(())
}

/// Tries `names` once, before a server may bootstrap a cluster alone.
pub async fn search<H: Host>(host: &H, names: &[String]) {
    host.act(Act::JoinConfigured(names.to_vec()), host.now() + ATTEMPT_TIMEOUT).await;
    while host.act(Act::EndSearch, host.now() + ATTEMPT_TIMEOUT).await != Answer::Done {
        host.pause(FIRST_PAUSE, host.leadership()).await;
    }
}

/// As [`join`], for the WAN pool. A server that gives up serves its own datacenter.
pub async fn join_wan<H: Host>(host: &H, names: &[String], interval: Duration, tries: u32) {
    match repeat(host, Act::JoinWan { names: names.to_vec(), configured: true }, "WAN ", interval, tries).await {
        Ok(count) => tracing::info!("joined the WAN through {count} of {:?}", redacted(names)),
        Err(problem) => tracing::error!("the WAN is not joined, after {tries} tries: {problem}"),
    }
}

fn redacted(names: &[String]) -> Vec<String> {
    names.iter().map(|name| lictor_base::redact::join_entry(name)).collect()
}

/// Returns how many members were reached, or the problem of the last attempt.
async fn repeat<H: Host>(host: &H, join: Act, prefix: &str, interval: Duration, tries: u32) -> Result<usize, String> {
    let mut pause = FIRST_PAUSE.min(interval);
    let mut tried = 0;
    loop {
        let problem = match host.act(join.clone(), host.now() + ATTEMPT_TIMEOUT).await {
            Answer::Joined(Ok(count)) => return Ok(count),
            Answer::Joined(Err(problem)) => problem,
            _ => "the agent did not answer in time".to_owned(),
        };
        tried += 1;
        if tries > 0 && tried >= tries {
            return Err(problem);
        }
        tracing::warn!("{prefix}join failed, trying again in {pause:?}: {problem}");
        host.pause(pause, host.leadership()).await;
        pause = (pause * 2).min(interval);
    }
}
