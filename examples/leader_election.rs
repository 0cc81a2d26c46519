//! Elects one leader among many candidates, in the order of their arrival. The next one leads as soon as the leader
//! ends, or, if that was killed, as soon as its session expires.
//!
//! `cargo run --example leader_election -- ELECTION NAME`, any number of times; Ctrl-C steps down.
#![expect(clippy::print_stdout, reason = "a program to watch")]

mod line;

use line::{Agent, Place, Result, Session, shutdown_signal};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let (Some(election), Some(name)) = (args.next(), args.next()) else {
        return Err("usage: leader_election ELECTION NAME".into());
    };
    let agent = Agent::nearby()?;
    let session = Session::begin(&agent).await?;
    tokio::select! {
        done = stand(&agent, &session, &election, &name) => done?,
        signal = shutdown_signal() => signal?,
    }
    println!("{name} steps down");
    session.end().await
}

/// Becomes a candidate, and leads until the place is lost.
async fn stand(agent: &Agent, session: &Session, election: &str, name: &str) -> Result<()> {
    let place = Place::take(session, &format!("{election}/candidates/"), name).await?;
    println!("{name} is a candidate");
    let woken = place.first().await?;
    // All writes of the leader carry this, and are refused once there is another leader.
    let sequencer = agent.sequencer(&place.key).await?;
    let path = format!("/v1/kv/{election}/leader?sequencer={sequencer}");
    agent.write(&path, name.to_owned()).await?.error_for_status()?;
    println!("{name} leads, woken {woken} times");
    place.lost().await
}
