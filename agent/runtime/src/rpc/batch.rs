//! `/calls`: small calls that are ready at the same time share one HTTP/2 request, which costs more than most calls do.
//!
//! Each call is still authorized, served and answered on its own, as soon as it is done. One that a server does not serve
//! in a batch, such as a large read, had no effect and is sent again by itself. A batch is withdrawn once all its
//! callers have their responses or have gone away.

use super::client::{Candidate, Client};
use super::pool::Class;
use crate::body::{FrameReader, frame};
use crate::os::task;
use bytes::Bytes;
use lictor_api::rpc::{self, Answered, CALL_MAX, CALLS, Failed, Forwarded};
use lictor_base::sync::lock;
use lictor_core::unserved::Unserved;
use lictor_dispatch::host::unless;
use lictor_dispatch::port::MESSAGE_MAX;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;

/// Maximum number of calls in a batch.
pub(crate) const CALLS_MAX: usize = 32;
/// How often a batch in progress looks whether it still has a caller.
const ABANDON_INTERVAL: Duration = Duration::from_millis(100);

/// The calls that wait for the next batch to each server.
#[derive(Debug, Default)]
pub(super) struct PendingBatches(Mutex<HashMap<SocketAddr, Vec<PendingCall>>>);

#[derive(Debug)]
struct PendingCall {
    request: Bytes,
    timeout: Duration,
    response: oneshot::Sender<Result<Bytes, Failed>>,
}

impl PendingBatches {
    fn lock(&self) -> MutexGuard<'_, HashMap<SocketAddr, Vec<PendingCall>>> {
        lock(&self.0)
    }
}

impl Client {
    /// As [`Client::call`] for a call that does not block. While others are in progress, it joins a batch.
    pub(crate) async fn call_batched(
        self: &Arc<Self>,
        to: SocketAddr,
        forwarded: &Forwarded,
    ) -> Result<Answered, Failed> {
        let pooled = self.pool.get(to, Class::Short);
        let has_batches = pooled
            .get()
            .is_some_and(|connection| connection.as_ref().is_ok_and(|connection| connection.paths.serve(CALLS)));
        // The list of connections and this call hold two references.
        let is_busy = Arc::strong_count(&pooled) > 2;
        if has_batches
            && is_busy
            && forwarded.call.body.len() < MESSAGE_MAX
            && let request = rpc::encode(forwarded)
            && request.len() <= MESSAGE_MAX
        {
            match self.enqueue(to, request, Duration::from_millis(forwarded.budget_ms)).await {
                // Neither had an effect, and both may be due to the batch.
                Ok(Answered::Unserved(Unserved::Busy)) | Err(Failed::Refused(_)) => {}
                result => return result,
            }
        }
        drop(pooled);
        // Boxed, as most calls of a busy agent do not need it.
        Box::pin(self.call(to, forwarded, false)).await
    }

    async fn enqueue(self: &Arc<Self>, to: SocketAddr, request: Bytes, timeout: Duration) -> Result<Answered, Failed> {
        let (response, received) = oneshot::channel();
        let is_first = {
            let mut batches = self.batches.lock();
            let queue = batches.entry(to).or_default();
            queue.push(PendingCall { request, timeout, response });
            queue.len() == 1
        };
        if is_first {
            task::spawn(Arc::clone(self).flush(to));
        }
        let response = tokio::time::timeout(timeout, received).await.ok().and_then(Result::ok);
        rpc::decode_answered(&response.unwrap_or(Err(Failed::Lost))?).or(Err(Failed::Lost))
    }

    async fn flush(self: Arc<Self>, to: SocketAddr) {
        // Requests that have arrived already get their turn first.
        tokio::task::yield_now().await;
        let mut queue = self.batches.lock().remove(&to).unwrap_or_default();
        while queue.len() > CALLS_MAX {
            task::spawn(Arc::clone(&self).send_batch(to, queue.drain(..CALLS_MAX).collect()));
        }
        self.send_batch(to, queue).await;
    }

    /// A call that gets no response here counts as lost.
    async fn send_batch(self: Arc<Self>, to: SocketAddr, batch: Vec<PendingCall>) {
        let timeout = batch.iter().map(|call| call.timeout).max().unwrap_or_default();
        let body = Bytes::from(batch.iter().map(|call| frame(&call.request)).collect::<Vec<_>>().concat());
        let callers = &Mutex::new(Vec::from_iter(batch.into_iter().map(|call| Some(call.response))));
        let receive = |response| async move {
            let mut frames = FrameReader::new(response, CALL_MAX);
            while let Some(frame) = frames.next().await.or(Err(Failed::Lost))? {
                let caller = frame.first().and_then(|position| lock(callers).get_mut(usize::from(*position))?.take());
                let _ = caller.ok_or(Failed::Lost)?.send(Ok(frame.slice(1..)));
            }
            Ok(())
        };
        let abandoned = async {
            while lock(callers).iter().flatten().any(|caller| !caller.is_closed()) {
                tokio::time::sleep(ABANDON_INTERVAL).await;
            }
        };
        let requests: [Candidate<'_>; 1] = [(CALLS, &|| body.clone())];
        if let Some(Err(failed)) = unless(abandoned, self.exchange(to, Class::Short, &requests, timeout, receive)).await
        {
            for caller in lock(callers).drain(..).flatten() {
                let _ = caller.send(Err(failed.clone()));
            }
        }
    }
}
