//! Runs the sync. Several tasks read the engine, and one loop compares it with the agent and writes.
//!
//! No task waits for another, so a container whose inspection hangs delays no other container.

use super::Settings;
use super::agent;
use super::checks::Health;
use super::engine::{Engine, EngineError};
use super::inventory::Inventory;
use super::marks::AgentState;
use super::mirror::{Action, Mirror, Write};
use super::ownership::{assign, needs_node_address};
use futures_util::stream::{self, FuturesUnordered, StreamExt as _};
use lictor_base::backoff::Backoff;
use lictor_base::rng::Rng;
use lictor_client::{Agent, ClientError, ProblemLog};
use lictor_runtime::net::docker::is_socket_lost;
use lictor_runtime::os::clock::now;
use lictor_runtime::os::signals::Signals;
use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// How often the engine and the agent are read without an event.
const INTERVAL: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const IDENTITY_INTERVAL_MAX: Duration = Duration::from_secs(300);
/// The delay of the next comparison of containers and services, after a comparison that led to writes.
const FOLLOW_UP_DELAY: Duration = Duration::from_millis(400);
/// The delay before each comparison of containers and services, so that changes in quick succession are batched.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// Maximum numbers of concurrent requests.
const INSPECTIONS_MAX: usize = 16;
const WRITES_MAX: usize = 32;

#[derive(Debug, thiserror::Error)]
#[error(
    "the engine's socket was deleted, and its mount cannot show a new one; restart this container, and give it a restart policy"
)]
pub(crate) struct SocketLost;

struct Runner<'a, A> {
    client: &'a A,
    engine: &'a Engine,
    settings: &'a Settings,
    inventory: RefCell<Inventory>,
    identity: RefCell<Option<String>>,
    connected: Notify,
    needs_list: Notify,
    needs_inspection: Notify,
    needs_comparison: Notify,
}

/// Runs the sync until a signal arrives, and leaves all instances registered.
pub(crate) async fn run(
    client: &impl Agent,
    engine: &Engine,
    settings: &Settings,
    mut stop: Signals,
) -> Result<(), SocketLost> {
    let runner = Runner {
        client,
        engine,
        settings,
        inventory: RefCell::default(),
        identity: RefCell::default(),
        connected: Notify::new(),
        needs_list: Notify::new(),
        needs_inspection: Notify::new(),
        needs_comparison: Notify::new(),
    };
    tokio::select! {
        _ = stop.next() => tracing::info!("sync stopped"),
        never = runner.subscribe() => match never {},
        error = runner.list() => return Err(error),
        never = runner.identify() => match never {},
        never = runner.inspect() => match never {},
        never = runner.reconcile() => match never {},
    }
    Ok(())
}

impl<A: Agent> Runner<'_, A> {
    async fn subscribe(&self) -> Infallible {
        let failures = ProblemLog::default();
        loop {
            failures.log(self.read_events().await.err());
            self.needs_list.notify_one();
            sleep(RETRY_DELAY).await;
        }
    }

    async fn read_events(&self) -> Result<(), EngineError> {
        let mut subscription = self.engine.subscribe().await?;
        // Inspect every container, since engines do not replay the events from before a subscription.
        self.inventory.borrow_mut().inspect_all(now());
        self.needs_list.notify_one();
        while let Some(events) = self.engine.next_events(&mut subscription).await? {
            for event in &events {
                if self.inventory.borrow_mut().apply_event(now(), event) {
                    self.needs_inspection.notify_one();
                    if event.action == "kill" {
                        self.needs_comparison.notify_one();
                    }
                }
            }
        }
        Ok(())
    }

    async fn list(&self) -> SocketLost {
        let failures = ProblemLog::default();
        let mut is_connected = false;
        loop {
            let result = self.engine.list().await;
            failures.log(result.as_ref().err());
            let was_connected = std::mem::replace(&mut is_connected, result.is_ok());
            match result {
                Ok(list) => {
                    if !was_connected {
                        tracing::info!(containers = list.len(), "connected to the engine");
                        self.connected.notify_one();
                    }
                    self.inventory.borrow_mut().apply_list(now(), list);
                    self.needs_inspection.notify_one();
                }
                Err(_) if is_socket_lost() => return SocketLost,
                Err(_) => self.inventory.borrow_mut().invalidate(),
            }
            let _ = timeout(INTERVAL, self.needs_list.notified()).await;
        }
    }

    async fn inspect(&self) -> Infallible {
        let mut inspections = FuturesUnordered::new();
        loop {
            while inspections.len() < INSPECTIONS_MAX {
                let Some(id) = self.inventory.borrow_mut().start_inspection(now()) else { break };
                inspections.push(self.inspect_container(id));
            }
            let delay = self.inventory.borrow().next_inspection().map_or(INTERVAL, |(due, _)| due.since(now()));
            let has_capacity = inspections.len() < INSPECTIONS_MAX;
            tokio::select! {
                Some(()) = inspections.next() => {}
                _ = timeout(delay, self.needs_inspection.notified()), if has_capacity => {}
            }
        }
    }

    async fn inspect_container(&self, id: String) {
        let result = self.engine.inspect(self.settings, &id).await;
        if self.inventory.borrow_mut().finish_inspection(now(), &id, result) {
            self.needs_comparison.notify_one();
        }
    }

    /// Retries until it has the engine's identity, then keeps it, so a renamed or reset engine keeps its instances.
    async fn identify(&self) -> Infallible {
        let failures = ProblemLog::default();
        let mut backoff = Backoff::new(RETRY_DELAY, IDENTITY_INTERVAL_MAX);
        self.connected.notified().await;
        loop {
            let result = self.engine.identity().await;
            self.identity.replace(Some(result.as_ref().unwrap_or(&self.settings.host_name).clone()));
            self.needs_comparison.notify_one();
            let Err(error) = result else { std::future::pending().await };
            failures.log([format!("the sync's host name stands for the engine's identity: {error}")]);
            sleep(backoff.delay(&mut Rng::new(now().0))).await;
        }
    }

    async fn reconcile(&self) -> Infallible {
        let mut mirror = Mirror::default();
        let problems = ProblemLog::default();
        let failures = ProblemLog::default();
        loop {
            let delay = match self.read_agent().await {
                Ok(agent) => {
                    failures.clear();
                    mirror.set_token_version(self.client.token_version());
                    let writes = self.compare(&mut mirror, agent, &problems);
                    self.write(&mut mirror, &writes).await;
                    writes.iter().map(follow_up_delay).min().unwrap_or(INTERVAL)
                }
                Err(error) => {
                    failures.log([format!("cannot read the agent's services: {}", error.message_with_missing_rule())]);
                    RETRY_DELAY
                }
            };
            let _ = timeout(delay, self.needs_comparison.notified()).await;
            sleep(BATCH_DELAY).await;
        }
    }

    async fn read_agent(&self) -> Result<AgentState, ClientError> {
        let mut state = agent::read(self.client).await?;
        // Decide this after the other requests, since a container that needs the address may appear during them.
        let needs_address = needs_node_address(self.settings, &self.inventory.borrow());
        if needs_address {
            state.address = agent::node_address(self.client).await?;
        }
        Ok(state)
    }

    fn compare(&self, mirror: &mut Mirror, agent: AgentState, problems: &ProblemLog) -> Vec<Write> {
        let mut inventory = self.inventory.borrow_mut();
        inventory.set_registered(now(), agent.containers(self.settings));
        self.needs_inspection.notify_one();
        let Some(engine) = &*self.identity.borrow() else { return Vec::new() };
        let assignment = assign(self.settings, engine, &inventory, &agent);
        let writes = mirror.plan(now(), self.settings, &assignment, &agent);
        problems.log(mirror.problems(&assignment));
        writes
    }

    async fn write(&self, mirror: &mut Mirror, writes: &[Write]) {
        let requests =
            writes.iter().map(|write| async move { (write, agent::write(self.client, self.settings, write).await) });
        let mut responses = stream::iter(requests).buffer_unordered(WRITES_MAX);
        while let Some((write, result)) = responses.next().await {
            if !mirror.complete(now(), write, result) {
                continue;
            }
            let id = &write.id;
            match &write.action {
                Action::Register(sent) => {
                    tracing::info!("registered {id:?} as an instance of {:?}", sent.instance.name)
                }
                Action::SetHealth(health) => tracing::info!("the container of {id:?} is {}", health.as_str()),
                Action::Deregister => tracing::info!("deregistered {id:?}"),
                Action::RunCheck | Action::RemoveCheck => {}
            }
        }
    }
}

/// The delay of the next comparison after `write`. Zero for the steps that reset a restarted container's checks.
const fn follow_up_delay(write: &Write) -> Duration {
    match write.action {
        Action::SetHealth(Health::Stopped) | Action::RemoveCheck => Duration::ZERO,
        _ => FOLLOW_UP_DELAY,
    }
}
