//! The receiver of the servers' notifications, and the last phase of a run, in which they must become current.

use super::bug::{self, Bug};
use super::invariant;
use super::simulation::Simulation;
use super::world::{SECOND, World};
use lictor_api::call::Method;
use lictor_base::rng::Rng;
use lictor_base::sync::lock;
use lictor_catalog::Store;
use lictor_catalog::notification::Subject;
use lictor_config::{NotifyConfig, NotifyFormat};
use lictor_dispatch::notify::state::{Delivery, DeliveryError};
use serde_json::Value;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The block's `after` and its interval in a simulation run, in ns. Both are short, so that many faults outlast them.
pub(super) const AFTER: u64 = 4 * SECOND;
const INTERVAL: u64 = 3 * SECOND;
/// The time within which a stable leader has sent all that is due, although one message is refused.
const QUIET_TIME: u64 = AFTER + 2 * INTERVAL + SECOND;

/// One subject of a message that has arrived.
#[derive(Clone, Debug)]
pub(super) struct Notice {
    pub(super) time: u64,
    pub(super) subject: Subject,
    pub(super) is_firing: bool,
    /// Whether the sender had stored the subject's row beforehand. Otherwise no later leader knows of the message.
    pub(super) is_stored: bool,
    /// Whether the message before this one has failed.
    pub(super) is_repeated: bool,
}

/// A chat with what it has received.
pub(super) struct Chat {
    pub(super) block: NotifyConfig,
    pub(super) notices: Vec<Notice>,
    /// The times of the messages that were sent, also of those that have failed.
    pub(super) attempts: Vec<u64>,
    pub(super) heartbeats: Vec<u64>,
    /// The share of messages that fail, in percent. Of those, `ambiguous` percent arrive nevertheless.
    pub(super) failures: u64,
    pub(super) ambiguous: u64,
    /// The last phase of the run, if one leader has lasted through it.
    pub(super) quiet: Option<Range<u64>>,
    has_failed: bool,
    refuses_next: bool,
    bug: Option<Bug>,
    rng: Rng,
}

impl Chat {
    /// Receives a request at `time`, from a server whose catalog is `store`.
    pub(super) fn receive(&mut self, delivery: Delivery<'_>, store: &Store, time: u64) -> Result<(), DeliveryError> {
        let Delivery::Message(block, body) = delivery else {
            self.heartbeats.push(time);
            return Ok(());
        };
        self.attempts.push(time);
        let has_failed = std::mem::take(&mut self.refuses_next) || self.rng.below(100) < self.failures;
        let is_repeated = std::mem::replace(&mut self.has_failed, has_failed);
        let arrives = !has_failed || self.rng.below(100) < self.ambiguous;
        if arrives {
            let rows = store.announcements().get(&block.name);
            let message: Value = serde_json::from_str(body).expect("a message in JSON");
            self.notices.extend(message["Subjects"].as_array().into_iter().flatten().map(|entry| {
                let subject = subject(entry);
                let is_stored = rows.and_then(|rows| rows.get(&subject)) == Some(&None);
                Notice { time, subject, is_firing: entry["Status"] == "firing", is_stored, is_repeated }
            }));
        }
        let status = if arrives || self.rng.below(2) == 0 { 500 } else { 429 };
        let result = if has_failed { Err(DeliveryError::Status { status, retry_after: None }) } else { Ok(()) };
        bug::delivered(self.bug, result)
    }
}

fn subject(entry: &Value) -> Subject {
    let name = entry["Name"].as_str().unwrap_or_default().to_owned();
    match entry["Kind"].as_str() {
        Some("service") => Subject::Service(name),
        Some("node") => Subject::Node(name),
        Some("cluster") => Subject::Cluster,
        Some("datacenter") => Subject::Datacenter,
        _ => Subject::Others,
    }
}

impl World {
    /// Gives the servers that start from now on a `notify` block with these times, in ns.
    pub(super) fn add_chat(&mut self, after: u64, interval: u64) {
        let block = NotifyConfig {
            name: "ops".to_owned(),
            format: NotifyFormat::Json,
            after: Duration::from_nanos(after),
            interval: Duration::from_nanos(interval),
            heartbeat_url: Some("heartbeat".to_owned().into()),
            ..NotifyConfig::default()
        };
        self.chat = Some(Arc::new(Mutex::new(Chat {
            block,
            notices: Vec::new(),
            attempts: Vec::new(),
            heartbeats: Vec::new(),
            failures: 0,
            ambiguous: 0,
            quiet: None,
            has_failed: false,
            refuses_next: false,
            bug: self.setup.bug,
            rng: Rng::new(self.setup.seed ^ 0xc4a7),
        })));
    }

    /// Adds the chat of a simulation run, which often fails until the faults end.
    pub(super) fn add_unreliable_chat(&mut self) {
        self.add_chat(AFTER, INTERVAL);
        if let Some(mut chat) = self.chat() {
            chat.failures = 40;
            chat.ambiguous = 30;
        }
    }

    pub(super) fn chat(&self) -> Option<MutexGuard<'_, Chat>> {
        self.chat.as_deref().map(lock)
    }
}

impl Simulation {
    /// Lets a service of the recovered cluster fail, and runs until the leader has had the time to send all that is due.
    pub(super) fn run_quiet_phase(&mut self) {
        if !invariant::has_recovered(self) {
            return;
        }
        let Some(leadership @ (leader, _)) = self.world.leadership() else { return };
        let service = r#"{"Name": "last", "Check": {"TTL": "1h", "Status": "passing"}}"#;
        self.world.answer(leader, Method::Put, "/v1/agent/service/register", service, 5 * SECOND);
        self.world.answer(leader, Method::Put, "/v1/agent/check/fail/service:last", "", 5 * SECOND);
        self.world.run(SECOND);
        if let Some(mut chat) = self.world.chat() {
            chat.refuses_next = true;
        }

        let start = self.world.now;
        self.world.run(QUIET_TIME);
        if let Some(mut chat) = self.world.chat()
            && self.world.leadership() == Some(leadership)
        {
            chat.quiet = Some(start..self.world.now);
        }
        self.await_convergence(30 * SECOND);
    }
}
