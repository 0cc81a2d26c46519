//! Posts lasting troubles, and then their ends, to the receivers of the `notify` blocks.
//!
//! Each block has its own loop, so a slow receiver delays no other. At the leader, `findings` lists the troubles and a
//! `Ledger` says which changes are due. The ledger's rows are stored before and after each message, so that a later
//! leader continues from them. Every server has a second ledger, only in memory, for the loss of its leader.

mod findings;
mod ledger;

use crate::forward::confirmed_view;
use crate::host::{Host, sleep, unless};
use crate::notify::message::{Change, Finding, Message};
use crate::notify::state::{Delivery, DeliveryError};
use futures_util::future::{join, join_all};
use ledger::{Findings, Ledger};
use lictor_api::conditions::Source;
use lictor_api::http::answer::Freshness;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::Command;
use lictor_catalog::model::{Condition, ConditionKind};
use lictor_catalog::notification::{Announcements, NOTIFICATION_LEVEL, Subject, TroubleCause};
use lictor_config::NotifyConfig;
use lictor_core::view::View;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How often the troubles are examined within the interval of messages: every 5 s.
const LOOKS_PER_INTERVAL: u32 = 12;
/// How long a message waits for the log.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);
/// How often the leader looks for the rows of blocks that it lacks.
const CLEAN_UP_INTERVAL: Duration = Duration::from_mins(1);

/// The current failure of each block that has one.
type Failures = Mutex<BTreeMap<String, String>>;

/// Runs the loops of the current blocks. Never returns.
pub async fn run<H: Host>(host: &H) {
    let mut changes = host.state().notify.0.subscribe();
    let mut channels = BTreeMap::<String, Channel>::new();
    loop {
        let blocks = Arc::clone(&changes.borrow_and_update());
        let mut kept = Vec::from_iter(blocks.iter().map(|block| channels.remove(&block.name).unwrap_or_default()));
        let failures = Failures::default();
        host.state().conditions().set(Source::Notifications, [], host.now());

        let loops = kept.iter_mut().zip(&*blocks).map(|(channel, block)| channel.run(host, block, &failures));
        unless(changes.changed(), join(join_all(loops), delete_other_rows(host, &blocks))).await;
        channels = blocks.iter().map(|block| block.name.clone()).zip(kept).collect();
    }
}

/// The state of one block, which outlasts a reload.
#[derive(Default)]
struct Channel {
    /// The ledger of the cluster's troubles while this server leads, with the epoch of that leadership.
    cluster: Option<(u64, Ledger)>,
    /// The ledger of this server's loss of its leader.
    own: Ledger,
    next_message: Instant,
    next_heartbeat: Instant,
    message_failure: Option<DeliveryError>,
    heartbeat_failure: Option<String>,
}

impl Channel {
    async fn run<H: Host>(&mut self, host: &H, block: &NotifyConfig, failures: &Failures) {
        // A reload may have replaced the receiver that has asked for a delay.
        self.next_message = self.next_message.min(host.now() + block.interval);
        loop {
            self.follow_leadership(host, block).await;
            self.announce(host, block).await;
            self.store_rows(host, block).await;
            self.send_heartbeat(host, block).await;
            self.report_failure(host, block, failures);
            sleep(host, host.now().until_tick(block.interval / LOOKS_PER_INTERVAL)).await;
        }
    }

    /// Drops the ledger of an earlier leadership, and begins that of a new one with all rows that are committed.
    async fn follow_leadership<H: Host>(&mut self, host: &H, block: &NotifyConfig) {
        let View { leading: is_leader, epoch, .. } = *host.view();
        self.cluster.take_if(|(own, _)| !is_leader || *own != epoch);
        if is_leader
            && self.cluster.is_none()
            && let Ok(view) = confirmed_view(host, host.now() + LOG_TIMEOUT).await
        {
            self.cluster = Some((epoch, Ledger::new(stored_rows(&view, &block.name))));
        }
    }

    /// The ledger of the cluster's troubles, unless another server may lead by now.
    fn current_ledger(&mut self, view: &View, now: Instant) -> Option<&mut Ledger> {
        let (epoch, ledger) = self.cluster.as_mut()?;
        (view.leading && view.epoch == *epoch && Freshness::of(view, now).known_leader).then_some(ledger)
    }

    /// Examines the troubles, and sends one message with the changes that are due.
    async fn announce<H: Host>(&mut self, host: &H, block: &NotifyConfig) {
        let now = host.now();
        let view = host.view();
        let lacks_leader = !Freshness::of(&view, now).known_leader;
        let own = Findings::from_iter(lacks_leader.then(|| (Subject::Cluster, Finding::new(TroubleCause::NoLeader))));
        let own = self.own.due(own, block.after, Duration::ZERO, now);
        let of_cluster = self.current_ledger(&view, now).map_or_else(Vec::new, |ledger| {
            ledger.due(findings::at_leader(host, &view, block), block.after, block.after, now)
        });
        drop(view);

        if own.is_empty() && of_cluster.is_empty() {
            if !self.ledgers().any(|ledger| ledger.has_unconfirmed()) {
                self.message_failure = None;
            }
        } else if now >= self.next_message {
            self.send(host, block, own, of_cluster).await;
        }
    }

    fn ledgers(&mut self) -> impl Iterator<Item = &mut Ledger> {
        self.cluster.iter_mut().map(|(_, ledger)| ledger).chain([&mut self.own])
    }

    async fn send<H: Host>(&mut self, host: &H, block: &NotifyConfig, own: Vec<Change>, of_cluster: Vec<Change>) {
        self.own.prepare(&own);
        self.cluster.iter_mut().for_each(|(_, ledger)| ledger.prepare(&of_cluster));
        self.store_rows(host, block).await;
        // A successor may have sent newer messages during the write.
        if !of_cluster.is_empty() && self.current_ledger(&host.view(), host.now()).is_none() {
            return;
        }

        let body =
            Message::new(host.facts(), block, &host.view().store, &[own.as_slice(), &of_cluster].concat()).encode();
        self.next_message = host.now() + block.interval;
        self.message_failure = host.deliver(Delivery::Message(block, &body)).await.err();
        let Some(failure) = &self.message_failure else {
            self.own.confirm(&own);
            return self.cluster.iter_mut().for_each(|(_, ledger)| ledger.confirm(&of_cluster));
        };

        if let DeliveryError::Status { retry_after: Some(delay), .. } = *failure {
            self.next_message = self.next_message.max(host.now() + delay.min(RETRY_AFTER_MAX));
        }
        if failure.is_refusal() {
            self.ledgers().for_each(Ledger::revert);
        }
    }

    /// Writes the rows that differ from the stored ones. The next look repeats a write that has failed.
    async fn store_rows<H: Host>(&mut self, host: &H, block: &NotifyConfig) {
        let view = host.view();
        let Some(ledger) = self.current_ledger(&view, host.now()) else { return };
        let command = difference(&view, &block.name, &ledger.rows);
        drop(view);
        write(host, command).await;
    }

    async fn send_heartbeat<H: Host>(&mut self, host: &H, block: &NotifyConfig) {
        let now = host.now();
        if self.current_ledger(&host.view(), now).is_none() || self.message_failure.is_some() {
            self.heartbeat_failure = None;
        } else if now >= self.next_heartbeat {
            // Count from the tick, or each heartbeat would come one look later than the one before.
            let look = block.interval / LOOKS_PER_INTERVAL;
            self.next_heartbeat = now + now.until_tick(look) + (block.interval - look);
            self.heartbeat_failure = crate::notify::heartbeat(host, block).await;
        }
    }

    fn report_failure<H: Host>(&self, host: &H, block: &NotifyConfig, failures: &Failures) {
        let mut failures = lock(failures);
        match self.message_failure.as_ref().map(ToString::to_string).or_else(|| self.heartbeat_failure.clone()) {
            Some(failure) => failures.insert(block.name.clone(), format!("notify {:?}: {failure}", block.name)),
            None => failures.remove(&block.name),
        };
        let detail = Vec::from_iter(failures.values().cloned()).join("; ");
        let condition = (!detail.is_empty()).then(|| Condition::new(ConditionKind::NotificationFailed, detail));
        host.state().conditions().set(Source::Notifications, condition, host.now());
    }
}

/// While this server leads, deletes the rows of the blocks that it lacks. Never returns.
async fn delete_other_rows<H: Host>(host: &H, blocks: &[NotifyConfig]) {
    loop {
        sleep(host, host.now().until_tick(CLEAN_UP_INTERVAL)).await;
        let view = host.view();
        let names = view.store.announcements().keys();
        let others = names.filter(|name| view.leading && blocks.iter().all(|block| block.name != **name));
        let commands = Vec::from_iter(others.map(|name| difference(&view, name, &Announcements::new())));
        drop(view);
        for command in commands {
            write(host, command).await;
        }
    }
}

fn stored_rows(view: &View, block: &str) -> Announcements {
    view.store.announcements().get(block).cloned().unwrap_or_default()
}

/// The command that makes a block's stored rows equal to `rows`; `None` if they are, or cannot be stored yet.
fn difference(view: &View, block: &str, rows: &Announcements) -> Option<Command> {
    let stored = stored_rows(view, block);
    if view.store.feature_level() < NOTIFICATION_LEVEL || stored == *rows {
        return None;
    }
    let changed = rows.iter().filter(|(subject, cause)| stored.get(*subject) != Some(*cause));
    Some(Command::Announce {
        block: block.to_owned(),
        put: changed.map(|(subject, cause)| (subject.clone(), *cause)).collect(),
        delete: stored.keys().filter(|subject| !rows.contains_key(*subject)).cloned().collect(),
    })
}

async fn write<H: Host>(host: &H, command: Option<Command>) {
    if let Some(command) = command
        && let Err(error) = host.write(command, host.now() + LOG_TIMEOUT).await
    {
        tracing::debug!("the state of notifications is not stored: {error:?}");
    }
}
