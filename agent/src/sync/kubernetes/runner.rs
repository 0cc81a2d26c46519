//! Contends for the node's lock, and syncs while it is held.
//!
//! The watches start after the lock is acquired, so that a standby never writes outdated data. A sync that cannot work
//! releases the lock, and the leader reports a lock that no sync holds.

use super::Settings;
use super::catalog::{Catalog, CatalogError, SESSION_NAME};
use super::cluster::{self, ClusterId, NODES, ReadError};
use super::mirror::Mirror;
use super::objects::{Node, Slice, decode};
use super::source::Source;
use super::status::Status;
use futures_util::future::select_all;
use lictor_api::conditions::SYNC_PREFIX;
use lictor_base::time::Instant;
use lictor_client::lock::{self, Lock, LockError, Slots};
use lictor_client::{Agent, ProblemLog};
use lictor_cloud::k8s::Cluster;
use lictor_runtime::net::metrics_port;
use lictor_runtime::os::clock::now;
use lictor_runtime::os::signals::Signals;
use std::cell::RefCell;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const RETRY_DELAY: Duration = Duration::from_secs(1);
const SESSION_DELAY: Duration = Duration::from_secs(3);
/// How often a failed lock request is retried, once a second, before the lock counts as lost.
const LOCK_RETRIES: u32 = 15;
/// How long a failure may last before the lock is given up. Enough for a restart of the API server.
const FAILURE_MAX: Duration = Duration::from_secs(45);
/// How often the sync's catalog node is read again, to undo other clients' changes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of problems that are listed in the lock's value.
const PROBLEMS_MAX: usize = 3;
const FILTERED: &str = "the token may not read some services of the node, so they are neither updated nor removed";

#[derive(Debug, thiserror::Error)]
pub(crate) enum SyncError {
    #[error(transparent)]
    Cluster(#[from] lictor_cloud::Error),
    #[error("cannot listen on {0}: {1}; choose another -metrics")]
    Listen(SocketAddr, std::io::Error),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("{0}")]
    Watch(String),
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    #[error("cannot hold the lock: {}", .0.message_with_missing_rule())]
    Lock(#[from] LockError),
    #[error("the agent cannot fence writes, so it may be Consul's; give -http-addr an agent of lictor")]
    NoSequencer,
}

impl SyncError {
    /// Whether the error ends the sync, because the catalog node is not known to belong to this Kubernetes cluster.
    const fn is_final(&self) -> bool {
        use CatalogError::{ForeignNode, OtherCluster, UnknownCluster};
        matches!(self, Self::Catalog(ForeignNode(_) | OtherCluster(_) | UnknownCluster(_)))
    }
}

struct Runner<'a, A> {
    catalog: Catalog<'a, A>,
    cluster: Cluster,
    /// The lock's value as last read or written: a summary of the sync's problems.
    reported: RefCell<Vec<u8>>,
    problems: ProblemLog,
    status: Arc<Status>,
}

/// Runs the sync until a signal arrives. Fails if the catalog node does not belong to this Kubernetes cluster.
pub(crate) async fn run(client: &impl Agent, settings: &Settings, mut stop: Signals) -> Result<(), SyncError> {
    let cluster = Cluster::find(settings.kubeconfig.clone()).await?;
    let catalog = Catalog { client, settings, sequencer: None };
    let status = Arc::<Status>::default();
    if let Some(address) = settings.metrics {
        let listener = TcpListener::bind(address).await.map_err(|error| SyncError::Listen(address, error))?;
        let status = Arc::clone(&status);
        tokio::spawn(async move { metrics_port::serve(&listener, move |path| status.page(path)).await });
    }

    let runner = Runner { catalog, cluster, reported: RefCell::default(), problems: ProblemLog::default(), status };
    while let Err(error) = runner.attempt(&mut stop).await {
        if error.is_final() {
            return Err(error);
        }
        runner.status.reset();
        runner.status.failures.increment();
        runner.problems.log([&error]);
        if timeout(SESSION_DELAY, stop.next()).await.is_ok() {
            break;
        }
    }

    tracing::info!("sync stopped");
    Ok(())
}

impl<'a, A: Agent> Runner<'a, A> {
    /// Opens a session, waits for the lock, and syncs until an error occurs. Returns `Ok` only after a signal.
    async fn attempt(&self, stop: &mut Signals) -> Result<(), SyncError> {
        let mut lock = tokio::select! {
            _ = stop.next() => return Ok(()),
            lock = self.open_session() => lock?,
        };
        self.status.ready.set(true);
        tracing::info!(node = self.catalog.settings.node, "waiting for the lock");
        let observe = |value: &[u8]| value.clone_into(&mut self.reported.borrow_mut());
        let result = tokio::select! {
            biased;
            _ = stop.next() => Ok(()),
            Err(error) = lock.hold(observe, async |sequencer| self.sync(&lock, sequencer).await) => Err(error),
        };
        lock.stop_retrying();
        if let Err(error) = lock.release().await {
            tracing::debug!("the lock is free once its session has expired: {error}");
        }
        result
    }

    /// Opens a session for the lock, after verifying that Kubernetes can be read and claiming the catalog node.
    async fn open_session(&self) -> Result<Lock<'a, A>, SyncError> {
        let Catalog { client, settings, .. } = self.catalog;
        let node = &settings.node;
        cluster::scopes(&self.cluster, settings).await?;
        let id = ClusterId::read(&self.cluster).await?;
        if !id.is_lasting() {
            tracing::info!("the cluster has no lasting ID: for one, allow the sync to get the namespace kube-system");
        }
        self.catalog.claim(&id, &id).await?;
        let slots = Slots::with_value(&format!("{SYNC_PREFIX}{node}"));
        Ok(Lock::open(client, slots, lock::session_on_node(SESSION_NAME, node), LOCK_RETRIES)
            .await
            .map_err(LockError::from)?)
    }

    async fn sync(&self, lock: &Lock<'_, A>, sequencer: Option<String>) -> Result<Infallible, SyncError> {
        let sequencer = &sequencer.ok_or(SyncError::NoSequencer)?;
        self.status.active.set(true);

        let scopes = cluster::scopes(&self.cluster, self.catalog.settings).await?;
        let source = Source::new(scopes.clone(), cluster::may_read_nodes(&self.cluster).await);
        let watches = Watches { source: source.into(), changed: Notify::new(), needs_nodes: Notify::new() };
        let writer = Writer {
            runner: self,
            lock,
            catalog: Catalog { sequencer: Some(sequencer), ..self.catalog },
            cluster: ClusterId::default(),
            identified_lists: 0,
            own_service: None,
            mirror: Mirror::new(&self.catalog.settings.node),
            next_refresh: now(),
            is_filtered: false,
            failing_since: None,
            is_current: false,
            has_listed: false,
        };

        tokio::select! {
            error = writer.run(&watches) => Err(error),
            never = watches.run(&self.cluster, &scopes) => Ok(never),
        }
    }
}

struct Watches {
    source: RefCell<Source>,
    changed: Notify,
    needs_nodes: Notify,
}

impl Watches {
    async fn run(&self, cluster: &Cluster, scopes: &[String]) -> Infallible {
        let source = || {
            self.changed.notify_one();
            self.source.borrow_mut()
        };
        let nodes = async {
            self.needs_nodes.notified().await;
            cluster.watch(NODES, Node::decode, |event| source().apply_node(event)).await
        };
        let watch = async |scope: &String| {
            let services = cluster::services(scope);
            let slices = cluster::slices(scope);
            tokio::select! {
                never = cluster.watch(&services, decode, |event| source().apply_service(scope, event)) => never,
                never = cluster.watch(&slices, Slice::decode, |event| source().apply_slice(scope, event)) => never,
            }
        };
        tokio::select! {
            (never, ..) = select_all(scopes.iter().map(|scope| Box::pin(watch(scope)))) => never,
            never = nodes => never,
        }
    }
}

/// The task that writes the changes of Services to the catalog while this process holds the lock.
struct Writer<'a, A> {
    runner: &'a Runner<'a, A>,
    lock: &'a Lock<'a, A>,
    catalog: Catalog<'a, A>,
    cluster: ClusterId,
    /// The value of `Source::lists` when `cluster` was last verified.
    identified_lists: u64,
    /// The UID of the API server's own Service, as the watch reported it when `cluster` was last verified.
    own_service: Option<String>,
    mirror: Mirror,
    next_refresh: Instant,
    is_filtered: bool,
    failing_since: Option<Instant>,
    /// Whether the catalog has been brought up to date since the last failure.
    is_current: bool,
    has_listed: bool,
}

impl<A: Agent> Writer<'_, A> {
    /// Syncs until a failure cannot be retried or has lasted for `FAILURE_MAX`, and returns that failure.
    async fn run(mut self, watches: &Watches) -> SyncError {
        loop {
            let Err(error) = self.step(watches).await else { continue };
            self.next_refresh = now();
            self.is_current = false;
            self.runner.status.ready.set(false);
            self.runner.status.failures.increment();
            self.runner.problems.log([&error]);
            // Give up at once if Kubernetes was never listed: the previous lock holder probably hit the same outage.
            let is_hopeless = error.is_final() || (!self.has_listed && matches!(error, SyncError::Watch(_)));
            if is_hopeless || now().since(*self.failing_since.get_or_insert_with(now)) > FAILURE_MAX {
                // If this report fails too, the leader still notices that no sync holds the lock.
                let _ = timeout(SESSION_DELAY, self.report(vec![error.to_string()])).await;
                return error;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Does one step: reads the catalog node, writes one transaction, or waits for a change.
    async fn step(&mut self, watches: &Watches) -> Result<(), SyncError> {
        if !self.update(watches)? {
            watches.changed.notified().await;
            return Ok(());
        }
        if self.identify(watches).await? {
            return Ok(());
        }

        if now() >= self.next_refresh {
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
            self.runner.status.problems.set(problems.len());
            self.runner.status.instances.set(self.mirror.len());
            self.report(problems).await?;
            self.runner.status.ready.set(true);
            if !std::mem::replace(&mut self.is_current, true) {
                tracing::info!(instances = self.mirror.len(), "the catalog is up to date");
            }
            let _ = timeout(self.next_refresh.since(now()), watches.changed.notified()).await;
        } else {
            let operations: Vec<_> = batch.iter().flat_map(|change| &change.operations).map(String::as_str).collect();
            let errors = self.catalog.write(&operations).await?;
            self.runner.status.transactions.increment();
            tracing::debug!(operations = operations.len(), refused = errors.len(), "sent a transaction");
            self.mirror.complete(batch, &errors);
        }

        self.failing_since = None;
        Ok(())
    }

    /// After each new list, verifies that the catalog node belongs to the cluster. Returns whether it sent a request.
    async fn identify(&mut self, watches: &Watches) -> Result<bool, SyncError> {
        let lists = watches.source.borrow().lists;
        let own_service = watches.source.borrow().own_service().map(str::to_owned);
        let mut id = self.cluster.clone();
        if lists != self.identified_lists {
            id = ClusterId::read(&self.runner.cluster).await?;
            if id != self.cluster {
                self.catalog.claim(&id, &id).await?;
            }
        } else if own_service.is_some() && own_service != self.own_service {
            // The API server's Service was recreated. One watch has seen both UIDs, so the cluster is the same.
            id.service.clone_from(&own_service);
            self.catalog.claim(&id, &self.cluster).await?;
        } else {
            return Ok(false);
        }
        self.cluster = id;
        self.identified_lists = lists;
        self.own_service = own_service;
        Ok(true)
    }

    /// Passes the changed Services to the mirror. Returns whether every watch has received its initial list.
    fn update(&mut self, watches: &Watches) -> Result<bool, SyncError> {
        let mut source = watches.source.borrow_mut();
        let is_complete = source.update(self.catalog.settings, &mut self.mirror);
        self.has_listed |= is_complete;
        if source.needs_nodes() {
            watches.needs_nodes.notify_one();
        }
        source.error().map_or(Ok(is_complete), |error| Err(SyncError::Watch(error.to_owned())))
    }

    /// Logs the problems, and writes a summary into the lock's value, which the leader reports as a trouble (an alert).
    async fn report(&self, problems: Vec<String>) -> Result<(), LockError> {
        let count = (problems.len() > PROBLEMS_MAX).then(|| format!("{} problems, such as ", problems.len()));
        let text = count.unwrap_or_default() + &problems[..problems.len().min(PROBLEMS_MAX)].join("; ");
        self.runner.problems.log(problems);
        if *self.runner.reported.borrow() != text.as_bytes() {
            self.lock.store(text.clone().into_bytes()).await?;
            self.runner.reported.replace(text.into_bytes());
        }
        Ok(())
    }
}
