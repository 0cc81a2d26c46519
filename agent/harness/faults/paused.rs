//! A leader that is paused during an election and a write, and gets requests as soon as it continues. Default and
//! consistent reads must return the new value or fail. A stale read may return an old value, but must report its age.

#![expect(clippy::disallowed_methods, reason = "a stopwatch asks the clock")]

use lictor_harness::cluster::{Agent, Cluster, Result, until};
use nix::sys::signal::Signal;
use reqwest::{Client, StatusCode};
use std::time::{Duration, Instant};

/// Timeout of a read. A read without an answer has returned nothing stale.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Tolerance, because the header counts whole milliseconds.
const CLOCK: Duration = Duration::from_millis(2);

/// The results of all rounds.
#[derive(Debug, Default)]
pub struct Seen {
    pub rounds: u32,
    pub fresh: u32,
    /// Reads that were refused or not answered.
    pub unanswered: u32,
    /// Stale reads that returned an old value and reported at least its age.
    pub admitted: u32,
}

/// # Errors
/// Any failure, above all a stale answer.
pub async fn rounds(cluster: &Cluster, servers: &[Agent], count: u32) -> Result<Seen> {
    let mut seen = Seen::default();
    for round in 0..count {
        one(cluster, servers, round, &mut seen).await.map_err(|error| format!("round {round}: {error}"))?;
        seen.rounds += 1;
    }
    Ok(seen)
}

async fn one(cluster: &Cluster, servers: &[Agent], round: u32, seen: &mut Seen) -> Result<()> {
    let before = cluster.leader(servers).await?;
    let old = format!("{round}-old");
    let new = format!("{round}-new");
    let write = async |agent: &Agent, value: &str| {
        until("a write to be accepted", async || {
            let body = value.to_owned();
            cluster.put(agent, "/v1/kv/paused", body).await.ok().filter(|body| body.trim() == "true")
        })
        .await
    };
    write(&servers[before], &old).await?;
    let paused = &servers[before];
    paused.signal(Signal::SIGSTOP)?;
    let other = &servers[(before + 1) % servers.len()];
    let written = write(other, &new).await;
    let Err(error) = written else { return wake(paused, &new, Instant::now(), seen).await };
    paused.signal(Signal::SIGCONT)?;
    Err(error)
}

/// Half of the reads are already in its sockets when it continues, half are sent right after.
async fn wake(paused: &Agent, new: &str, written: Instant, seen: &mut Seen) -> Result<()> {
    let http = Client::builder().no_proxy().timeout(READ_TIMEOUT).build()?;
    let ask = |query: &'static str| {
        let request = http.get(paused.url(&format!("/v1/kv/paused?raw{query}")));
        tokio::spawn(async move { (query, tell(request).await) })
    };
    let queries = ["", "&consistent", "&stale", "", "&consistent", "&stale"];
    let mut reads: Vec<_> = queries.map(ask).into();
    // The runtime sends the requests as soon as it is idle, and the kernel accepts them for the paused process.
    tokio::time::sleep(Duration::from_millis(20)).await;
    // Every answer is sent after this point, so a value older than the write is at least this old.
    let age = written.elapsed();
    paused.signal(Signal::SIGCONT)?;
    reads.extend(queries.map(ask));
    for read in reads {
        let (query, answer) = read.await?;
        let Some(Answer { value, last_contact }) = answer else {
            seen.unanswered += 1;
            continue;
        };
        if value == new {
            seen.fresh += 1;
        } else if query != "&stale" {
            return Err(format!("a read with {query:?} showed {value:?} after {new:?} was acknowledged").into());
        } else if last_contact < age.saturating_sub(CLOCK) {
            return Err(format!("a stale read claimed to be {last_contact:?} old and was {age:?} old").into());
        } else {
            seen.admitted += 1;
        }
    }
    Ok(())
}

struct Answer {
    value: String,
    last_contact: Duration,
}

async fn tell(request: reqwest::RequestBuilder) -> Option<Answer> {
    let response = request.send().await.ok().filter(|response| response.status() == StatusCode::OK)?;
    let header = |name| response.headers().get(name)?.to_str().ok().map(str::to_owned);
    header("x-consul-knownleader")?;
    let last_contact = Duration::from_millis(header("x-consul-lastcontact")?.parse().ok()?);
    Some(Answer { value: response.text().await.ok()?, last_contact })
}
