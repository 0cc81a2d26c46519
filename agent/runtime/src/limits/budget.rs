//! Limits the memory of large responses that are in progress. A response that does not fit waits for its turn.

use crate::os::task;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// Maximum size of the responses in progress, in bytes. A larger one is served alone.
const BYTES_MAX: u32 = 112 << 20;
/// Maximum time that an unsent response holds its reservation, so that a client that does not read blocks no others.
const HOLD_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(crate) struct Budget(Arc<Semaphore>);

/// Memory that is reserved for one response.
pub(crate) struct Reservation(Option<OwnedSemaphorePermit>);

impl Default for Budget {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(BYTES_MAX as usize)))
    }
}

impl Budget {
    /// Waits for memory, in order of arrival. Zero bytes never wait.
    pub(crate) async fn reserve(&self, bytes: usize) -> Reservation {
        if bytes == 0 {
            return Reservation(None);
        }
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(BYTES_MAX);
        Reservation(Arc::clone(&self.0).acquire_many_owned(bytes).await.ok())
    }
}

impl Reservation {
    /// Ties the reservation to `body`, which holds as much of it as its size until its last clone is dropped.
    pub(crate) fn cover(self, body: Bytes) -> Bytes {
        let Some(permit) = self.0.and_then(|mut all| all.split(body.len().min(all.num_permits()))) else { return body };
        let (alive, dropped) = oneshot::channel();
        task::spawn(async move {
            let _ = tokio::time::timeout(HOLD_MAX, dropped).await;
            drop(permit);
        });
        Bytes::from_owner(CoveredBody { body, _alive: alive })
    }
}

struct CoveredBody {
    body: Bytes,
    /// Dropping this releases the reservation. It is declared after `body`, which must be freed first.
    _alive: oneshot::Sender<()>,
}

impl AsRef<[u8]> for CoveredBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_response_keeps_its_real_size_until_its_last_slice_is_dropped() {
        let budget = Budget::default();
        let used = || BYTES_MAX as usize - budget.0.available_permits();
        let reservation = budget.reserve(usize::MAX).await;
        assert_eq!(used(), BYTES_MAX as usize);
        budget.reserve(0).await;
        let slice = reservation.cover(vec![7; 100].into()).slice(..10);
        tokio::task::yield_now().await;
        assert_eq!((used(), &slice[..]), (100, &[7; 10][..]));
        drop(slice);
        tokio::task::yield_now().await;
        assert_eq!(used(), 0);
    }
}
