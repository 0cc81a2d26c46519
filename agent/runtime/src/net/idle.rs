//! Closes connections without a request after a while, so that they do not count against the limits for ever.

use std::pin::Pin;
use std::time::Duration;

/// Serves a connection to its end, or gives it up when `has_request` is still false after `limit`. hyper has no such timeout
/// for HTTP/2, nor before it knows the version.
pub(crate) async fn unless_silent(mut serving: Pin<&mut impl Future>, has_request: impl Fn() -> bool, limit: Duration) {
    if tokio::time::timeout(limit, &mut serving).await.is_err() && has_request() {
        serving.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::future::pending;
    use std::pin::pin;

    #[tokio::test]
    async fn silence_is_given_up_and_a_conversation_is_not() {
        let short = Duration::from_millis(1);
        unless_silent(pin!(pending::<()>()), || false, short).await;
        let ended = Cell::new(false);
        let conversation = async {
            tokio::time::timeout(10 * short, pending::<()>()).await.ok();
            ended.set(true);
        };
        unless_silent(pin!(conversation), || true, short).await;
        assert!(ended.get(), "it went on past the limit");
    }
}
