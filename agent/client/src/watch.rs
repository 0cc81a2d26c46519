//! Repeated blocking queries. The caller builds each request, chooses its consistency mode, and handles errors.

use crate::{Agent, ClientError, Request, Response};
use lictor_base::backoff::Backoff;
use lictor_base::cursor::Cursor;
use lictor_base::rng::Rng;
use lictor_base::time::Instant;
use std::time::Duration;

/// After an outage or a restore, agents need about this long to register their instances again.
pub const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// A sequence of queries, each of which waits for a change since the one before.
pub struct Watch<A> {
    agent: A,
    cursor: Cursor,
    /// The last content hash. Queries for an agent's local service block on a hash instead of an index.
    hash: Option<String>,
    pub(crate) wait: &'static str,
    min_delay: Duration,
    recovery_end: Instant,
}

impl<A: Agent> Watch<A> {
    /// Creates a watch whose queries block for `wait`, which with jitter must stay below [`TIMEOUT`](crate::TIMEOUT).
    pub const fn new(agent: A, wait: &'static str, backoff: Backoff) -> Self {
        Self {
            agent,
            cursor: Cursor::new(backoff),
            hash: None,
            wait,
            min_delay: Duration::ZERO,
            recovery_end: Instant(0),
        }
    }

    /// Sends the next query when it is due. If the query or `decode` fails, the following query does not block.
    pub async fn next<T>(
        &mut self,
        request: Request,
        decode: impl FnOnce(Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        if !self.delay().is_zero() {
            self.agent.sleep(self.delay()).await;
        }
        self.min_delay = Duration::ZERO;
        let request = match (self.cursor.index(), &self.hash) {
            (Some(_), Some(hash)) => request.query("hash", hash).query("wait", self.wait),
            (Some(index), None) => request.query("index", index).query("wait", self.wait),
            (None, _) => request,
        };
        let result = self.agent.send(request).await;
        self.record(result, decode)
    }

    /// Decodes the result of a query that the caller has sent itself, and updates the watch as [`Self::next`] does.
    pub fn record<T>(
        &mut self,
        result: Result<Response, ClientError>,
        decode: impl FnOnce(Response) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let result = result.and_then(|response| {
            self.hash = response.header("x-consul-contenthash").map(str::to_owned);
            // Hashes have no order, so a hash-based query gives the cursor a constant index.
            let index = if self.hash.is_some() { Some(1) } else { response.index() };
            decode(response).inspect(|_| self.set_index(index))
        });
        result.inspect_err(|_| self.cursor.fail(&mut Rng::new(self.agent.now().0)))
    }

    pub const fn agent(&self) -> &A {
        &self.agent
    }

    /// The index that the next query blocks on.
    pub const fn index(&self) -> Option<u64> {
        self.cursor.index()
    }

    /// Sets the index that the next query blocks on. With `None`, that query does not block.
    pub fn set_index(&mut self, index: Option<u64>) {
        if self.cursor.advance(index) {
            self.recovery_end = self.agent.now() + RECOVERY_TIME;
        }
    }

    /// The time until the next query.
    pub fn delay(&self) -> Duration {
        self.cursor.delay().max(self.min_delay)
    }

    /// Delays the next query by at least this time.
    pub fn postpone(&mut self, delay: Duration) {
        self.min_delay = self.min_delay.max(delay);
    }

    /// Whether an outage or a restore ended within [`RECOVERY_TIME`], so that an empty list must be ignored. If so, the
    /// next query does not block.
    pub fn retry_if_recovering(&mut self) -> bool {
        let is_recovering = self.agent.now() < self.recovery_end;
        if is_recovering {
            self.set_index(None);
        }
        is_recovering
    }

    pub const fn end_recovery(&mut self) {
        self.recovery_end = Instant(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::cell::{Cell, RefCell};
    use std::collections::VecDeque;

    /// Responds with one status, index and body after the other. Its clock advances only by sleeping.
    #[derive(Default)]
    struct Script {
        responses: RefCell<VecDeque<(u16, u64, &'static str)>>,
        queries: RefCell<Vec<String>>,
        now: Cell<Instant>,
    }

    impl Script {
        fn new(responses: impl Into<VecDeque<(u16, u64, &'static str)>>) -> Self {
            Self { responses: RefCell::new(responses.into()), ..Self::default() }
        }
    }

    impl Agent for Script {
        async fn send(&self, request: Request) -> Result<Response, ClientError> {
            let query = Vec::from_iter(request.query.iter().map(|(key, value)| format!("{key}={value}")));
            self.queries.borrow_mut().push(query.join(" "));
            let (status, index, body) = self.responses.borrow_mut().pop_front().unwrap();
            Ok(Response::new(status, http::HeaderMap::new(), body).with_header("x-consul-index", &index.to_string()))
        }

        fn now(&self) -> Instant {
            self.now.get()
        }

        async fn sleep(&self, span: Duration) {
            self.now.set(self.now() + span);
        }
    }

    #[test]
    fn a_query_blocks_on_the_last_index_except_after_an_error() {
        let script =
            Script::new([(200, 9, "1"), (200, 2, "1"), (429, 0, ""), (200, 3, "{"), (200, 4, "1"), (200, 4, "1")]);
        let mut watch = Watch::new(&script, "5s", Backoff::new(RECOVERY_TIME, RECOVERY_TIME));
        let mut next = || watch.next(Request::get("/"), |response| response.success()?.json::<u8>()).now_or_never();
        assert_eq!([(); 6].map(|()| next().unwrap().is_ok()), [true, true, false, false, true, true]);
        assert_eq!(script.queries.take(), ["", "index=9 wait=5s", "index=2 wait=5s", "", "", "index=4 wait=5s"]);
        assert!(script.now() >= Instant(0) + RECOVERY_TIME, "each error causes a backoff");
    }

    #[test]
    fn an_empty_list_is_polled_for_a_limited_time_after_a_restore() {
        let script = Script::new([]);
        let mut watch = Watch::new(&script, "5s", Backoff::new(RECOVERY_TIME, RECOVERY_TIME));
        watch.set_index(Some(9));
        assert!(!watch.retry_if_recovering());
        watch.set_index(Some(2));
        assert!(watch.retry_if_recovering() && watch.index().is_none());
        script.sleep(RECOVERY_TIME).now_or_never();
        assert!(!watch.retry_if_recovering());
    }
}
