//! The thread that runs the hub, where blocking queries wait for changes, and the handle to that thread.

use crate::handle::Handle;
use crate::limits::budget::Budget;
use crate::os::clock;
use crate::telemetry::meter::{Meter, Metric};
use arc_swap::ArcSwapOption;
use lictor_api::call::Read;
use lictor_api::hub::{self, Counters, Evaluated, Evaluation, Found, Full, Thresholds, Unheard, WaitId, Waiter};
use lictor_base::time::Instant;
use lictor_catalog::Touched;
use lictor_core::view::{LocalView, View};
use lictor_dispatch::forward::leadership_differs;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, Thread};
use std::time::Duration;
use tokio::sync::oneshot;

/// How long the thread sleeps between views while no read waits. Otherwise every write would wake it.
const IDLE_DELAY: Duration = Duration::from_millis(10);

type ResultSender = oneshot::Sender<Result<Found, Full>>;

enum Message {
    Wait(Waiter, ResultSender),
    Cancel(WaitId),
    /// A newer view, what has changed in it, and when it was published.
    Published(Arc<View>, Touched, Instant),
    Local(Arc<LocalView>),
    Evaluated(Box<Evaluated>),
    Stop,
}

/// Passes views with unchanged content to the hub's thread without waking it. An idle server publishes ten a second.
#[derive(Debug, Default)]
struct Renewals {
    /// The view of the last message that the thread has handled.
    handled: ArcSwapOption<View>,
    /// A later view with the same content as `handled`, which the thread takes when it next wakes.
    pending: ArcSwapOption<View>,
}

/// The handle to the hub's thread.
#[derive(Debug)]
pub struct Hub {
    messages: mpsc::Sender<Message>,
    renewals: Arc<Renewals>,
    ids: AtomicU64,
    /// The hub's thread, which is unparked for messages that must not wait for the end of an [`IDLE_DELAY`].
    thread: Thread,
}

impl Hub {
    /// Starts the thread. Large results are evaluated on the current tokio runtime's blocking threads, if there is one.
    ///
    /// # Errors
    /// If the thread cannot be created.
    pub(crate) fn start(datacenter: String, handle: Arc<Handle>) -> std::io::Result<Arc<Self>> {
        let (messages, received) = mpsc::channel();
        // Send the first local view, which has the registrations from disk: later ones are sent only if they differ.
        let _ = messages.send(Message::Local(handle.local.load_full()));

        let runtime = tokio::runtime::Handle::try_current().ok();
        let workers = runtime.map(|runtime| Workers {
            runtime,
            read_budget: Budget::default(),
            update_budget: Budget::default(),
            results: messages.clone(),
        });

        let renewals = Arc::<Renewals>::default();
        let thread = thread::Builder::new().name("hub".to_owned()).spawn({
            let renewals = Arc::clone(&renewals);
            move || run(received, &renewals, datacenter, &handle, workers)
        })?;
        Ok(Arc::new(Self { messages, renewals, ids: AtomicU64::new(1), thread: thread.thread().clone() }))
    }

    /// Waits until the read's index is passed, or until `deadline`.
    pub(crate) async fn wait(&self, read: &Read, deadline: Instant) -> Result<Found, Unheard> {
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        let Some(waiter) = Waiter::of(read, id, clock::now()) else { return Err(Unheard::Full(Full)) };
        let (sender, found) = oneshot::channel();
        let guard = CancelOnDrop { hub: self, id };
        let _ = self.messages.send(Message::Wait(Waiter { deadline, ..waiter }, sender));
        self.thread.unpark();
        let found = found.await;
        guard.disarm();
        match found {
            Ok(found) => found.map_err(Unheard::Full),
            Err(_gone) => Err(Unheard::Stopped),
        }
    }

    /// Passes a newer view to the hub.
    pub(crate) fn published(&self, view: Arc<View>, touched: Touched) {
        let now = clock::now();
        let has_same_content =
            |handled: &Arc<View>| handled.applied == view.applied && !leadership_differs(handled, &view);
        let is_renewal = !touched.all && self.renewals.handled.load().as_ref().is_some_and(has_same_content);
        // An outdated view must wake the thread, since the hub then releases its waiting reads.
        if is_renewal && touched.watches.is_empty() && !view.is_outdated(now) {
            self.renewals.pending.store(Some(view));
        } else {
            let _ = self.messages.send(Message::Published(view, touched, now));
        }
    }

    /// Passes a newer local view to the hub.
    pub(crate) fn told(&self, local: Arc<LocalView>) {
        let _ = self.messages.send(Message::Local(local));
        self.thread.unpark();
    }

    pub(crate) fn stop(&self) {
        let _ = self.messages.send(Message::Stop);
    }
}

/// Stops the thread explicitly: it holds a sender itself, so its queue never closes.
impl Drop for Hub {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Evaluates large reads for the hub on blocking threads. The hub limits how many run at once.
struct Workers {
    runtime: tokio::runtime::Handle,
    read_budget: Budget,
    update_budget: Budget,
    results: mpsc::Sender<Message>,
}

impl Workers {
    fn start(&self, evaluation: Evaluation) {
        let budget = if evaluation.is_update() { &self.update_budget } else { &self.read_budget };
        let budget = budget.clone();
        let results = self.results.clone();
        self.runtime.spawn(async move {
            let reservation = budget.reserve(evaluation.reservation()).await;
            tokio::task::spawn_blocking(move || {
                let mut evaluated = evaluation.run();
                evaluated.wrap_body(|body| reservation.cover(body));
                let _ = results.send(Message::Evaluated(Box::new(evaluated)));
            });
        });
    }
}

/// Removes a waiting read when its caller goes away.
struct CancelOnDrop<'a> {
    hub: &'a Hub,
    id: WaitId,
}

impl CancelOnDrop<'_> {
    /// The response has arrived: there is nothing to remove.
    fn disarm(mut self) {
        self.id = 0;
    }
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if self.id == 0 {
            return;
        }
        let _ = self.hub.messages.send(Message::Cancel(self.id));
    }
}

/// Incoming messages in order. Consecutive views are merged into one: a hub that is slower than the log looks only at
/// the newest state, instead of falling behind.
struct Inbox {
    messages: mpsc::Receiver<Message>,
    next: Option<Message>,
}

impl Inbox {
    fn take(&mut self, timeout: Duration) -> Result<Message, RecvTimeoutError> {
        let mut first = match self.next.take() {
            Some(message) => message,
            None => self.messages.recv_timeout(timeout)?,
        };
        while let Message::Published(view, touched, _) = &mut first {
            match self.messages.try_recv() {
                Ok(Message::Published(newer, more, _)) => {
                    *view = newer;
                    touched.merge(more);
                }
                next => {
                    self.next = next.ok();
                    break;
                }
            }
        }
        Ok(first)
    }
}

fn run(
    messages: mpsc::Receiver<Message>,
    renewals: &Renewals,
    datacenter: String,
    handle: &Handle,
    workers: Option<Workers>,
) {
    let mut inbox = Inbox { messages, next: None };
    let mut hub = match workers {
        Some(_) => hub::Hub::offloading(datacenter, Arc::default(), Thresholds::DEFAULT),
        None => hub::Hub::new(datacenter, Arc::default()),
    };
    let mut waiters: HashMap<WaitId, ResultSender> = HashMap::new();
    let mut answers = Vec::new();

    loop {
        let timeout = hub.deadline().map_or(Duration::from_secs(60), |deadline| deadline.since(clock::now()));
        let message = inbox.take(timeout);
        // After a view, the inbox has looked ahead. If it found nothing, parking is safe: urgent messages unpark.
        let is_drained = matches!(message, Ok(Message::Published(..))) && inbox.next.is_none();
        let was_idle = waiters.is_empty();

        if renewals.pending.load().is_some()
            && let Some(view) = renewals.pending.swap(None)
        {
            hub.published(view, &Touched::default(), &mut answers);
        }

        match message {
            Ok(Message::Wait(waiter, sender)) => {
                let id = waiter.id;
                match hub.wait(waiter, &mut answers) {
                    Ok(()) => {
                        waiters.insert(id, sender);
                    }
                    Err(full) => {
                        let _ = sender.send(Err(full));
                    }
                }
            }
            Ok(Message::Cancel(id)) => {
                hub.cancel(id);
                waiters.remove(&id);
            }
            Ok(Message::Published(view, touched, since)) => {
                renewals.handled.store(Some(Arc::clone(&view)));
                hub.published(view, &touched, &mut answers);
                if !answers.is_empty() {
                    handle.meter.took_each(Metric::ToWatchers, answers.len(), clock::now().since(since));
                }
            }
            Ok(Message::Local(local)) => {
                handle.publish_if_newer(&local);
                hub.told(local, &mut answers);
            }
            Ok(Message::Evaluated(evaluated)) => hub.evaluated(*evaluated, &mut answers),
            Err(RecvTimeoutError::Timeout) => {}
            Ok(Message::Stop) | Err(RecvTimeoutError::Disconnected) => return,
        }

        hub.timer(clock::now(), &mut answers);
        while let Some((workers, evaluation)) = workers.as_ref().zip(hub.next_evaluation()) {
            workers.start(evaluation);
        }
        count(&handle.meter, std::mem::take(&mut hub.counters));

        for (id, found) in answers.drain(..) {
            if let Some(sender) = waiters.remove(&id) {
                let _ = sender.send(Ok(found));
            }
        }

        if is_drained && was_idle {
            thread::park_timeout(IDLE_DELAY);
        }
    }
}

fn count(meter: &Meter, counters: Counters) {
    let Counters { evaluations, encodes, answers } = counters;
    for (metric, times) in
        [(Metric::HubEvaluation, evaluations), (Metric::HubEncode, encodes), (Metric::HubAnswer, answers)]
    {
        if times > 0 {
            meter.count_each(metric, times);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lictor_catalog::{Index, Watch};

    fn batch(index: u64, key: &str) -> Message {
        let view = Arc::new(View { applied: Index(index), ..View::default() });
        Message::Published(view, Touched { all: false, watches: vec![Watch::Key(key.into())] }, Instant(0))
    }

    #[test]
    fn batches_that_wait_are_one_with_the_newest_view_and_nothing_overtakes_them() {
        let (sender, messages) = mpsc::channel();
        for message in [batch(1, "b"), batch(2, "a"), batch(3, "b"), Message::Cancel(7), batch(4, "c"), Message::Stop] {
            sender.send(message).expect("it is open");
        }
        let mut inbox = Inbox { messages, next: None };
        let mut told = Vec::new();
        for _ in 0..4 {
            told.push(match inbox.take(Duration::ZERO) {
                Ok(Message::Published(view, touched, _)) => format!("{} {:?}", view.applied.0, touched.watches),
                Ok(Message::Cancel(id)) => format!("cancel {id}"),
                Ok(Message::Stop) => "stop".to_owned(),
                _ => "something else".to_owned(),
            });
        }
        assert_eq!(told, ["3 [Key(\"a\"), Key(\"b\")]", "cancel 7", "4 [Key(\"c\")]", "stop"]);
    }
}
