//! Limits the use of one resource, and chooses among the requests that wait for it.

use super::fair_queue::{FairQueue, Order};
use super::statistics::WaitEnd;
use super::{Class, Requester, Shared};
use lictor_base::sync::lock;
use lictor_base::time::Instant;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::Duration;

/// Maximum number of waiting requests of one class (`QUEUE_MAX`), and of one requester in it (`REQUESTER_MAX`).
const QUEUE_MAX: usize = 65_536;
pub(super) const REQUESTER_MAX: usize = QUEUE_MAX / 4;
/// How long a class serves its newest requests first after one was refused or abandoned. The clients of the oldest
/// would give up before their responses arrive.
const NEWEST_FIRST_FOR: Duration = Duration::from_secs(1);
/// Maximum time, from its start, for which work keeps using capacity although its caller has gone.
const ORPHAN_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Gate {
    state: Mutex<State>,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct State {
    capacity: usize,
    /// The units in use. The last admitted request may take this beyond `capacity`.
    used: usize,
    queues: [ClassQueue; Class::ALL.len()],
    /// The `ClassQueue::position` of the class that was served last.
    position: u64,
    /// The requests that have queued, by ID. Each stays until its `Ticket` is dropped.
    waiters: BTreeMap<u64, Waiter>,
    last_id: u64,
    /// Work that goes on without its caller: when it began, and its cost.
    orphans: Vec<(Instant, usize)>,
}

#[derive(Debug, Default)]
struct ClassQueue {
    waiting: FairQueue<Requester>,
    /// Stride scheduling: the class with the lowest position is served next, and moves on by its stride.
    position: u64,
    /// Whether a request was given up or refused since the last sweep.
    has_lost: bool,
    newest_first_until: Instant,
}

#[derive(Debug)]
struct Waiter {
    class: Class,
    requester: Requester,
    cost: usize,
    since: Instant,
    deadline: Instant,
    waker: Option<Waker>,
    /// Whether the request was admitted or refused; `None` while it waits.
    is_admitted: Option<bool>,
}

impl Waiter {
    fn decide(&mut self, is_admitted: bool) {
        self.is_admitted = Some(is_admitted);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl State {
    fn is_waited_for(&self) -> bool {
        self.queues.iter().any(|queue| queue.waiting.len() > 0)
    }

    fn is_half_used(&self) -> bool {
        self.used >= self.capacity / 2
    }

    fn admit_waiters(&mut self) {
        while self.used < self.capacity {
            let waiting = self.queues.iter_mut().filter(|queue| queue.waiting.len() > 0);
            let Some(queue) = waiting.min_by_key(|queue| queue.position) else { return };
            let Some(waiter) = queue.waiting.pop().and_then(|id| self.waiters.get_mut(&id)) else { return };
            self.position = queue.position;
            queue.position += waiter.class.stride();
            self.used += waiter.cost;
            waiter.decide(true);
        }
    }

    fn release(&mut self, cost: usize) {
        self.used = self.used.saturating_sub(cost);
        self.admit_waiters();
    }

    fn take_orphans(&mut self, is_done: impl Fn(Instant) -> bool) -> usize {
        self.orphans.extract_if(.., |(begun, _)| is_done(*begun)).map(|(_, cost)| cost).sum()
    }
}

impl Gate {
    pub(super) fn new(capacity: usize, shared: &Arc<Shared>) -> Self {
        Self { state: Mutex::new(State { capacity, ..State::default() }), shared: Arc::clone(shared) }
    }

    /// A gate outside [`Admission`](super::Admission). It is not swept, so its callers limit their own waits.
    pub(crate) fn standalone(capacity: usize) -> Self {
        Self::new(capacity, &Arc::default())
    }

    pub(crate) fn set_capacity(&self, capacity: usize) {
        let mut state = lock(&self.state);
        state.capacity = capacity;
        state.admit_waiters();
    }

    /// Takes `cost` units if that needs no wait.
    pub(crate) fn try_enter(&self, class: Class, cost: usize) -> bool {
        let mut state = lock(&self.state);
        let has_room = match class {
            // Health requests may use twice the capacity, so that they need not wait for other work to end.
            Class::Health => state.queues[class as usize].waiting.len() == 0 && state.used / 2 < state.capacity,
            _ => state.used < state.capacity,
        };
        if has_room {
            let was_half_used = state.is_half_used();
            state.used = state.used.saturating_add(cost);
            if !was_half_used && state.is_half_used() {
                self.wake_admission_task();
            }
        }
        has_room
    }

    /// Waits for `cost` units, and returns whether it got them. A request whose future is dropped leaves the queue.
    pub(crate) async fn enter(
        &self,
        class: Class,
        cost: usize,
        requester: Requester,
        deadline: Instant,
        now: impl Fn() -> Instant,
    ) -> bool {
        let since = now();
        let deadline = deadline.min(since + class.wait_max());
        let id = self.enqueue(Waiter { class, requester, cost, since, deadline, waker: None, is_admitted: None });
        let ticket = Ticket { gate: self, id, now, has_seen_decision: false };
        ticket.decision().await
    }

    fn enqueue(&self, mut waiter: Waiter) -> u64 {
        let state = &mut *lock(&self.state);
        if !state.is_waited_for() {
            self.wake_admission_task();
        }
        state.last_id += 1;
        let queue = &mut state.queues[waiter.class as usize];
        if queue.waiting.len() >= QUEUE_MAX || queue.waiting.len_of(&waiter.requester) >= REQUESTER_MAX {
            waiter.decide(false);
        } else {
            // A class saves up no turns while it is idle.
            queue.position = queue.position.max(state.position);
            queue.waiting.push(&waiter.requester, state.last_id);
        }
        state.waiters.insert(state.last_id, waiter);
        // Units may have been returned since `try_enter`.
        state.admit_waiters();
        state.last_id
    }

    fn wake_admission_task(&self) {
        self.shared.attention.notify_waiters();
    }

    /// A guard for `cost` units that were taken at `begun`. Dropping it releases them.
    pub(crate) const fn permit(&self, cost: usize, begun: Instant) -> Permit<'_> {
        Permit { gate: self, cost, begun, outlives_caller: false }
    }

    pub(crate) fn is_waited_for(&self) -> bool {
        lock(&self.state).is_waited_for()
    }

    pub(crate) fn is_half_used(&self) -> bool {
        lock(&self.state).is_half_used()
    }

    /// Releases all units and sets a new capacity. For a gate whose requests hold no permits.
    pub(crate) fn begin_round(&self, capacity: usize) {
        let mut state = lock(&self.state);
        state.capacity = capacity;
        state.release(usize::MAX);
    }

    /// Refuses the requests that have waited too long, and chooses the order of each class.
    pub(crate) fn sweep(&self, now: Instant) {
        let state = &mut *lock(&self.state);
        for (id, waiter) in &mut state.waiters {
            if waiter.is_admitted.is_none() && now >= waiter.deadline {
                let queue = &mut state.queues[waiter.class as usize];
                queue.waiting.remove(&waiter.requester, *id);
                queue.has_lost = true;
                waiter.decide(false);
            }
        }
        for queue in &mut state.queues {
            if std::mem::take(&mut queue.has_lost) {
                queue.newest_first_until = now + NEWEST_FIRST_FOR;
            }
            queue.waiting.order = if now < queue.newest_first_until { Order::NewestFirst } else { Order::OldestFirst };
        }
        let cost = state.take_orphans(|begun| now.since(begun) >= ORPHAN_AGE_MAX);
        state.release(cost);
    }
}

/// A request's entry in a gate's queue. Dropping it leaves the queue, and records how the wait ended.
struct Ticket<'a, F: Fn() -> Instant> {
    gate: &'a Gate,
    id: u64,
    now: F,
    has_seen_decision: bool,
}

impl<F: Fn() -> Instant> Ticket<'_, F> {
    /// Whether the request is admitted.
    async fn decision(mut self) -> bool {
        let Self { gate, id, .. } = self;
        let is_admitted = poll_fn(|context| {
            let mut state = lock(&gate.state);
            let Some(waiter) = state.waiters.get_mut(&id) else { return Poll::Ready(false) };
            waiter.waker = Some(context.waker().clone());
            waiter.is_admitted.map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        self.has_seen_decision = true;
        is_admitted
    }
}

impl<F: Fn() -> Instant> Drop for Ticket<'_, F> {
    fn drop(&mut self) {
        let mut state = lock(&self.gate.state);
        let Some(Waiter { class, requester, cost, since, is_admitted, .. }) = state.waiters.remove(&self.id) else {
            return;
        };

        let end = match (is_admitted, self.has_seen_decision) {
            (Some(true), true) => WaitEnd::Admitted,
            (Some(true), false) => {
                state.release(cost);
                WaitEnd::Abandoned
            }
            (Some(false), _) => WaitEnd::Refused,
            (None, _) => {
                let queue = &mut state.queues[class as usize];
                queue.waiting.remove(&requester, self.id);
                queue.has_lost = true;
                WaitEnd::Abandoned
            }
        };
        drop(state);

        let now = (self.now)();
        lock(&self.gate.shared.statistics).record(class, requester, end, now.since(since), now);
    }
}

/// Units of a gate that are in use.
pub(crate) struct Permit<'a> {
    gate: &'a Gate,
    cost: usize,
    begun: Instant,
    outlives_caller: bool,
}

impl Permit<'_> {
    /// Holds the permit during work that cannot be cancelled and ends in order, as writes do. If the caller goes away,
    /// the units stay in use until later work has ended. Otherwise impatient callers could start unlimited work.
    pub(crate) async fn cover<T>(mut self, work: impl Future<Output = T>) -> T {
        self.outlives_caller = true;
        let output = work.await;
        self.outlives_caller = false;
        output
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.gate.state);
        if self.outlives_caller {
            state.orphans.push((self.begun, self.cost));
        } else {
            let earlier = state.take_orphans(|begun| begun <= self.begun);
            state.release(self.cost + earlier);
        }
    }
}
