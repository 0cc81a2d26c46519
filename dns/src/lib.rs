//! DNS for a lictor datacenter: names under `consul.` answered from the catalog, as Consul answers them.
//!
//! The way of a question: [`message::read`] decodes it, [`name`] says what it asks for, a [`Source`] gives the part of
//! the catalog that is needed, [`answer`](answer::answer) makes the answer, [`recursion`] says what other name servers must be asked
//! for it, and the reply is cut to what the transport carries. All of it is pure but [`Ages`], which remembers when services
//! changed, and `server`, which opens sockets, starts threads and tasks, and keeps replies.

mod ages;
mod alias;
pub mod answer;
#[cfg(any(test, feature = "malformed"))]
#[doc(hidden)]
pub mod fixture;
pub mod message;
pub mod name;
mod node;
mod os;
mod record;
pub mod recursion;
mod reverse;
mod rows;
pub mod server;
mod servers;
mod service;
pub mod settings;
pub mod source;
mod target;
mod trim;
mod wire;

pub use ages::Ages;
pub use settings::{Near, Recursors, Settings, Soa, Unhealthy, domain};
pub use source::{NoDatacenter, Provenance, Source, Unavailable};
#[doc(hidden)]
pub use target::Target;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex even if it is poisoned: a panic in one query must not fail all later ones.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
