//! A server's `notify` blocks, and the requests that its host sends for them.

use lictor_catalog::model::Secret;
use lictor_config::NotifyConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long a receiver may take.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The current `notify` blocks.
#[derive(Debug)]
pub struct Blocks(pub(crate) watch::Sender<Arc<[NotifyConfig]>>);

impl Blocks {
    pub(crate) fn new(blocks: &[NotifyConfig]) -> Self {
        Self(watch::Sender::new(blocks.into()))
    }

    /// Replaces the blocks. Equal ones interrupt no delivery.
    pub fn configure(&self, blocks: &[NotifyConfig]) {
        if **self.0.borrow() != *blocks {
            self.0.send_replace(blocks.into());
        }
    }
}

/// A request to an outside service.
#[derive(Clone, Copy, Debug)]
pub enum Delivery<'a> {
    /// A POST of this JSON document to the block's URL.
    Message(&'a NotifyConfig, &'a str),
    /// A GET of this URL.
    Heartbeat(&'a NotifyConfig, &'a Secret),
}

/// Why a delivery has failed. It contains neither the URL nor the response's body, which may repeat the URL.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DeliveryError {
    #[error("the receiver has responded with status {status}")]
    Status { status: u16, retry_after: Option<Duration> },
    #[error("the receiver has not responded: {0}")]
    Transport(String),
    #[error("the receiver cannot be reached: {0}")]
    NotSent(String),
}

impl DeliveryError {
    /// Whether the message has certainly not arrived. A receiver may fail after it has posted one.
    pub(crate) const fn is_refusal(&self) -> bool {
        matches!(self, Self::NotSent(_) | Self::Status { status: ..500 | 503, .. })
    }
}
