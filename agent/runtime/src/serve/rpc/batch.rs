//! Serves the calls of a batch.

use super::{BODY_TIMEOUT, Connection};
use crate::body::channel::ChannelBody;
use crate::body::slices::SlicedBody;
use crate::body::{BodyError, FrameReader, push_frame};
use crate::os::task;
use crate::rpc::batch::CALLS_MAX;
use bytes::Bytes;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use http_body_util::Either;
use hyper::body::Incoming;
use lictor_api::rpc::{Answered, Message};
use lictor_core::unserved::Unserved;
use lictor_dispatch::port::{MESSAGE_MAX, PortError, Unary};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

/// Serves a batch of calls. Returns the body of the response once the first call is done.
pub(super) async fn serve(
    body: Incoming,
    connection: &Arc<Connection>,
) -> Result<Either<SlicedBody, ChannelBody>, PortError> {
    // Permits for a full batch are taken before the body is read, since they also bound its memory. The excess is returned.
    let mut permits =
        Arc::clone(&connection.batched).try_acquire_many_owned(CALLS_MAX as u32).or(Err(Unserved::Busy))?;
    let requests = tokio::time::timeout(BODY_TIMEOUT, read(body)).await.or(Err(BodyError::Broken))??;
    drop(permits.split(CALLS_MAX - requests.len()));

    let call = |(request, position)| respond(Arc::clone(connection), position, request);
    let mut calls: FuturesUnordered<_> = requests.into_iter().zip(0..).map(call).collect();
    let first = next_responses(&mut calls, &mut permits).await.unwrap_or_default();
    if calls.is_empty() {
        return Ok(Either::Left(first.into()));
    }

    let (sender, queue) = mpsc::channel(CALLS_MAX);
    task::spawn(async move {
        let rest = async {
            while let Some(frames) = next_responses(&mut calls, &mut permits).await {
                let _ = sender.send(Ok(Some(frames))).await;
            }
            let _ = sender.send(Ok(None)).await;
        };
        tokio::select! {
            () = rest => {}
            () = sender.closed() => {}
        }
    });
    Ok(Either::Right(ChannelBody::fed(queue).after(first)))
}

async fn read(body: Incoming) -> Result<Vec<Bytes>, BodyError> {
    let mut frames = FrameReader::new(body, MESSAGE_MAX);
    let mut requests = Vec::new();
    while let Some(request) = frames.next().await? {
        if requests.len() == CALLS_MAX {
            return Err(BodyError::TooLong);
        }
        requests.push(request);
    }
    Ok(requests)
}

/// Serves one call, and returns its response frame. Any error becomes `Busy`, so the client repeats the call alone.
async fn respond(connection: Arc<Connection>, position: u8, request: Bytes) -> Bytes {
    let served = connection.serve(Unary::BatchedCall, request).await;
    let Message([head, body]) = served.unwrap_or_else(|_| Answered::Unserved(Unserved::Busy).into());
    let mut frame = Vec::new();
    push_frame(&mut frame, &[&[position], &head, &body]);
    frame.into()
}

/// Waits for a call, and returns the frames of all that are done. `None` if none is left.
async fn next_responses(
    calls: &mut FuturesUnordered<impl Future<Output = Bytes>>,
    permits: &mut OwnedSemaphorePermit,
) -> Option<Bytes> {
    let open = calls.len();
    let mut frames = Vec::from(calls.next().await?);
    while let Some(frame) = calls.next().now_or_never().flatten() {
        frames.extend_from_slice(&frame);
    }
    Some(Bytes::from_owner(Responses { frames, _permits: permits.split(open - calls.len()) }))
}

/// Response frames that hold their calls' permits until they are sent, so that unread responses cannot pile up.
struct Responses {
    frames: Vec<u8>,
    _permits: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for Responses {
    fn as_ref(&self) -> &[u8] {
        &self.frames
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::Semaphore;

    #[tokio::test]
    async fn a_call_keeps_its_room_until_its_response_is_sent() {
        let batched = Arc::new(Semaphore::new(3));
        let mut permits = Arc::clone(&batched).try_acquire_many_owned(3).unwrap();
        let call = async |is_done| if is_done { Bytes::from_static(b"x") } else { std::future::pending().await };
        let mut calls = [true, false, true].into_iter().map(call).collect();
        let frames = next_responses(&mut calls, &mut permits).await.unwrap();
        assert_eq!((&frames[..], batched.available_permits()), (&b"xx"[..], 0));
        drop(frames);
        assert_eq!(batched.available_permits(), 2);
    }
}
