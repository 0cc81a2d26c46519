//! Access to the state machine's thread from everywhere else: reads its published views, and sends it requests.
//!
//! Reading is wait-free. A request is an event with a ticket; its answer comes back through a one-shot channel.

pub(crate) mod backlog;
pub(crate) mod mailbox;

use self::mailbox::{Lane, Mailbox};
use crate::os::clock::{self, time_until};
use crate::telemetry::meter::{self, Meter};
use crate::tls::Tls;
use arc_swap::{ArcSwap, ArcSwapOption};
use lictor_api::acl::ANYONE;
use lictor_api::call::AgentAction;
use lictor_api::http::Context;
use lictor_base::metrics::Telemetry;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::{Command, SessionCommand};
use lictor_config::facts::Facts;
use lictor_core::effect::{Answer, Ticket};
use lictor_core::event::{Event, WanEvent};
use lictor_core::owned::Settings;
use lictor_core::unserved::Unserved;
use lictor_core::view::{LocalView, View};
use std::collections::HashMap;
use std::net::UdpSocket;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use tokio::sync::{oneshot, watch};

/// Callers that wait for a response, by ticket.
type Waiters = HashMap<Ticket, oneshot::Sender<Answer>>;

/// State shared between the state machine's thread and its callers.
#[derive(Debug)]
pub struct Handle {
    /// The agent's identity, and its configuration at the start.
    pub facts: Arc<Facts>,
    pub mailbox: Mailbox,
    /// The latest view of the replicated state.
    pub view: ArcSwap<View>,
    /// The latest view of this agent's registrations and of the members.
    pub local: ArcSwap<LocalView>,
    /// The metrics.
    pub meter: Meter,
    /// How metrics are named, and which are shown.
    pub telemetry: ArcSwap<Telemetry>,
    /// Rises whenever leader, epoch, readiness or the living servers change, so that waiting requests are retried.
    pub leadership: watch::Sender<u64>,
    /// The TLS configuration with which members are confirmed as servers.
    pub(crate) probe_tls: ArcSwapOption<Tls>,
    /// Sends the packets of a server's WAN pool.
    pub(crate) wan_socket: OnceLock<UdpSocket>,
    /// Rises with every applied index, for reads that wait for their read index.
    pub applied: watch::Sender<u64>,
    /// Signals that the agent is about to stop.
    pub(crate) stopping: watch::Sender<()>,
    /// Has a receiver for each write and each forwarded request that a stop waits for.
    pub(crate) in_flight: watch::Sender<()>,
    /// Has a receiver while the state that a restore replaced is being saved. The log must not be compacted meanwhile.
    pub(crate) compaction_holds: watch::Sender<()>,
    /// Set by a leave if `rejoin_after_leave` is false. Locked during writes of the peers file, so none refills it.
    pub(crate) has_forgotten_peers: Mutex<bool>,
    /// A file in the data directory that still cannot be written, with the cause.
    pub(crate) write_failure: ArcSwapOption<String>,
    tickets: AtomicU64,
    waiting: Mutex<Waiters>,
}

impl Handle {
    /// Calls `read` with the current views, and with a caller that has every permission.
    pub(crate) fn survey<T>(&self, read: impl FnOnce(&Context<'_>) -> T) -> T {
        let view = self.view.load_full();
        let local = self.local.load_full();
        let now = clock::now();
        let unix_ms = clock::unix_ms();
        read(&Context {
            view: &view,
            local: &local,
            facts: &self.facts,
            now,
            unix_ms,
            speaker: &ANYONE,
            properties: &[],
        })
    }

    pub(crate) fn new(facts: Arc<Facts>, local: Arc<LocalView>) -> Self {
        Self {
            telemetry: ArcSwap::from_pointee(facts.config.telemetry.clone()),
            probe_tls: ArcSwapOption::empty(),
            wan_socket: OnceLock::new(),
            facts,
            mailbox: Mailbox::default(),
            view: ArcSwap::from_pointee(View { heard: clock::now(), ..View::default() }),
            local: ArcSwap::new(local),
            meter: Meter::default(),
            leadership: watch::Sender::new(0),
            applied: watch::Sender::new(0),
            stopping: watch::Sender::new(()),
            in_flight: watch::Sender::new(()),
            compaction_holds: watch::Sender::new(()),
            has_forgotten_peers: Mutex::new(false),
            write_failure: ArcSwapOption::empty(),
            tickets: AtomicU64::new(1),
            waiting: Mutex::default(),
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiters> {
        lock(&self.waiting)
    }

    /// Publishes a local view, unless a newer one is published already. The state machine's thread calls it, and so
    /// does the hub's before it responds from that view: the client's next read must not show an older one.
    pub(crate) fn publish_if_newer(&self, local: &Arc<LocalView>) {
        self.local.rcu(|current| Arc::clone(if current.version < local.version { local } else { current }));
    }

    /// A new, unique ticket.
    pub(crate) fn ticket(&self) -> Ticket {
        self.tickets.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a response to the caller that waits under the ticket, if it still does.
    pub(crate) fn answer(&self, ticket: Ticket, answer: Answer) {
        let waiter = self.waiting().remove(&ticket);
        if let Some(waiter) = waiter {
            let _ = waiter.send(answer);
        }
    }

    async fn request(&self, deadline: Instant, event: impl FnOnce(Ticket) -> Event) -> Answer {
        let ticket = self.ticket();
        let (sender, answer) = oneshot::channel();
        self.waiting().insert(ticket, sender);
        let guard = TicketGuard { handle: self, ticket };
        if self.mailbox.push(Lane::Calls, event(ticket)).is_err() {
            return Answer::Unserved(Unserved::Busy);
        }
        let response = tokio::time::timeout(time_until(deadline), answer).await;
        drop(guard);
        match response {
            Ok(Ok(answer)) => answer,
            // The event was queued, so it may still take effect.
            Ok(Err(_)) | Err(_) => Answer::Unknown,
        }
    }

    /// Leaves the cluster, and returns only once the agent has drained: clients expect it to be gone after that.
    pub(crate) async fn leave(&self, deadline: Instant) -> Answer {
        let mut stopping = self.stopping.subscribe();
        let answer = self.act(AgentAction::Leave, deadline).await;
        if answer == Answer::Done {
            let _ = stopping.changed().await;
        }
        answer
    }

    /// Proposes a command on this server.
    pub(crate) async fn write(&self, command: Command, deadline: Instant) -> Answer {
        let kind = match &command {
            Command::Register(_) => Some(meter::Metric::CatalogRegister),
            Command::Deregister(_) => Some(meter::Metric::CatalogDeregister),
            Command::Kv(_) | Command::Fenced(..) => Some(meter::Metric::KvApply),
            Command::Txn(_) => Some(meter::Metric::TxnApply),
            Command::Session(SessionCommand::Renew(_)) => Some(meter::Metric::SessionRenew),
            Command::Session(_) => Some(meter::Metric::SessionApply),
            Command::Prepared(_) => Some(meter::Metric::PreparedApply),
            _ => None,
        };

        let _in_flight = self.in_flight.subscribe();
        self.meter.count(meter::Metric::RaftApply, 1);
        let start = clock::now();
        let answer = self.request(deadline, |ticket| Event::Write { ticket, command }).await;
        let took = clock::now().since(start);

        if matches!(answer, Answer::Applied(_)) {
            self.meter.took(meter::Metric::CommitTime, took);
            if let Some(kind) = kind {
                self.meter.took(kind, took);
            }
        }
        answer
    }

    /// Asks a quorum for the index that a consistent read must wait for.
    pub(crate) async fn read_index(&self, deadline: Instant) -> Answer {
        let start = clock::now();
        let answer = self.request(deadline, |ticket| Event::ReadIndex { ticket }).await;
        self.meter.took(meter::Metric::ConsistentRead, clock::now().since(start));
        answer
    }

    /// Has the state machine perform an action.
    pub(crate) async fn act(&self, act: AgentAction, deadline: Instant) -> Answer {
        self.request(deadline, |ticket| Event::Act { ticket, act }).await
    }

    /// Passes reloaded settings to the state machine. `shown` is the configuration as `agent/self` returns it.
    pub(crate) async fn configure(&self, settings: Settings, shown: Arc<str>, deadline: Instant) -> Answer {
        self.request(deadline, |ticket| Event::Configure { ticket, owned: Box::new(settings), shown }).await
    }

    /// Joins through these addresses.
    pub(crate) async fn join(&self, addresses: Vec<std::net::SocketAddr>, deadline: Instant) -> Answer {
        self.request(deadline, |ticket| Event::Join { addresses, ticket }).await
    }

    pub(crate) async fn join_configured(&self, addresses: Vec<std::net::SocketAddr>, deadline: Instant) -> Answer {
        self.request(deadline, |ticket| Event::JoinConfigured { addresses, ticket }).await
    }

    /// Joins the WAN pool through these addresses.
    pub(crate) async fn join_wan(&self, addresses: Vec<std::net::SocketAddr>, deadline: Instant) -> Answer {
        self.request(deadline, |ticket| Event::Wan(WanEvent::Join { addresses, ticket })).await
    }
}

/// Removes the ticket of a caller that has gone away, so that unanswered tickets do not pile up.
struct TicketGuard<'a> {
    handle: &'a Handle,
    ticket: Ticket,
}

impl Drop for TicketGuard<'_> {
    fn drop(&mut self) {
        self.handle.waiting().remove(&self.ticket);
    }
}
