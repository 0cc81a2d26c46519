//! A semaphore: admits a limited number of clients at the same time, in the order of their arrival.
//!
//! All others wait in line at the door. Only the first in line watches the clients inside, so a departure wakes only
//! one.
//!
//! `cargo run --example semaphore -- SEMAPHORE LIMIT NAME`, any number of times; Ctrl-C leaves.
#![expect(clippy::print_stdout, reason = "a program to watch")]

mod line;

use line::{Agent, Place, Result, Session, shutdown_signal};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let mut args = std::env::args().skip(1);
    let (Some(semaphore), Some(limit), Some(name)) = (args.next(), args.next(), args.next()) else {
        return Err("usage: semaphore SEMAPHORE LIMIT NAME".into());
    };
    let agent = Agent::nearby()?;
    let session = Session::begin(&agent).await?;
    let stay = async {
        let place = enter(&agent, &session, &semaphore, limit.parse()?, &name).await?;
        println!("{name} is in");
        place.lost().await
    };
    tokio::select! {
        done = stay => done?,
        signal = shutdown_signal() => signal?,
    }
    println!("{name} is out");
    session.end().await
}

/// Waits at the door until there is room.
async fn enter(agent: &Agent, session: &Session, semaphore: &str, limit: usize, name: &str) -> Result<Place> {
    let door = Place::take(session, &format!("{semaphore}/door/"), name).await?;
    println!("{name} is in line");
    door.first().await?;
    let inside = format!("{semaphore}/inside/");
    let mut index = "0".to_owned();
    loop {
        let (keys, now) = agent.keys(&inside, &index).await?;
        if keys.len() < limit {
            break;
        }
        index = now;
    }
    // Both places belong to one session: a client that has lost its place at the door cannot get one inside.
    let place = Place::take(session, &inside, name).await?;
    door.leave().await?;
    Ok(place)
}
