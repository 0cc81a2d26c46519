//! Matches `expect` outside the threads that serve gossip and requests.
//!
//! A match can take a second, and cannot be interrupted. So each class of cost has its own turn, and cheap matches never
//! wait for expensive ones.

use crate::os::clock;
use lictor_base::time::Instant;
use lictor_local::checks::Outcome;
use lictor_local::checks::protocol::{COST_CLASSES, Pattern};
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

static TURNS: [Semaphore; COST_CLASSES] = [const { Semaphore::const_new(1) }; COST_CLASSES];

/// The error is the outcome if there is no result by the deadline, which says nothing about the target.
pub(super) async fn matches(pattern: &Arc<Pattern>, response: Vec<u8>, deadline: Instant) -> Result<bool, Outcome> {
    let pattern = Arc::clone(pattern);
    let run = async {
        let turn = TURNS[pattern.cost_class(&response)].acquire().await.ok()?;
        let work = move || {
            let _turn = turn;
            pattern.matches(&response)
        };
        spawn_blocking(work).await.ok()
    };
    let lack = || Outcome::Lacking("expect was not matched within the timeout; simplify the patterns".to_owned());
    timeout(deadline.since(clock::now()), run).await.ok().flatten().ok_or_else(lack)
}
