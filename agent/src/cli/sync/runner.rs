//! Contends for the node's lock, and syncs while it is held.
//!
//! The watches start after the lock is acquired, so that a standby never writes what it saw earlier. A sync that cannot
//! work gives the lock up, and the leader reports a lock without a holder.

use super::Settings;
use super::catalog::{Catalog, CatalogError, SESSION_NAME};
use super::mirror::Mirror;
use super::objects::{Slice, decode, node_address};
use super::source::{Source, cluster_id};
use crate::cli::client::Client;
use crate::cli::lock::holder::{LockError, LockHolder, SessionLease};
use crate::cli::lock::slots::Slots;
use crate::cli::verb::CommandError;
use lictor_api::conditions::SYNC_PREFIX;
use lictor_base::time::Instant;
use lictor_cloud::k8s::Cluster;
use lictor_runtime::os::clock::now;
use lictor_runtime::os::signals::{Signal, Signals};
use serde_json::json;
use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const SERVICES: &str = "api/v1/services";
const SLICES: &str = "apis/discovery.k8s.io/v1/endpointslices";
const NODES: &str = "api/v1/nodes";
const RETRY_DELAY: Duration = Duration::from_secs(1);
const SESSION_DELAY: Duration = Duration::from_secs(3);
/// Failed requests in a row, a second apart, after which the lock counts as lost.
const LOCK_RETRIES: u32 = 15;
/// How long a failure may last before the lock is given up. Enough for a restart of the API server.
const FAILURE_MAX: Duration = Duration::from_secs(45);
/// How often the node is read, to undo what others have written.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// How many problems the lock's value names.
const PROBLEMS_MAX: usize = 3;
const FILTERED: &str = "the token may not read some services of the node, so they are neither updated nor removed";

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error("cannot watch {0}: {1}")]
    List(&'static str, lictor_cloud::Error),
    #[error("{0}")]
    Watch(String),
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    #[error("cannot hold the lock: {}", if let LockError::Request(error) = .0 { error.message_with_missing_rule() } else { .0.to_string() })]
    Lock(#[from] LockError),
}

struct Runner<'a> {
    catalog: Catalog<'a>,
    cluster: Cluster,
    /// The value of the lock.
    reported: RefCell<Vec<u8>>,
    logged: RefCell<Vec<String>>,
}

/// Returns after a signal, or if the node is not this cluster's.
pub(super) async fn run(client: &Client, settings: &Settings) -> Result<(), CommandError> {
    let mut stop = Signals::new(&[Signal::SIGINT, Signal::SIGTERM]).map_err(CommandError::no_signals)?;
    let cluster =
        Cluster::find(settings.kubeconfig.clone()).await.map_err(|error| CommandError::Refused(error.to_string()))?;
    let catalog = Catalog { client, settings, sequencer: None };
    let runner = Runner { catalog, cluster, reported: RefCell::default(), logged: RefCell::default() };
    while let Err(error) = runner.attempt(&mut stop).await {
        if matches!(error, SyncError::Catalog(CatalogError::ForeignNode(_) | CatalogError::OtherCluster(_))) {
            return Err(CommandError::Refused(error.to_string()));
        }
        runner.log(vec![error.to_string()]);
        if timeout(SESSION_DELAY, stop.next()).await.is_ok() {
            break;
        }
    }
    tracing::info!("sync stopped");
    Ok(())
}

impl<'a> Runner<'a> {
    /// One session. It ends without an error only by a signal.
    async fn attempt(&self, stop: &mut Signals) -> Result<(), SyncError> {
        let (mut holder, lease, cluster) = tokio::select! {
            _ = stop.next() => return Ok(()),
            session = self.open_session() => session?,
        };
        let result = tokio::select! {
            biased;
            _ = stop.next() => Ok(()),
            error = holder.keep_alive(lease) => Err(error.into()),
            Err(error) = self.hold(&holder, cluster.as_deref()) => Err(error),
        };
        holder.retries = 0;
        if let Err(error) = holder.release().await {
            tracing::debug!("the lock is free once its session has expired: {error}");
        }
        result
    }

    /// Only a sync that can read Kubernetes contends. Also returns the ID of its cluster.
    async fn open_session(&self) -> Result<(LockHolder<'a>, SessionLease, Option<String>), SyncError> {
        const OWN: &str = "metadata.namespace=default,metadata.name=kubernetes";
        let Catalog { client, settings: Settings { node, .. }, .. } = self.catalog;
        let services = self.cluster.select(SERVICES, OWN, decode).await;
        let services = services.map_err(|error| SyncError::List("services", error))?;
        self.cluster.select(SLICES, OWN, |_| ()).await.map_err(|error| SyncError::List("endpointslices", error))?;
        self.reload_token().await;
        self.catalog.claim(cluster_id(&services)).await?;
        // On its own node, the session survives the agent that it was created at. Writes are fenced, and need no delay.
        let session = json!({"Name": SESSION_NAME, "Node": node, "NodeChecks": [], "LockDelay": "1ms"});
        let slots = |session| Slots::with_value(&format!("{SYNC_PREFIX}{node}"), session);
        let (holder, lease) = LockHolder::start(client, slots, session, LOCK_RETRIES).await.map_err(LockError::from)?;
        Ok((holder, lease, cluster_id(&services).map(str::to_owned)))
    }

    async fn hold(&self, holder: &LockHolder<'_>, cluster: Option<&str>) -> Result<Infallible, SyncError> {
        let observe = |value: &[u8]| value.clone_into(&mut self.reported.borrow_mut());
        tracing::info!(node = self.catalog.settings.node, "waiting for the lock");
        let sequencer = holder.acquire(observe).await?;
        tracing::info!("acquired the lock");
        let watches = Watches::default();
        let writer = Writer {
            runner: self,
            holder,
            catalog: Catalog { sequencer: Some(&sequencer), ..self.catalog },
            cluster,
            mirror: Mirror::new(&self.catalog.settings.node),
            next_refresh: now(),
            is_filtered: false,
            failing_since: None,
            is_current: false,
            has_listed: false,
        };
        tokio::select! {
            error = holder.lost(observe) => Err(error.into()),
            error = writer.run(&watches) => Err(error),
            never = watches.run(&self.cluster) => Ok(never),
        }
    }

    async fn reload_token(&self) {
        if let Err(error) = self.catalog.client.reload_token().await {
            tracing::warn!("the former token stays in use: {error}");
        }
    }

    /// Logs the problems that are new.
    fn log(&self, mut problems: Vec<String>) {
        problems.sort_unstable();
        for problem in problems.iter().filter(|problem| self.logged.borrow().binary_search(problem).is_err()) {
            tracing::warn!("{problem}");
        }
        self.logged.replace(problems);
    }
}

#[derive(Default)]
struct Watches {
    source: RefCell<Source>,
    changed: Notify,
    /// Only `NodePort` Services need the permission to read Nodes.
    needs_nodes: Notify,
}

impl Watches {
    async fn run(&self, cluster: &Cluster) -> Infallible {
        let source = || {
            self.changed.notify_one();
            self.source.borrow_mut()
        };
        let nodes = async {
            self.needs_nodes.notified().await;
            cluster.watch(NODES, node_address, |event| source().apply_node(event)).await
        };
        tokio::select! {
            never = cluster.watch(SERVICES, decode, |event| source().apply_service(event)) => never,
            never = cluster.watch(SLICES, Slice::decode, |event| source().apply_slice(event)) => never,
            never = nodes => never,
        }
    }
}

/// The work of the lock's holder.
struct Writer<'a> {
    runner: &'a Runner<'a>,
    holder: &'a LockHolder<'a>,
    catalog: Catalog<'a>,
    cluster: Option<&'a str>,
    mirror: Mirror,
    next_refresh: Instant,
    is_filtered: bool,
    failing_since: Option<Instant>,
    /// Whether the node has been up to date since the last failure.
    is_current: bool,
    has_listed: bool,
}

impl Writer<'_> {
    /// Returns a failure that has lasted too long.
    async fn run(mut self, watches: &Watches) -> SyncError {
        loop {
            let Err(error) = self.step(watches).await else { continue };
            self.next_refresh = now();
            self.is_current = false;
            self.runner.log(vec![error.to_string()]);
            // A standby that cannot list Kubernetes has the same outage as its predecessor, and gives up at once.
            let is_hopeless = !self.has_listed && matches!(error, SyncError::Watch(_));
            if is_hopeless || now().since(*self.failing_since.get_or_insert_with(now)) > FAILURE_MAX {
                // If this fails too, the free lock is the report.
                let _ = timeout(SESSION_DELAY, self.report(vec![error.to_string()])).await;
                return error;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Reads the node, writes one transaction, or waits for a change.
    async fn step(&mut self, watches: &Watches) -> Result<(), SyncError> {
        if !self.update(watches)? {
            watches.changed.notified().await;
            return Ok(());
        }
        if now() >= self.next_refresh {
            self.runner.reload_token().await;
            let (rows, is_filtered) = self.catalog.refresh().await?;
            self.mirror.set_stored(rows);
            self.next_refresh = now() + REFRESH_INTERVAL;
            self.is_filtered = is_filtered;
            return Ok(());
        }
        let batch = self.mirror.next_batch();
        if batch.is_empty() {
            let mut problems = self.mirror.problems();
            problems.extend(self.is_filtered.then(|| FILTERED.to_owned()));
            self.report(problems).await?;
            if !std::mem::replace(&mut self.is_current, true) {
                tracing::info!(instances = self.mirror.len(), "the catalog is up to date");
            }
            let _ = timeout(self.next_refresh.since(now()), watches.changed.notified()).await;
        } else {
            let operations: Vec<_> = batch.iter().flat_map(|change| &change.operations).map(String::as_str).collect();
            let errors = self.catalog.write(&operations).await?;
            tracing::debug!(operations = operations.len(), refused = errors.len(), "sent a transaction");
            self.mirror.complete(batch, &errors);
        }
        self.failing_since = None;
        Ok(())
    }

    /// Returns whether every list is complete.
    fn update(&mut self, watches: &Watches) -> Result<bool, SyncError> {
        let mut source = watches.source.borrow_mut();
        let is_complete = source.update(self.catalog.settings, &mut self.mirror);
        self.has_listed |= is_complete;
        if source.needs_nodes() {
            watches.needs_nodes.notify_one();
        }
        if is_complete && self.cluster.is_some() && source.cluster_id() != self.cluster {
            return Err(CatalogError::OtherCluster(self.catalog.settings.node.clone()).into());
        }
        source.error().map_or(Ok(is_complete), |error| Err(SyncError::Watch(error.to_owned())))
    }

    /// Logs problems, and puts them into the lock, from which the leader makes a trouble.
    async fn report(&self, problems: Vec<String>) -> Result<(), LockError> {
        let count = (problems.len() > PROBLEMS_MAX).then(|| format!("{} problems, such as ", problems.len()));
        let text = count.unwrap_or_default() + &problems[..problems.len().min(PROBLEMS_MAX)].join("; ");
        self.runner.log(problems);
        if *self.runner.reported.borrow() != text.as_bytes() {
            self.holder.store(text.clone().into_bytes()).await?;
            self.runner.reported.replace(text.into_bytes());
        }
        Ok(())
    }
}
