//! The application on each client agent of a loaded cluster. It holds a session, reads a key, and watches its upstream.

use crate::host::SimHost;
use crate::{World, call};
use futures_util::future::join3;
use lictor_api::call::{Method, Reply};
use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_dispatch::dispatch::serve;
use lictor_dispatch::host::{Clock as _, Machine as _, sleep};
use serde_json::Value;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SESSION: &str = r#"{"TTL":"30s"}"#;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);
const READ_INTERVAL: Duration = Duration::from_secs(5);
/// The delay after an error. Like most clients, the application does not back off.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A request that takes longer counts as failed.
const LATENCY_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Application {
    /// When the next renewal (`renewal_due`) and read (`read_due`) must have succeeded, by the agent's clock.
    renewal_due: Instant,
    read_due: Instant,
    is_watching: bool,
    pub(super) sessions_lost: u64,
}

impl Application {
    pub(super) fn start(world: &mut World, node: usize, upstream: String) -> Arc<Mutex<Self>> {
        let application = Arc::default();
        let shared = Arc::clone(&application);
        world.spawn_own(node, async move |host| {
            join3(hold_session(&host, &shared), read(&host, &shared), watch(&host, &shared, &upstream)).await
        });
        application
    }

    /// The first operation that the application currently fails at, if any.
    pub(super) fn problem(&self, now: Instant) -> Option<&'static str> {
        let problems = [
            (now > self.renewal_due, "renew its session"),
            (now > self.read_due, "read"),
            (!self.is_watching, "watch"),
        ];
        problems.into_iter().find_map(|(applies, problem)| applies.then_some(problem))
    }
}

async fn request(host: &SimHost, method: Method, target: &str, body: &str) -> Reply {
    serve(host, &call(method, target, body)).await.0
}

async fn create_session(host: &SimHost) -> String {
    loop {
        let reply = request(host, Method::Put, "/v1/session/create", SESSION).await;
        if let Some(id) = serde_json::from_slice::<Value>(&reply.body).unwrap_or_default()["ID"].as_str() {
            return id.to_owned();
        }
        sleep(host, RETRY_DELAY).await;
    }
}

async fn hold_session(host: &SimHost, application: &Mutex<Application>) {
    // Start after a random delay, so that applications do not renew in step.
    sleep(host, host.rng().span(RENEWAL_INTERVAL)).await;
    loop {
        let target = format!("/v1/session/renew/{}", create_session(host).await);
        loop {
            match request(host, Method::Put, &target, "").await.status {
                200 => {
                    lock(application).renewal_due = host.now() + RENEWAL_INTERVAL + LATENCY_MAX;
                    sleep(host, RENEWAL_INTERVAL).await;
                }
                404 => break,
                _ => sleep(host, RETRY_DELAY).await,
            }
        }
        lock(application).sessions_lost += 1;
    }
}

async fn read(host: &SimHost, application: &Mutex<Application>) {
    sleep(host, host.rng().span(READ_INTERVAL)).await;
    loop {
        if request(host, Method::Get, "/v1/kv/absent", "").await.status == 404 {
            lock(application).read_due = host.now() + READ_INTERVAL + LATENCY_MAX;
        }
        sleep(host, READ_INTERVAL).await;
    }
}

async fn watch(host: &SimHost, application: &Mutex<Application>, upstream: &str) {
    let mut cursor = Cursor::new(Backoff::new(RETRY_DELAY, RETRY_DELAY));
    loop {
        sleep(host, cursor.delay()).await;
        let index = cursor.index().map(|index| format!("&index={index}")).unwrap_or_default();
        let reply = request(host, Method::Get, &format!("/v1/health/service/{upstream}?passing{index}"), "").await;
        lock(application).is_watching = reply.status == 200;
        if reply.status == 200 {
            cursor.advance(reply.index());
        } else {
            cursor.fail(&mut host.rng());
        }
    }
}
