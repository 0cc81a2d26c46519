//! Starts the background tasks of a process, as `runtime/src/assemble.rs` does.

use super::host::Desk;
use super::task::{End, Origin};
use super::tls;
use super::world::{SECOND, World};
use futures_util::FutureExt as _;
use futures_util::future::join;
use lictor_api::ca::intermediate::IntermediateKey;
use lictor_api::call::Act;
use lictor_api::dispatch::leaves;
use lictor_api::forward::hand_over;
use lictor_api::host::Host as _;
use lictor_api::tasks::{
    Task, acl, ca, conditions, dependencies, enrol, monitor, protection, refresh, registration, replication,
    secondaries, subscription, verdicts, wan,
};
use lictor_base::sync::lock;
use lictor_catalog::model::Authority;
use lictor_core::agent::LEAVE_TIMEOUT;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

impl World {
    pub(super) fn start_tasks(&mut self, node: usize) {
        let Some(facts) = self.process(node).map(|process| Arc::clone(&process.facts)) else { return };
        for task in Task::all(&facts.config) {
            let cache_file = Arc::clone(&self.nodes[node].cache_file);
            let peers = self.nodes[node].peers.clone();
            self.spawn_own(node, async move |desk| run(&desk, task, peers, &cache_file).await);
        }
    }

    /// Makes an agent leave as SIGTERM does, which needs no token.
    pub(super) fn terminate(&mut self, node: usize) {
        self.spawn_own(node, async |desk| desk.act(Act::Leave, desk.now() + LEAVE_TIMEOUT).await);
    }

    /// Stops a server as SIGTERM does.
    #[doc(hidden)]
    pub fn stop(&mut self, node: usize) {
        let running = Arc::new(());
        let task = Arc::downgrade(&running);
        self.spawn_own(node, async move |desk| {
            hand_over(&*desk).await;
            drop(running);
        });
        self.run_until(2 * SECOND, |_| task.strong_count() == 0);
        // The runtime drains the server port for as long.
        self.run(SECOND / 20);
        self.crash(node, false);
    }

    /// Does what an agent does before it stops in an orderly way.
    pub(super) fn stop_tasks(&mut self, node: usize) {
        let file = Arc::clone(&self.nodes[node].cache_file);
        self.spawn_own(node, async move |desk| {
            desk.state.cache().lock().mark_unsaved();
            save_cache(&desk, &file);
        });
    }

    /// Starts a task whose output is not needed.
    pub(super) fn spawn_own<F: Future + Send + 'static>(&mut self, node: usize, task: impl FnOnce(Arc<Desk>) -> F) {
        self.spawn(node, Origin::Own, |desk| task(desk).map(|_| End::Nothing));
    }
}

async fn run(desk: &Desk, task: Task, peers: Vec<std::net::SocketAddr>, cache_file: &Mutex<Option<Vec<u8>>>) {
    match task {
        Task::Join => {
            let _ = lictor_api::tasks::join::run(desk, peers, || {}).await;
        }
        Task::Registration => registration::run(desk, &desk.dependencies).await,
        Task::Dependencies => dependencies::run(desk, &desk.dependencies).await,
        Task::Conditions => conditions::run(desk, desk.state.conditions(), async || Vec::new()).await,
        Task::RootsWatch => leaves::watch_roots(desk, &desk.state).await,
        Task::Cache => {
            let cache = desk.state.cache();
            cache.lock().heed(&desk.speakers().secret_for_dns());
            if let Some(bytes) = &*lock(cache_file) {
                cache.lock().restore(bytes, desk.now(), desk.unix_ms()).expect("the agent's own file");
            }
            let persist = subscription::persist(desk, cache, || async { save_cache(desk, cache_file) });
            join(subscription::run(desk, cache), persist).await;
        }
        Task::Trust => {
            let trust = |roots: &[&Authority]| {
                lock(&desk.tls).trusted = roots.iter().map(|root| root.id.clone()).collect();
                Ok::<_, Infallible>(())
            };
            ca::trust_roots(desk, trust).await;
        }
        Task::AgentCertificate => enrol::renew(desk, desk).await,
        Task::Acl => acl::run(desk).await,
        Task::Ca => ca::maintain(desk, None, || Ok::<_, Infallible>(tls::root(desk.secret()))).await,
        Task::Monitor => {
            let probe = |probe, _| async move {
                let (wait, outcome) = lock(&desk.vantage).probe(&probe);
                desk.pause(wait, desk.leadership()).await;
                outcome
            };
            monitor::run(desk, &desk.state, probe).await;
        }
        Task::Verdicts => verdicts::run(desk, &desk.state).await,
        Task::Bridge => lictor_migrate::bridge::run(desk, &desk.state).await,
        Task::Protection => protection::run(desk).await,
        Task::RemoteViews => refresh::remote_views(desk, desk.state.cache()).await,
        Task::Secondaries => secondaries::run(desk, &desk.state).await,
        Task::WanProbes => wan::probe(desk).await,
        Task::Replication => {
            let key = || Ok::<_, Infallible>(IntermediateKey { public: Vec::new(), private: tls::KEY.into() });
            replication::run(desk, key).await;
        }
        // Simulated agents have neither invitations nor config entries in files.
        Task::ServerAddresses | Task::MeshBootstrap => {}
    }
}

fn save_cache(desk: &Desk, file: &Mutex<Option<Vec<u8>>>) {
    if let Some(snapshot) = desk.state.cache().lock().to_save(desk.now(), desk.unix_ms()) {
        *lock(file) = Some(snapshot.encode());
    }
}
