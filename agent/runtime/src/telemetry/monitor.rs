//! Streams the log to clients as it is written (`agent/monitor`).
//!
//! Each listener has its own queue, bounded in bytes: one that reads slower than the log is written loses lines, and
//! learns how many. While there are no listeners, nothing is formatted.

use crate::console::format;
use bytes::Bytes;
use hyper::body::{Body, Frame};
use lictor_base::sync::lock;
use lictor_config::LogLevel;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;

/// How often queued lines are sent.
const FLUSH: Duration = Duration::from_millis(200);
/// Maximum number of bytes queued for one listener.
const QUEUE_MAX: usize = 256 << 10;
/// Maximum number of listeners.
const LISTENERS_MAX: usize = 64;

/// There are too many listeners already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{LISTENERS_MAX} clients are following this agent's log already; end one of them")]
pub struct TooManyListeners;

/// Sets the lowest log level that any listener wants; `None` when there are no listeners.
pub(crate) type LevelCallback = Box<dyn Fn(Option<LogLevel>) + Send + Sync>;

/// The clients that stream the log.
pub struct Monitor {
    listeners: Mutex<Vec<Arc<Listener>>>,
    set_level: LevelCallback,
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor").field("listeners", &self.lock().len()).finish()
    }
}

#[derive(Debug)]
struct Listener {
    level: LogLevel,
    json: bool,
    queue: Mutex<Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    lines: VecDeque<String>,
    bytes: usize,
    lost: u64,
}

impl Queue {
    fn push(&mut self, line: &str) {
        // After a loss nothing is queued until it was reported to the client, so the report stands exactly at the gap.
        if self.lost > 0 || self.bytes + line.len() > QUEUE_MAX {
            self.lost += 1;
            return;
        }
        self.bytes += line.len();
        self.lines.push_back(line.to_owned());
    }
}

impl Listener {
    /// All queued lines, and the number of lines lost after them.
    fn take(&self) -> String {
        let queue = std::mem::take(&mut *lock(&self.queue));
        let mut text = String::with_capacity(queue.bytes);
        text.extend(queue.lines);
        if queue.lost > 0 {
            let message =
                format!("{} lines of the log were lost here: this client reads slower than it is written", queue.lost);
            text += &format::own_line(self.json, &message);
        }
        text
    }
}

impl Monitor {
    pub(crate) fn new(set_level: LevelCallback) -> Arc<Self> {
        Arc::new(Self { listeners: Mutex::default(), set_level })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Listener>>> {
        lock(&self.listeners)
    }

    /// Streams the lines of this level and above, from now on.
    pub(crate) fn listen(self: &Arc<Self>, level: LogLevel, json: bool) -> Result<LogStream, TooManyListeners> {
        let listener = Arc::new(Listener { level, json, queue: Mutex::default() });
        let mut listeners = self.lock();
        if listeners.len() >= LISTENERS_MAX {
            return Err(TooManyListeners);
        }
        listeners.push(Arc::clone(&listener));
        (self.set_level)(lowest(&listeners));
        drop(listeners);
        let mut ticks = tokio::time::interval(FLUSH);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(LogStream { listener, monitor: Arc::clone(self), ticks })
    }

    fn remove(&self, listener: &Arc<Listener>) {
        let mut listeners = self.lock();
        listeners.retain(|other| !Arc::ptr_eq(other, listener));
        (self.set_level)(lowest(&listeners));
    }

    /// Queues a line for all listeners of its level. Each format is written at most once.
    fn publish(&self, level: LogLevel, write: impl Fn(bool) -> String) {
        let mut forms: [Option<String>; 2] = [None, None];
        for listener in self.lock().iter().filter(|listener| level >= listener.level) {
            let line = forms[usize::from(listener.json)].get_or_insert_with(|| write(listener.json));
            lock(&listener.queue).push(line);
        }
    }
}

fn lowest(listeners: &[Arc<Listener>]) -> Option<LogLevel> {
    listeners.iter().map(|listener| listener.level).min()
}

/// The stream of one listener, as the body of a response. Dropping it removes the listener.
#[derive(Debug)]
pub struct LogStream {
    listener: Arc<Listener>,
    monitor: Arc<Monitor>,
    ticks: Interval,
}

impl Drop for LogStream {
    fn drop(&mut self) {
        self.monitor.remove(&self.listener);
    }
}

impl Body for LogStream {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        loop {
            ready!(self.ticks.poll_tick(context));
            let text = self.listener.take();
            if !text.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(text.into()))));
            }
        }
    }
}

/// The monitor as a layer of the log.
pub(crate) struct MonitorLayer(pub(crate) Arc<Monitor>);

impl<S: Subscriber> Layer<S> for MonitorLayer {
    fn on_event(&self, event: &Event<'_>, _: tracing_subscriber::layer::Context<'_, S>) {
        self.0.publish(format::level(event), |json| format::line(event, json));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn monitor() -> (Arc<Monitor>, Arc<Mutex<Option<LogLevel>>>) {
        let tuned = Arc::new(Mutex::new(None));
        let told = Arc::clone(&tuned);
        (Monitor::new(Box::new(move |level| *told.lock().expect("no panic") = level)), tuned)
    }

    fn publish(monitor: &Monitor, level: LogLevel, text: &str) {
        monitor.publish(level, |json| format!("{}{text}\n", if json { "json " } else { "" }));
    }

    #[tokio::test]
    async fn each_listener_gets_his_levels_in_his_form() {
        let (monitor, tuned) = monitor();
        let loud = monitor.listen(LogLevel::Warn, false).expect("room");
        let all = monitor.listen(LogLevel::Debug, true).expect("room");
        assert_eq!(*tuned.lock().expect("no panic"), Some(LogLevel::Debug));
        publish(&monitor, LogLevel::Debug, "a");
        publish(&monitor, LogLevel::Error, "b");
        assert_eq!((loud.listener.take(), all.listener.take()), ("b\n".to_owned(), "json a\njson b\n".to_owned()));
        drop(all);
        assert_eq!(*tuned.lock().expect("no panic"), Some(LogLevel::Warn));
        drop(loud);
        assert_eq!(*tuned.lock().expect("no panic"), None, "without listeners nothing is formatted");
    }

    #[tokio::test]
    async fn a_slow_listener_loses_lines_and_is_told_how_many() {
        let (monitor, _) = monitor();
        let slow = monitor.listen(LogLevel::Info, false).expect("room");
        let line = "x".repeat(QUEUE_MAX / 4 - 1);
        for _ in 0..7 {
            publish(&monitor, LogLevel::Info, &line);
        }
        assert_eq!(slow.listener.queue.lock().expect("no panic").bytes, QUEUE_MAX);
        let text = slow.listener.take();
        assert!(text.len() < QUEUE_MAX + 200, "never more memory than that");
        let last = text.lines().last().unwrap_or_default();
        assert!(last.contains("[WARN]  agent.monitor: 3 lines of the log were lost"), "{last}");
        publish(&monitor, LogLevel::Info, "on it goes");
        assert_eq!(slow.listener.take(), "on it goes\n");
    }

    #[tokio::test]
    async fn listeners_are_bounded() {
        let (monitor, _) = monitor();
        let mut all: Vec<_> =
            (0..LISTENERS_MAX).map(|_| monitor.listen(LogLevel::Info, false).expect("room")).collect();
        assert_eq!(monitor.listen(LogLevel::Info, false).err(), Some(TooManyListeners));
        all.pop();
        assert!(monitor.listen(LogLevel::Info, false).is_ok());
    }
}
