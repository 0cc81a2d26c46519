//! The background tasks of an agent. The runtime and the simulator both run them.
//!
//! Each is an async function that never returns, over [`Host`] and a small trait for what else it needs. Sockets, files
//! and key generation stay behind those traits.
//!
//! | Module | Runs on | Job |
//! |---|---|---|
//! | [`acl`] | servers | creates the built-in and configured tokens, deletes expired ones |
//! | [`ca`] | servers | creates the root certificate, trusts the current one |
//! | [`enrol`] | client agents | obtains and renews the agent's certificate |
//! | [`subscription`] | client agents | keeps the client cache up to date |
//! | [`registration`] | all | notices a restore, or the removal of the agent's node |
//! | [`dependencies`] | all | reports which services this node looks up |

pub(crate) mod acl;
mod backoff;
pub(crate) mod ca;
pub(crate) mod dependencies;
pub(crate) mod enrol;
mod leader;
pub(crate) mod registration;
pub(crate) mod subscription;

use crate::forward::Host;
use futures_util::future::{Either, select};
use std::pin::pin;
use std::time::Duration;

/// The log target of all tasks. Operators filter their lines by the module `agent.runtime`.
const LOG: &str = "lictor_agent::runtime";

/// Waits for all of `span`, unlike [`Host::pause`].
pub(crate) async fn sleep<H: Host>(host: &H, span: Duration) {
    let deadline = host.now() + span;
    while host.now() < deadline {
        host.pause(deadline.since(host.now()), host.leadership()).await;
    }
}

/// The output of `future`, or `None` if `interrupt` completes first.
async fn unless<T>(interrupt: impl Future, future: impl Future<Output = T>) -> Option<T> {
    match select(pin!(future), pin!(interrupt)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}
