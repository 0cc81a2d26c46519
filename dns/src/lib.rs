//! DNS for a lictor datacenter: names under `consul.` answered from the catalog, as Consul answers them.
//!
//! The path of a query: `message::read` decodes it, [`name`] parses its name, a [`Source`] supplies the rows of the
//! catalog that it needs, [`answer`](answer::answer) builds the answer, `recursion` decides what recursors must add,
//! and the reply is truncated to fit its transport. All of this is pure, except [`Ages`], which tracks when services
//! changed, and `server`, which has the sockets, threads, tasks and caches.

mod ages;
mod alias;
pub mod answer;
mod authority;
#[doc(hidden)]
pub mod fixture;
mod lookup;
pub mod message;
pub mod name;
mod node;
mod os;
mod pool;
mod record;
pub(crate) mod recursion;
mod reverse;
mod rows;
mod selection;
pub mod server;
mod service;
pub mod settings;
mod slot;
pub mod source;
mod target;
mod trim;
mod visible;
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
