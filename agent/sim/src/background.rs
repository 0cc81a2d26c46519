//! Starts the background tasks of a process, as `runtime/src/assemble.rs` does.

use super::host::{Desk, lock};
use super::task::{End, Origin};
use super::tls;
use super::world::{SECOND, World};
use futures_util::FutureExt as _;
use futures_util::future::join;
use lictor_api::call::Act;
use lictor_api::forward::hand_over;
use lictor_api::host::Host as _;
use lictor_api::tasks::{acl, ca, conditions, dependencies, enrol, registration, subscription};
use lictor_catalog::model::Authority;
use lictor_core::agent::LEAVE_TIMEOUT;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

impl World {
    pub(super) fn start_tasks(&mut self, node: usize) {
        let Some(facts) = self.process(node).map(|process| Arc::clone(&process.facts)) else { return };
        let config = &facts.config;
        self.spawn_own(node, async |desk| registration::run(&*desk, &desk.dependencies).await);
        self.spawn_own(node, async |desk| dependencies::run(&*desk, &desk.dependencies).await);
        self.spawn_own(node, async |desk| conditions::run(&*desk, &desk.conditions, async || Vec::new()).await);
        if !config.server {
            let file = Arc::clone(&self.nodes[node].cache_file);
            self.spawn_own(node, async move |desk| {
                desk.cache.parts().heed(&desk.speakers().secret_for_dns());
                if let Some(bytes) = &*lock(&file) {
                    desk.cache.parts().restore(bytes, desk.now(), desk.unix_ms()).expect("the agent's own file");
                }
                let persist = subscription::persist(&*desk, &desk.cache, || async { save_cache(&desk, &file) });
                join(subscription::run(&*desk, &desk.cache), persist).await;
            });
        }
        if config.certifies_agents() {
            self.spawn_own(node, async |desk| {
                let trust = |roots: &[&Authority]| {
                    lock(&desk.tls).trusted = roots.iter().map(|root| root.id.clone()).collect();
                    Ok::<_, Infallible>(())
                };
                ca::trust_roots(&*desk, trust).await;
            });
        }
        if config.tls.auto_encrypt.take {
            self.spawn_own(node, async |desk| enrol::renew(&*desk, &*desk).await);
        }
        if config.server && config.acl.enabled {
            self.spawn_own(node, async |desk| acl::run(&*desk).await);
        }
        if config.server && config.connect {
            self.spawn_own(node, async |desk| {
                ca::maintain(&*desk, None, || Ok::<_, Infallible>(tls::root(desk.secret()))).await
            });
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
            desk.cache.parts().mark_unsaved();
            save_cache(&desk, &file);
        });
    }

    /// Starts a task whose output is not needed.
    pub(super) fn spawn_own<F: Future + Send + 'static>(&mut self, node: usize, task: impl FnOnce(Arc<Desk>) -> F) {
        self.spawn(node, Origin::Own, |desk| task(desk).map(|_| End::Nothing));
    }
}

fn save_cache(desk: &Desk, file: &Mutex<Option<Vec<u8>>>) {
    if let Some(snapshot) = desk.cache.parts().to_save(desk.now(), desk.unix_ms()) {
        *lock(file) = Some(snapshot.encode());
    }
}
