//! The stream of the agent's metrics (`agent/metrics/stream`): an indented JSON object for each complete interval. The
//! last complete interval is sent at once.
//!
//! Nothing waits for a client: a slow reader gets the newest interval, and misses others.

use crate::handle::Handle;
use bytes::Bytes;
use hyper::body::{Body, Frame};
use lictor_api::http::wire;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{self, Poll, ready};
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior};

/// How often the stream checks whether an interval has ended.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The stream for one client, as the body of a response.
#[derive(Debug)]
pub(crate) struct MetricsStream {
    handle: Arc<Handle>,
    ticks: Interval,
    /// The start of the last interval that was sent, in Unix ms.
    last_sent: Option<u64>,
}

impl MetricsStream {
    pub(crate) fn follow(handle: Arc<Handle>) -> Self {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self { handle, ticks, last_sent: None }
    }

    /// The last complete interval, unless it was sent already.
    fn next_report(&mut self) -> Option<Vec<u8>> {
        let handle = &*self.handle;
        let start_ms = handle.meter.complete().filter(|start_ms| self.last_sent != Some(*start_ms))?;
        self.last_sent = Some(start_ms);
        let report = handle.survey(|context| handle.meter.interval(context));
        Some(wire::shown(&wire::Metrics::of(&report, &handle.telemetry.load()), true))
    }
}

/// The last complete interval, as a text for people.
pub(crate) fn dump(handle: &Handle) -> String {
    wire::dump(&handle.survey(|context| handle.meter.interval(context)), &handle.telemetry.load())
}

impl Body for MetricsStream {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        loop {
            ready!(self.ticks.poll_tick(context));
            if let Some(text) = self.next_report() {
                return Poll::Ready(Some(Ok(Frame::data(text.into()))));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::meter::Metric;
    use crate::test_facts;
    use http_body_util::BodyExt as _;
    use lictor_core::view::LocalView;
    use serde_json::Value;

    #[tokio::test]
    async fn each_complete_interval_is_told_once() {
        let handle = Arc::new(Handle::new(Arc::new(test_facts()), Arc::new(LocalView::default())));
        let mut figures = MetricsStream::follow(Arc::clone(&handle));
        assert_eq!(figures.next_report(), None, "the first interval is not over");
        for (end, bytes) in [(10_000, 100.0), (20_000, 50.0)] {
            handle.meter.count(Metric::UdpSent, bytes as usize);
            handle.meter.turn(end);
            let frame = figures.frame().await.expect("it has no end").expect("it cannot fail");
            let text = frame.into_data().expect("no trailers");
            assert!(text.ends_with(b"}\n"), "objects stand one below the other");
            let object: Value = serde_json::from_slice(&text).expect("JSON");
            let counters = object["Counters"].as_array().expect("a list");
            let sent = counters.iter().find(|row| row["Name"] == "consul.memberlist.udp.sent").expect("a row");
            assert_eq!(sent["Sum"], bytes);
            assert_eq!(figures.next_report(), None, "told");
        }
    }
}
