//! What a server needs for the bridge to Consul, and what its leader has found.

mod link;
mod queries;

pub(crate) use link::{Link, ProbeResult};
pub(crate) use queries::Queries;

use futures_util::future::BoxFuture;
use lictor_api::call::{Call, Reply};
use lictor_api::http::bridge::{Connection, Machines};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Mutex, MutexGuard};

/// Reaches Consul over HTTP.
pub trait Transport: Debug + Send + Sync {
    /// Sends one request to Consul at `address`. The caller must apply a timeout.
    fn send<'a>(
        &'a self,
        to: &'a Connection,
        address: &'a str,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<Reply, SendError>>;

    /// Runs long work without delaying other tasks.
    fn compute(&self, work: &mut dyn FnMut());
}

/// Why a request to Consul got no response. The variant tells whether Consul may have received it.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("{0}")]
    NotSent(String),
    /// A write may have been applied.
    #[error("{0}")]
    Lost(String),
}

/// A server's state for the bridge, in memory only: its transport and link to Consul, its queries, and its findings.
#[derive(Debug)]
pub struct BridgeState {
    pub(crate) transport: Box<dyn Transport>,
    pub(crate) link: Link,
    pub(crate) queries: Queries,
    findings: Mutex<Findings>,
}

/// What the leader has found while it runs the bridge, for the status that operators read. Findings are not replicated.
#[derive(Debug, Default)]
pub struct Findings {
    pub machines: Option<Machines>,
    pub compared: Option<Instant>,
    /// The current problems, by the name of the bridge's component that has found them.
    pub problems: BTreeMap<String, Vec<String>>,
    pub notices: Vec<String>,
    /// The reasons why the migration cannot finish yet; `None` while they are not known.
    pub blockers: Option<Vec<String>>,
    pub warning: Option<String>,
    pub last_error: Option<String>,
    /// Whether an operator has allowed the next comparison of the clusters to remove most of the mirrored nodes.
    pub is_confirmed: bool,
}

impl Findings {
    pub fn all_problems(&self) -> Vec<String> {
        let mut all: Vec<_> = self.problems.values().flatten().cloned().collect();
        all.sort_unstable();
        all.dedup();
        all
    }
}

impl BridgeState {
    pub(crate) fn new(transport: Box<dyn Transport>) -> Self {
        Self { transport, link: Link::default(), queries: Queries::default(), findings: Mutex::default() }
    }

    pub fn findings(&self) -> MutexGuard<'_, Findings> {
        lock(&self.findings)
    }
}
