//! Starts the background tasks of a process, as `runtime/src/assemble/` does.

use super::host::SimHost;
use super::task::{Origin, TaskOutput};
use super::tls;
use super::world::{SECOND, World};
use futures_util::FutureExt as _;
use futures_util::future::join;
use lictor_api::ca::intermediate::IntermediateKey;
use lictor_api::call::AgentAction;
use lictor_base::sync::lock;
use lictor_catalog::model::{Authority, Condition, ConditionKind};
use lictor_core::agent::LEAVE_TIMEOUT;
use lictor_dispatch::cache::{refresh, subscription};
use lictor_dispatch::dispatch::leaves;
use lictor_dispatch::forward::hand_over;
use lictor_dispatch::host::{Clock as _, Host as _, Machine as _, StateMachine as _};
use lictor_dispatch::monitors::{monitor, protection, verdicts};
use lictor_dispatch::servers::connections;
use lictor_dispatch::sync::{reboot, registration};
use lictor_dispatch::tasks::{Task, acl, ca, conditions, contacts, credentials, dependencies, enrol, starvation};
use lictor_dispatch::wan::{probes, replication, secondaries};
use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

impl World {
    pub(super) fn start_tasks(&mut self, node: usize) {
        let Some(facts) = self.process(node).map(|process| Arc::clone(&process.facts)) else { return };
        for task in Task::all(&facts.config) {
            // No simulated reload adds a `notify` block, so without one that task would only sleep.
            if matches!(task, Task::Notify) && facts.config.notify.is_empty() {
                continue;
            }
            let machine = &self.nodes[node];
            let files = Files {
                peers: machine.peers.clone(),
                cache: Arc::clone(&machine.cache_file),
                last_boot: Arc::clone(&machine.boot_file),
                boot: machine.boots.len(),
            };
            self.spawn_own(node, async move |host| run(&host, task, files).await);
        }
    }

    /// Makes an agent leave as SIGTERM does, which needs no token.
    pub(super) fn terminate(&mut self, node: usize) {
        self.spawn_own(node, async |host| {
            host.act(AgentAction::LeaveUnconditionally, host.now() + LEAVE_TIMEOUT).await
        });
    }

    /// Stops a server as SIGTERM does.
    pub fn stop(&mut self, node: usize) {
        let running = Arc::new(());
        let task = Arc::downgrade(&running);
        self.spawn_own(node, async move |host| {
            hand_over(&*host).await;
            drop(running);
        });
        self.run_until(2 * SECOND, |_| task.strong_count() == 0);
        // The real runtime also drains the server port for 50 ms.
        self.run(SECOND / 20);
        self.crash(node, false);
    }

    /// Does what an agent does before it stops in an orderly way.
    pub(super) fn stop_tasks(&mut self, node: usize) {
        let file = Arc::clone(&self.nodes[node].cache_file);
        self.spawn_own(node, async move |host| {
            host.state.cache().lock().mark_unsaved();
            save_cache(&host, &file);
        });
    }

    /// Starts a task whose output is not needed.
    pub(super) fn spawn_own<F: Future + Send + 'static>(&mut self, node: usize, task: impl FnOnce(Arc<SimHost>) -> F) {
        self.spawn(node, Origin::Own, |host| task(host).map(|_| TaskOutput::Nothing));
    }
}

/// The files of a machine that its background tasks read.
struct Files {
    peers: Vec<std::net::SocketAddr>,
    cache: Arc<Mutex<Option<CacheFiles>>>,
    last_boot: Arc<Mutex<Option<usize>>>,
    boot: usize,
}

async fn run(host: &SimHost, task: Task, Files { peers, cache, last_boot, boot }: Files) {
    let cache_file = &*cache;
    match task {
        Task::Join => {
            let _ = lictor_dispatch::tasks::join::run(host, peers, || {}).await;
        }
        Task::Servers => {
            let _ = lictor_dispatch::tasks::servers::run(host, host, || {}).await;
        }
        Task::Registration => registration::run(host, &host.dependencies).await,
        Task::Dependencies => dependencies::run(host, &host.dependencies).await,
        Task::Conditions => {
            let lost_address = || Condition::new(ConditionKind::AddressLost, "it has another one");
            let machine = async || Vec::from_iter(host.has_lost_address.load(Ordering::Relaxed).then(lost_address));
            conditions::run(host, host.state.conditions(), machine).await;
        }
        Task::Reboot => {
            reboot::prepare(host, lock(&last_boot).is_some_and(|last| last != boot));
            reboot::run(host, async { *lock(&last_boot) = Some(boot) }).await;
        }
        Task::RootsWatch => leaves::watch_roots(host, &host.state).await,
        Task::Cache => {
            let cache = host.state.cache();
            cache.lock().switch_token(&host.resolver().secret_for_dns());
            if let Some(CacheFiles { views, permissions }) = &*lock(cache_file) {
                cache.lock().restore(views, host.now(), host.unix_ms()).expect("the agent's own file");
                if let Some(permissions) = permissions {
                    cache.lock().restore_permissions(permissions).expect("the agent's own file");
                }
            }
            let persist = subscription::persist(host, cache, || async { save_cache(host, cache_file) });
            join(subscription::run(host, cache), persist).await;
        }
        Task::Connections => connections::run(host).await,
        Task::Trust => {
            let trust = |roots: &[&Authority]| {
                lock(&host.tls).trusted = roots.iter().map(|root| root.id.clone()).collect();
                Ok::<_, Infallible>(())
            };
            ca::trust_roots(host, trust).await;
        }
        Task::AgentCertificate => enrol::renew(host, host, host).await,
        Task::Refresh => lictor_dispatch::tasks::refresh::run(host, host).await,
        Task::Acl => acl::run(host).await,
        Task::Ca => ca::maintain(host, None, || Ok::<_, Infallible>(tls::root(host.secret()))).await,
        Task::Monitor => {
            let probe = |probe, _| async move {
                let (wait, outcome) = lock(&host.network_view).probe(&probe);
                host.pause(wait, host.leadership()).await;
                outcome
            };
            monitor::run(host, &host.state, probe).await;
        }
        Task::Verdicts => verdicts::run(host, &host.state).await,
        Task::Timeouts => lictor_dispatch::tasks::timeouts::run(host).await,
        Task::ServerAdmission => credentials::request_admission(host).await,
        Task::GossipKeys => credentials::follow_keys(host).await,
        Task::Notify => lictor_dispatch::tasks::notify::run(host).await,
        Task::Admission => lictor_dispatch::admission::run(host, host.state.admission()).await,
        Task::Bridge => lictor_migrate::bridge::run(host, &host.state).await,
        Task::Contacts => contacts::run(host, &host.state).await,
        Task::Starvation => starvation::run(host, &host.state).await,
        Task::Protection => protection::run(host).await,
        Task::RemoteViews => refresh::remote_views(host, host.state.cache()).await,
        Task::Secondaries => secondaries::run(host, &host.state).await,
        Task::WanProbes => probes::probe(host).await,
        Task::Replication => {
            let key = || Ok::<_, Infallible>(IntermediateKey { public: Vec::new(), private: tls::KEY.into() });
            replication::run(host, key).await;
        }
        // Simulated agents have neither settings nor config entries in files.
        Task::ServerAddresses | Task::MeshBootstrap => {}
    }
}

/// What a client agent has saved of its cache.
pub(super) struct CacheFiles {
    views: Vec<u8>,
    permissions: Option<Vec<u8>>,
}

fn save_cache(host: &SimHost, file: &Mutex<Option<CacheFiles>>) {
    if let Some(snapshot) = host.state.cache().lock().to_save(host.now(), host.unix_ms()) {
        *lock(file) = Some(CacheFiles { permissions: snapshot.encode_permissions(), views: snapshot.encode() });
    }
}
