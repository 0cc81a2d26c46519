//! A minimal executor: it polls the futures of handlers and background tasks, and carries out their requests.

use super::bug;
use super::call::Message;
use super::discovery::ProbeResult;
use super::host::{Ask, Desk, Given};
use super::rpc::Asker;
use super::world::{Happening, MS, World};
use bytes::Bytes;
use lictor_api::call::{Act, Call, Reply};
use lictor_api::host::Host;
use lictor_api::http::answer;
use lictor_api::hub::{Unheard, Waiter};
use lictor_api::rpc::Failed;
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use lictor_catalog::Index;
use lictor_core::effect::Answer;
use lictor_core::event::{Event, Lane, WanEvent};
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};
use std::time::Duration;

/// As `runtime/src/net/join.rs`.
const JOIN_ADDRESSES_MAX: usize = 64;

/// On whose behalf a task runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// The client of the operation with this number.
    Client(usize),
    /// Another agent.
    Remote(Asker),
    /// The agent itself.
    Own,
}

/// The result of a task.
pub(super) enum End {
    Reply(Reply),
    Response(Bytes),
    Refusal(String),
    Event(Box<Event>),
    /// The result of the probe with this number.
    Probe(usize, ProbeResult),
    Nothing,
}

/// A task and its caller.
pub(super) struct Task {
    pub(super) origin: Origin,
    future: Pin<Box<dyn Future<Output = End> + Send>>,
    waker: Waker,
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
pub(super) struct Asked {
    pub(super) task: u64,
    pub(super) awaited: Awaited,
    /// Whether a response from another datacenter has begun.
    pub(super) is_arriving: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    /// A response of the agent.
    Agent,
    /// The view reaches this index.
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
    pub(super) fn spawn<F>(&mut self, node: usize, origin: Origin, task: impl FnOnce(Arc<Desk>) -> F)
    where
        F: Future<Output = End> + Send + 'static,
    {
        let Some(process) = self.running(node) else { return };
        let future = Box::pin(task(Arc::clone(&process.desk)));
        let number = process.desk.number();
        let waker = Waker::from(Arc::new(TaskWaker { woken: Arc::clone(&process.woken), task: number }));
        waker.wake_by_ref();
        process.tasks.insert(number, Task { origin, future, waker });
        self.poll_woken(node);
    }

    /// Polls tasks until none is woken.
    pub(super) fn poll_woken(&mut self, node: usize) {
        while let Some(task) = self.process(node).and_then(|process| lock(&process.woken).pop_first()) {
            self.poll(node, task);
        }
    }

    /// Answers a client.
    pub(super) fn serve(&mut self, node: usize, op: usize, call: Call) {
        self.spawn(node, Origin::Client(op), async move |desk| {
            let (reply, _) = lictor_api::dispatch::serve(&*desk, &call).await;
            End::Reply(answer::finish(reply, Host::facts(&*desk)))
        });
    }

    fn poll(&mut self, node: usize, number: u64) {
        let now = self.nodes[node].local_now(self.now);
        let unix_ms = self.nodes[node].unix_ms(self.now);
        let Some(process) = self.running(node) else { return };
        let Some(mut task) = process.tasks.remove(&number) else { return };
        process.desk.show(now, unix_ms, process);
        let polled = task.future.as_mut().poll(&mut Context::from_waker(&task.waker));
        let asked = process.desk.asked();
        let told = process.desk.told();
        let origin = task.origin;
        if polled.is_pending() {
            process.tasks.insert(number, task);
        }
        let outbox = process.desk.outbox.clone();
        self.send_frames(node, &outbox);
        for event in told {
            self.take(node, Lane::Probes, event);
        }
        for (id, ask) in asked {
            self.ask(node, number, id, ask);
        }
        if let std::task::Poll::Ready(end) = polled {
            self.end(node, origin, end);
        }
    }

    fn end(&mut self, node: usize, origin: Origin, end: End) {
        match (origin, end) {
            (Origin::Client(op), End::Reply(reply)) => self.client_answered(op, reply),
            (Origin::Remote(asker), End::Response(response)) => self.respond(node, asker, Ok(response)),
            (Origin::Remote(asker), End::Refusal(why)) => self.respond(node, asker, Err(Failed::Refused(why))),
            (_, End::Probe(number, result)) => self.probe_ended(number, result),
            (_, End::Event(event)) => {
                let event = match *event {
                    Event::Pushed { ticket, result } => {
                        Event::Pushed { ticket, result: bug::pushed(self.setup.bug, result) }
                    }
                    event => event,
                };
                self.take(node, Lane::Probes, event);
            }
            _ => {}
        }
    }

    /// Carries out a task's request.
    fn ask(&mut self, node: usize, task: u64, id: u64, ask: Ask) {
        let now = self.nodes[node].local_now(self.now);
        let awaited = match &ask {
            Ask::Write(..) | Ask::ReadIndex(_) | Ask::Act(..) => Awaited::Agent,
            Ask::Reach(index, _) => Awaited::Index(*index),
            Ask::Wait(..) => Awaited::Hub,
            Ask::Pause(_) => Awaited::Pause,
            Ask::Remote { to, .. } => self.remote(to.ip()),
        };
        let Some(process) = self.running(node) else { return };
        process.asks.insert(id, Asked { task, awaited, is_arriving: false });
        match ask {
            Ask::Write(command, deadline) => self.ask_agent(node, id, deadline, Event::Write { ticket: id, command }),
            Ask::ReadIndex(deadline) => self.ask_agent(node, id, deadline, Event::ReadIndex { ticket: id }),
            Ask::Act(Act::Join(names), deadline) => {
                self.ask_agent(node, id, deadline, Event::Join { addresses: self.resolve_hosts(&names), ticket: id });
            }
            Ask::Act(Act::JoinConfigured(names), deadline) => {
                self.nodes[node].join_rounds.push(self.now);
                self.ask_agent(
                    node,
                    id,
                    deadline,
                    Event::JoinConfigured { addresses: self.resolve_hosts(&names), ticket: id },
                );
            }
            Ask::Act(Act::JoinWan { names, .. }, deadline) => {
                let addresses = names.iter().filter_map(|name| name.parse().ok()).collect();
                self.ask_agent(node, id, deadline, Event::Wan(WanEvent::Join { addresses, ticket: id }));
            }
            Ask::Act(act, deadline) => self.ask_agent(node, id, deadline, Event::Act { ticket: id, act }),
            Ask::Reach(_, deadline) => self.due_at(node, id, deadline),
            Ask::Pause(span) => self.due_at(node, id, now + span),
            Ask::Wait(read, until) => match Waiter::of(&read, id, now) {
                Some(waiter) => self.tell_hub(node, Message::Wait(Waiter { deadline: until, ..waiter })),
                None => self.give(node, id, Given::Found(Err(Unheard::Stopped))),
            },
            Ask::Remote { to, request, timeout } => self.request(node, id, to, request, nanos(timeout)),
        }
    }

    fn resolve_hosts(&self, names: &[String]) -> Vec<std::net::SocketAddr> {
        let found =
            names.iter().flat_map(|name| self.hosts.get(name).into_iter().flatten().copied().chain(name.parse()));
        found.take(JOIN_ADDRESSES_MAX).collect()
    }

    fn ask_agent(&mut self, node: usize, id: u64, deadline: Instant, event: Event) {
        self.take(node, Lane::Calls, event);
        self.due_at(node, id, deadline);
    }

    fn due_at(&mut self, node: usize, id: u64, deadline: Instant) {
        let when = self.nodes[node].clock.when(deadline);
        self.at(when, node, Happening::Due { id });
    }

    /// Fails a request whose deadline has passed.
    pub(super) fn due(&mut self, node: usize, id: u64) {
        let Some(asked) = self.running(node).and_then(|process| process.asks.get(&id)) else { return };
        let given = match asked.awaited {
            Awaited::Agent => Given::Answer(Answer::Unknown),
            Awaited::Index(_) => Given::Reached(false),
            Awaited::Hub => Given::Found(Err(Unheard::Stopped)),
            Awaited::Pause => Given::Paused,
            Awaited::Remote { .. } => Given::Remote(Err(Failed::Lost)),
        };
        self.give(node, id, given);
    }

    /// Passes a result to the task that waits for it. A late one is dropped.
    pub(super) fn give(&mut self, node: usize, id: u64, given: Given) {
        let Some(process) = self.running(node) else { return };
        if process.asks.remove(&id).is_some() {
            process.desk.give(id, given);
            self.poll_woken(node);
        }
    }

    fn waiting(&mut self, node: usize, so: impl Fn(&Awaited) -> bool) -> Vec<u64> {
        let Some(process) = self.running(node) else { return Vec::new() };
        process.asks.iter().filter(|(_, asked)| so(&asked.awaited)).map(|(id, _)| *id).collect()
    }

    /// Wakes the tasks that wait for an index which the view has now reached.
    pub(super) fn applied(&mut self, node: usize) {
        let Some(applied) = self.running(node).map(|process| process.view.applied) else { return };
        for id in self.waiting(node, |awaited| matches!(awaited, Awaited::Index(index) if *index <= applied)) {
            self.give(node, id, Given::Reached(true));
        }
    }

    /// Wakes all pausing tasks after a change of leader or servers.
    pub(super) fn leadership_changed(&mut self, node: usize) {
        let Some(process) = self.running(node) else { return };
        process.desk.leadership_changed();
        for id in self.waiting(node, |awaited| *awaited == Awaited::Pause) {
            let wait = self.rng.below(MS / 10);
            self.at(self.now + wait, node, Happening::Due { id });
        }
    }

    /// The client of an operation gives up before it is answered.
    pub fn give_up(&mut self, op: usize) {
        let node = self.history[op].node;
        if self.history[op].ended.is_none() {
            self.client_lost(op);
            self.abandon(node, Origin::Client(op));
        }
    }

    /// Drops the task of a client or an agent that went away, and its pending requests.
    pub(super) fn abandon(&mut self, node: usize, origin: Origin) {
        let life = self.nodes[node].life;
        let Some(process) = self.running(node) else { return };
        let Some((&number, _)) = process.tasks.iter().find(|(_, task)| task.origin == origin) else { return };
        process.tasks.remove(&number);
        let asks: Vec<(u64, Asked)> = process.asks.extract_if(.., |_, asked| asked.task == number).collect();
        for (id, Asked { awaited, .. }) in asks {
            match awaited {
                Awaited::Hub => self.tell_hub(node, Message::Cancel(id)),
                Awaited::Remote { to, life: theirs } if to < self.nodes.len() => {
                    let way = self.net.way(&mut self.rng);
                    self.at_life(self.now + way, to, theirs, Happening::Abandoned(Asker { node, life, id }));
                }
                _ => {}
            }
        }
    }
}
