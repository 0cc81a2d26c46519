//! `/calls`: small calls that are ready at the same time share one HTTP/2 request, which costs more than most calls do.
//!
//! Each call is still authorized, served and answered on its own, as soon as it is done. One that a server does not serve
//! in a batch, such as a large read, had no effect and is sent again by itself. A batch is withdrawn once all its
//! callers have their responses or have gone away.

use super::client::Client;
use super::pool::PooledConnection;
use crate::body::{FrameReader, push_frame};
use crate::os::task;
use bytes::Bytes;
use lictor_api::rpc::transport::{ConnectionKey, ConnectionKind, RpcError, RpcRequest, RpcResponse};
use lictor_api::rpc::{self, Answered, CALL_MAX, CALLS};
use lictor_base::sync::lock;
use lictor_core::unserved::Unserved;
use lictor_dispatch::host::unless;
use lictor_dispatch::port::MESSAGE_MAX;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::oneshot;

/// Maximum number of calls in a batch.
pub(crate) const CALLS_MAX: usize = 32;
/// How often a batch in progress checks whether any caller still waits for it.
const ABANDON_INTERVAL: Duration = Duration::from_millis(100);

static BUSY: LazyLock<Bytes> = LazyLock::new(|| rpc::encode(&Answered::Unserved(Unserved::Busy)));

/// The calls that wait for the next batch to each server.
#[derive(Debug, Default)]
pub(super) struct PendingBatches(Mutex<HashMap<SocketAddr, Vec<PendingCall>>>);

#[derive(Debug)]
struct PendingCall {
    request: Bytes,
    timeout: Duration,
    response: oneshot::Sender<Result<RpcResponse, RpcError>>,
}

impl PendingBatches {
    fn lock(&self) -> MutexGuard<'_, HashMap<SocketAddr, Vec<PendingCall>>> {
        lock(&self.0)
    }
}

impl Client {
    /// Sends a small call in a batch if its connection is busy. `None`: the call had no effect, and must be sent alone.
    pub(super) async fn try_batch(
        self: &Arc<Self>,
        pooled: &PooledConnection,
        request: &RpcRequest,
    ) -> Option<Result<RpcResponse, RpcError>> {
        let is_small_call =
            request.path == "/call" && request.to.kind == ConnectionKind::Bulk && request.body.len() <= MESSAGE_MAX;
        // The pool and this call hold two references, so any further one is another call in progress.
        let is_busy = Arc::strong_count(pooled) > 2;
        if !is_small_call || !is_busy || pooled.get()?.is_err() {
            return None;
        }
        match self.enqueue(request.to.server, request.body.clone(), request.timeout).await {
            // These refusals may apply only to batches, so let the caller send the call alone.
            Ok(RpcResponse { body: Ok(body), .. }) if body == *BUSY => None,
            Err(RpcError::Denied(_) | RpcError::Unserved(_)) => None,
            result => Some(result),
        }
    }

    async fn enqueue(
        self: &Arc<Self>,
        to: SocketAddr,
        request: Bytes,
        timeout: Duration,
    ) -> Result<RpcResponse, RpcError> {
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
        received.await.unwrap_or(Err(RpcError::Lost))
    }

    async fn flush(self: Arc<Self>, to: SocketAddr) {
        // Yield first, so that other requests that are ready can join the batch.
        tokio::task::yield_now().await;
        let mut queue = self.batches.lock().remove(&to).unwrap_or_default();
        while queue.len() > CALLS_MAX {
            task::spawn(Arc::clone(&self).send_batch(to, queue.drain(..CALLS_MAX).collect()));
        }
        self.send_batch(to, queue).await;
    }

    /// Sends a batch with the longest timeout of its calls. A call that gets no response counts as lost.
    async fn send_batch(self: Arc<Self>, to: SocketAddr, batch: Vec<PendingCall>) {
        let timeout = batch.iter().map(|call| call.timeout).max().unwrap_or_default();
        let mut body = Vec::with_capacity(batch.iter().map(|call| 4 + call.request.len()).sum());
        for call in &batch {
            push_frame(&mut body, &[&call.request]);
        }

        let callers = &Mutex::new(Vec::from_iter(batch.into_iter().map(|call| Some(call.response))));
        let receive = |RpcResponse { leader, retry_after, body }| async move {
            let mut frames = FrameReader::new(body?, CALL_MAX);
            while let Some(frame) = frames.next().await.or(Err(RpcError::Lost))? {
                let caller = frame.first().and_then(|position| lock(callers).get_mut(usize::from(*position))?.take());
                let caller = caller.ok_or(RpcError::Lost)?;
                let _ = caller.send(Ok(RpcResponse { leader, retry_after, body: Ok(frame.slice(1..)) }));
            }
            Ok(())
        };
        let abandoned = async {
            while lock(callers).iter().flatten().any(|caller| !caller.is_closed()) {
                tokio::time::sleep(ABANDON_INTERVAL).await;
            }
        };

        let to = ConnectionKey { server: to, kind: ConnectionKind::Bulk };
        let request = RpcRequest { to, path: CALLS, body: body.into(), timeout };
        if let Some(Err(failed)) = unless(abandoned, self.send(&self.pool.get(to), request, receive)).await {
            for caller in lock(callers).drain(..).flatten() {
                let _ = caller.send(Err(failed.clone()));
            }
        }
    }
}
