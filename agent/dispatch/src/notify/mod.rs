//! Notifications to chats and webhooks. `message` formats them, and the task in `crate::tasks::notify` decides when
//! one is due. This file sends the test messages.

pub(crate) mod message;
pub mod state;

use crate::host::Host;
use futures_util::future::{join, join_all};
use lictor_api::rpc::operator::TestedBlock;
use lictor_config::NotifyConfig;
use message::Message;
use state::Delivery;
use std::sync::Arc;

/// Sends a test message, and a heartbeat, for each of this server's blocks.
pub(crate) async fn test<H: Host>(host: &H) -> Vec<TestedBlock> {
    let blocks = Arc::clone(&host.state().notify.0.borrow());
    join_all(blocks.iter().map(|block| test_block(host, block))).await
}

async fn test_block<H: Host>(host: &H, block: &NotifyConfig) -> TestedBlock {
    let body = Message::new(host.facts(), block, &host.view().store, &[]).encode();
    let (message, heartbeat) = join(host.deliver(Delivery::Message(block, &body)), heartbeat(host, block)).await;
    TestedBlock {
        name: block.name.clone(),
        checksum: crc32c::crc32c(&lictor_api::rpc::encode(block)),
        failure: message.err().map(|error| error.to_string()).or(heartbeat),
    }
}

/// Requests the block's `heartbeat_url`, if it has one. Returns the description of a failure.
pub(crate) async fn heartbeat<H: Host>(host: &H, block: &NotifyConfig) -> Option<String> {
    let error = host.deliver(Delivery::Heartbeat(block, block.heartbeat_url.as_ref()?)).await.err()?;
    Some(format!("heartbeat_url: {error}"))
}
