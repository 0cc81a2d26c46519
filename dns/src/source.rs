//! Access to the catalog: a server has it, a client agent asks a server for the part that it needs.

use lictor_catalog::store::Scope;
use lictor_catalog::{Authorizer, Store};
use std::fmt;
use std::future::Future;
use std::net::IpAddr;
use std::ops::Deref;

/// Provides the part of the catalog that is needed to answer a question.
pub trait Source: Send + Sync + 'static {
    /// A store held for the time of one answer: a guard, an `Arc`, a `Box`.
    type Held: Deref<Target = Store> + Send + Sync;

    /// The store for this scope, without waiting; `None`: it must be fetched first.
    ///
    /// # Errors
    /// [`Unavailable`] when no store is recent enough to be used, and fetching would not help.
    fn load(&self, scope: &Scope) -> Result<Option<Self::Held>, Unavailable>;

    /// Fetches the store for this scope. Must end by itself, before a resolver times out (5 s).
    fn fetch(&self, scope: Scope) -> impl Future<Output = Result<Self::Held, Unavailable>> + Send;

    /// As [`Source::load`], for another datacenter. For this one, the rows of the datacenter that a prepared query fails over to.
    ///
    /// # Errors
    /// [`NoDatacenter`].
    fn load_remote(&self, _datacenter: &str, _scope: &Scope) -> Result<Option<Self::Held>, NoDatacenter> {
        Err(NoDatacenter)
    }

    /// As [`Source::fetch`], for [`Source::load_remote`]. `None`: there is no such datacenter.
    fn fetch_remote(
        &self,
        _datacenter: &str,
        _scope: &Scope,
    ) -> impl Future<Output = Result<Option<Self::Held>, Unavailable>> + Send {
        std::future::ready(Ok(None))
    }

    /// A store that has more than these rows, and the permissions that select them from it. Answers are then read from
    /// there, and `held` is not dereferenced.
    #[doc(hidden)]
    fn unfiltered<'a>(&self, _held: &'a Self::Held) -> Option<(&'a Store, &'a dyn Authorizer)> {
        None
    }

    /// Where a store is from, if that is another datacenter.
    fn provenance<'a>(&self, _held: &'a Self::Held) -> Option<Provenance<'a>> {
        None
    }

    /// Whether a store may be out of date, because no server could be asked: clients that take remarks are told. Called once
    /// for each answer, which may be counted.
    fn is_stale(&self, _held: &Self::Held) -> bool {
        false
    }

    /// Whether the catalog may have rows of the scope that a store lacks. What it does not have then gets SERVFAIL,
    /// and the rest the TTL 0.
    fn is_incomplete(&self, _held: &Self::Held) -> bool {
        false
    }

    /// Whether `_PORT._tcp.NAME` selects only instances with a port, a tag or a service of that name.
    #[doc(hidden)]
    fn requires_port_name(&self) -> bool {
        false
    }

    /// Whether clients should connect anew, because another server may have a more recent catalog.
    fn should_reconnect(&self) -> bool {
        false
    }

    /// What differs between stores that give different answers; `None`: it has to be looked at each time.
    fn version(&self, _held: &Self::Held) -> Option<u64> {
        None
    }

    /// As [`Source::version`], for the rows of `scope` alone. It may stay the same while other rows change.
    fn scope_version(&self, held: &Self::Held, _scope: &Scope) -> Option<u64> {
        self.version(held)
    }

    /// Unix time, the serial of the SOA record.
    fn now_unix(&self) -> u32;

    /// A time by the source's own clock, which comes back in [`Source::answered`]. A source that measures nothing needs
    /// none.
    fn moment(&self) -> u64 {
        0
    }

    /// Reports a question of this client.
    fn asked_by(&self, _client: IpAddr) {}

    /// Reports that a client asks for a service that there is. One that goes on asking is reported about once a second.
    fn looked_up(&self, _client: IpAddr, _service: &str) {}

    /// As [`Source::looked_up`], for a service of this datacenter that has no healthy instance.
    #[doc(hidden)]
    fn missed(&self, _client: IpAddr, _service: &str) {}

    /// Reports the number of messages that were answered, and the [`Source::moment`] at which they had arrived.
    fn answered(&self, _messages: usize, _since: u64) {}
}

/// The other datacenter that rows are from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Provenance<'a> {
    pub datacenter: &'a str,
    /// Whether they are shown with their WAN addresses.
    pub translate: bool,
}

/// No datacenter of that name is known. The client gets NXDOMAIN.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoDatacenter;

/// The catalog cannot be asked now. The client gets SERVFAIL, never an answer from an empty catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unavailable;

impl fmt::Display for Unavailable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the catalog cannot be asked now: no server of this datacenter answers, or none has caught up")
    }
}

impl std::error::Error for Unavailable {}
