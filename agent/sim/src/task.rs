//! A minimal executor: it polls the futures of handlers and background tasks, and carries out their requests.

use super::bug;
use super::connection::BACKENDS_NAME;
use super::cpu::MESSAGE;
use super::discovery::ProbeResult;
use super::host::{SimHost, TaskRequest, TaskResponse};
use super::hub::Message;
use super::node::Node;
use super::rpc::Requester;
use super::world::{MS, SERVERS_NAME, SimEvent, World};
use bytes::Bytes;
use lictor_api::call::{AgentAction, Call, Reply};
use lictor_api::http::answer;
use lictor_api::hub::{Unheard, Waiter};
use lictor_api::rpc::transport::RpcError;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_core::effect::Answer;
use lictor_core::event::{Event, Lane, WanEvent};
use lictor_dispatch::host::Host;
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

/// Maximum number of addresses in one join, as in `runtime/src/net/join.rs`.
const JOIN_ADDRESSES_MAX: usize = 64;

/// On whose behalf a task runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The client of the operation with this number.
    Client(usize),
    /// Another agent.
    Remote(Requester),
    /// The agent itself.
    Own,
}

/// The result of a task.
pub(super) enum TaskOutput {
    Reply(Reply),
    Response(Bytes),
    /// A response that says that the request was not served. It costs no CPU time.
    Unserved(Bytes),
    Refusal(RpcError),
    Handshake {
        requester: Requester,
        is_admitted: bool,
    },
    Event(Box<Event>),
    /// The result of the probe with this number.
    Probe(usize, ProbeResult),
    Nothing,
}

/// A task and its caller.
pub(super) struct Task {
    pub(super) origin: Origin,
    future: Pin<Box<dyn Future<Output = TaskOutput> + Send>>,
    waker: Waker,
    /// Whether the task waits in its server's CPU queue.
    is_queued: bool,
}

/// The tasks of a process that are to be polled.
pub(super) type Woken = Arc<Mutex<BTreeSet<u64>>>;

struct TaskWaker {
    woken: Woken,
    task: u64,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.woken).insert(self.task);
    }
}

/// A request that a task waits for.
pub(super) struct PendingRequest {
    pub(super) task: u64,
    pub(super) awaited: Awaited,
    /// Whether a response from another datacenter has begun to arrive, so that the request does not time out.
    pub(super) is_arriving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    /// A response of the agent.
    Agent,
    /// The server has applied this index.
    Index(Index),
    Hub,
    Pause,
    /// A response of another node, from the process that ran when the request was sent.
    Remote {
        to: usize,
        life: u64,
    },
}

pub(super) fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

impl World {
    /// Starts a task.
    pub(super) fn spawn<F>(&mut self, node: usize, origin: Origin, task: impl FnOnce(Arc<SimHost>) -> F)
    where
        F: Future<Output = TaskOutput> + Send + 'static,
    {
        let Some(process) = self.process_mut(node) else { return };
        let future = Box::pin(task(Arc::clone(&process.host)));
        let number = process.host.next_id();
        let waker = Waker::from(Arc::new(TaskWaker { woken: Arc::clone(&process.woken), task: number }));
        waker.wake_by_ref();
        process.tasks.insert(number, Task { origin, future, waker, is_queued: false });
        self.poll_woken(node);
    }

    /// Polls tasks until none is woken.
    pub(super) fn poll_woken(&mut self, node: usize) {
        while let Some(task) = self.process(node).and_then(|process| lock(&process.woken).pop_first()) {
            if self.is_charged(node) {
                self.queue_task(node, task);
            } else {
                self.poll(node, task);
            }
        }
    }

    fn queue_task(&mut self, node: usize, number: u64) {
        let task = self.process_mut(node).and_then(|process| process.tasks.get_mut(&number));
        if task.is_some_and(|task| !std::mem::replace(&mut task.is_queued, true)) {
            self.enqueue(node, SimEvent::Poll(number));
        }
    }

    /// Polls a task that has reached the front of the queue.
    pub(super) fn poll_queued(&mut self, node: usize, number: u64) {
        self.poll(node, number);
        self.poll_woken(node);
    }

    /// Answers a client.
    pub(super) fn serve(&mut self, node: usize, op: usize, call: Call) {
        self.spawn(node, Origin::Client(op), async move |host| {
            let (reply, _) = lictor_dispatch::dispatch::serve(&*host, &call).await;
            TaskOutput::Reply(answer::finish(reply, Host::facts(&*host)))
        });
    }

    fn poll(&mut self, node: usize, number: u64) {
        let now = self.nodes[node].local_now(self.now);
        let unix_ms = self.nodes[node].unix_ms(self.now);
        let world_now = self.now;
        let Some(process) = self.process_mut(node) else { return };
        let Some(mut task) = process.tasks.remove(&number) else { return };
        task.is_queued = false;
        process.host.refresh(world_now, now, unix_ms, process);
        let polled = task.future.as_mut().poll(&mut Context::from_waker(&task.waker));
        let requests = process.host.take_requests();
        let events = process.host.take_events();
        let origin = task.origin;
        if polled.is_pending() {
            process.tasks.insert(number, task);
        }
        let outbox = process.host.outbox.clone();
        self.send_frames(node, &outbox);
        for event in events {
            self.deliver(node, Lane::Probes, event);
        }
        for (id, task_request) in requests {
            self.start_request(node, number, id, task_request);
        }
        if let std::task::Poll::Ready(output) = polled {
            self.finish_task(node, origin, output);
        }
    }

    fn finish_task(&mut self, node: usize, origin: Origin, output: TaskOutput) {
        match (origin, output) {
            (Origin::Client(op), TaskOutput::Reply(reply)) => self.record_response(op, reply),
            (Origin::Remote(requester), TaskOutput::Response(response)) => {
                self.charge(node, MESSAGE);
                self.respond(node, requester, Ok(response));
            }
            (Origin::Remote(requester), TaskOutput::Unserved(response)) => self.respond(node, requester, Ok(response)),
            (Origin::Remote(requester), TaskOutput::Refusal(why)) => self.respond(node, requester, Err(why)),
            (_, TaskOutput::Handshake { requester, is_admitted }) => {
                self.finish_handshake(node, requester, is_admitted)
            }
            (_, TaskOutput::Probe(number, result)) => self.probe_ended(number, result),
            (_, TaskOutput::Event(event)) => {
                let event = match *event {
                    Event::Pushed { ticket, result } => {
                        Event::Pushed { ticket, result: bug::pushed(self.setup.bug, result) }
                    }
                    event => event,
                };
                self.deliver(node, Lane::Probes, event);
            }
            _ => {}
        }
    }

    /// Carries out a task's request.
    fn start_request(&mut self, node: usize, task: u64, id: u64, task_request: TaskRequest) {
        let now = self.nodes[node].local_now(self.now);
        let awaited = match &task_request {
            TaskRequest::Write(..) | TaskRequest::ReadIndex(_) | TaskRequest::Act(..) => Awaited::Agent,
            TaskRequest::Reach(index, _) => Awaited::Index(*index),
            TaskRequest::Wait(..) => Awaited::Hub,
            TaskRequest::Pause(_) | TaskRequest::Lookup(_) => Awaited::Pause,
            TaskRequest::Remote { to, .. } => self.awaited_peer(to.ip()),
        };
        let Some(process) = self.process_mut(node) else { return };
        process.requests.insert(id, PendingRequest { task, awaited, is_arriving: false });
        match task_request {
            TaskRequest::Write(command, deadline) => {
                self.send_to_agent(node, id, deadline, Event::Write { ticket: id, command })
            }
            TaskRequest::ReadIndex(deadline) => self.send_to_agent(node, id, deadline, Event::ReadIndex { ticket: id }),
            TaskRequest::Act(AgentAction::Join(names) | AgentAction::JoinConfigured(names), _)
                if self.roster.is_some() =>
            {
                self.join_roster(node, id, &self.resolve_hosts(&names));
            }
            TaskRequest::Act(AgentAction::Rejoin(addresses), _) if self.roster.is_some() => {
                self.join_roster(node, id, &addresses)
            }
            TaskRequest::Act(AgentAction::Join(names), deadline) => {
                self.send_to_agent(
                    node,
                    id,
                    deadline,
                    Event::Join { addresses: self.resolve_hosts(&names), ticket: id },
                );
            }
            TaskRequest::Act(AgentAction::JoinConfigured(names), deadline) => {
                self.nodes[node].join_rounds.push(self.now);
                self.send_to_agent(
                    node,
                    id,
                    deadline,
                    Event::JoinConfigured { addresses: self.resolve_hosts(&names), ticket: id },
                );
            }
            TaskRequest::Act(AgentAction::JoinWan { names, .. }, deadline) => {
                let addresses = names.iter().filter_map(|name| name.parse().ok()).collect();
                self.send_to_agent(node, id, deadline, Event::Wan(WanEvent::Join { addresses, ticket: id }));
            }
            TaskRequest::Act(act, deadline) => {
                let act = bug::action(self.setup.bug, act);
                self.send_to_agent(node, id, deadline, Event::Act { ticket: id, act });
            }
            TaskRequest::Reach(_, deadline) => self.schedule_deadline(node, id, deadline),
            TaskRequest::Pause(span) => self.schedule_deadline(node, id, now + span),
            TaskRequest::Lookup(name) => {
                self.nodes[node].join_rounds.push(self.now);
                let addresses = match name.as_str() {
                    SERVERS_NAME => self.other_servers(node).map(Node::rpc_address).collect(),
                    BACKENDS_NAME => self
                        .other_servers(node)
                        .filter(|server| server.process.is_some())
                        .map(Node::rpc_address)
                        .collect(),
                    _ => self.resolve_hosts(&[name]),
                };
                self.complete_request(node, id, TaskResponse::Addresses(addresses));
            }
            TaskRequest::Wait(read, until) => match Waiter::of(&read, id, now) {
                Some(waiter) => self.send_to_hub(node, Message::Wait(Waiter { deadline: until, ..waiter })),
                None => self.complete_request(node, id, TaskResponse::Found(Err(Unheard::Stopped))),
            },
            TaskRequest::Remote { to, request, timeout } => self.send_request(node, id, to, request, nanos(timeout)),
        }
    }

    fn resolve_hosts(&self, names: &[String]) -> Vec<std::net::SocketAddr> {
        let found =
            names.iter().flat_map(|name| self.hosts.get(name).into_iter().flatten().copied().chain(name.parse()));
        found.take(JOIN_ADDRESSES_MAX).collect()
    }

    fn send_to_agent(&mut self, node: usize, id: u64, deadline: Instant, event: Event) {
        self.deliver(node, Lane::Calls, event);
        self.schedule_deadline(node, id, deadline);
    }

    fn schedule_deadline(&mut self, node: usize, id: u64, deadline: Instant) {
        let when = self.nodes[node].clock.when(deadline);
        self.schedule(when, node, SimEvent::Deadline { id });
    }

    /// Fails a request whose deadline has passed.
    pub(super) fn handle_deadline(&mut self, node: usize, id: u64) {
        let Some(pending) = self.process_mut(node).and_then(|process| process.requests.get(&id)) else { return };
        let response = match pending.awaited {
            Awaited::Agent => TaskResponse::Answer(Answer::Unknown),
            Awaited::Index(_) => TaskResponse::Reached(false),
            Awaited::Hub => TaskResponse::Found(Err(Unheard::Stopped)),
            Awaited::Pause => TaskResponse::Paused,
            Awaited::Remote { .. } => TaskResponse::Remote(Err(RpcError::Lost)),
        };
        self.complete_request(node, id, response);
    }

    /// Passes a result to the task that waits for it. A late one is dropped.
    pub(super) fn complete_request(&mut self, node: usize, id: u64, response: TaskResponse) {
        let Some(process) = self.process_mut(node) else { return };
        if process.requests.remove(&id).is_some() {
            process.host.complete(id, response);
            self.poll_woken(node);
        }
    }

    fn pending_requests(&mut self, node: usize, matches: impl Fn(&Awaited) -> bool) -> Vec<u64> {
        let Some(process) = self.process_mut(node) else { return Vec::new() };
        process.requests.iter().filter(|(_, pending)| matches(&pending.awaited)).map(|(id, _)| *id).collect()
    }

    /// Wakes the tasks that wait for an index which the view has now reached.
    pub(super) fn wake_index_waiters(&mut self, node: usize) {
        let Some(applied) = self.process_mut(node).map(|process| process.view.applied) else { return };
        for id in self.pending_requests(node, |awaited| matches!(awaited, Awaited::Index(index) if *index <= applied)) {
            self.complete_request(node, id, TaskResponse::Reached(true));
        }
    }

    /// Wakes all pausing tasks after a change of leader or servers.
    pub(super) fn leadership_changed(&mut self, node: usize) {
        let Some(process) = self.process_mut(node) else { return };
        process.host.leadership_changed();
        for id in self.pending_requests(node, |awaited| *awaited == Awaited::Pause) {
            let wait = self.rng.below(MS / 10);
            self.schedule(self.now + wait, node, SimEvent::Deadline { id });
        }
    }

    /// The client of an operation gives up before it is answered.
    pub(crate) fn give_up(&mut self, op: usize) {
        let node = self.history[op].node;
        if self.history[op].ended.is_none() {
            self.record_lost_response(op);
            self.abandon(node, Origin::Client(op));
        }
    }

    /// Drops the task of a client or an agent that went away, and its pending requests.
    pub(super) fn abandon(&mut self, node: usize, origin: Origin) {
        let Some(process) = self.process_mut(node) else { return };
        let Some((&number, _)) = process.tasks.iter().find(|(_, task)| task.origin == origin) else { return };
        process.tasks.remove(&number);
        let requests: Vec<(u64, PendingRequest)> =
            process.requests.extract_if(.., |_, pending| pending.task == number).collect();
        for (id, PendingRequest { awaited, .. }) in requests {
            match awaited {
                Awaited::Hub => self.send_to_hub(node, Message::Cancel(id)),
                Awaited::Remote { to, life } => self.send_abandoned(node, id, to, life),
                _ => {}
            }
        }
    }
}
