//! A tonic channel whose endpoints follow a blocking query.

use crate::agent::Agent;
use std::collections::HashSet;
use std::time::Duration;
use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::SendError;
use tokio::time::sleep;
use tonic::transport::channel::Change;
use tonic::transport::{Channel, Endpoint};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const BACKOFF: Duration = Duration::from_secs(1);
/// Limits the rate of lookups while a service changes constantly.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(100);
/// The channel applies changes only when it has a call, so they queue up while it is idle.
const QUEUED_CHANGES: usize = 1024;

type Update = Change<String, Endpoint>;

/// Returns a channel that spreads calls over the healthy instances of `service`.
pub fn channel(agent: Agent, service: String) -> Channel {
    let (channel, updates) = Channel::balance_channel(QUEUED_CHANGES);
    tokio::spawn(watch(agent, service, updates));
    channel
}

/// Runs until the channel is dropped. While lookups fail, the channel keeps its instances.
#[expect(clippy::result_large_err, reason = "it returns once")]
async fn watch(agent: Agent, service: String, updates: Sender<Update>) -> Result<(), SendError<Update>> {
    let mut known = HashSet::<String>::new();
    let mut index = 0;
    while !updates.is_closed() {
        let healthy = match agent.healthy(&service, index).await {
            Ok(healthy) => healthy,
            Err(error) => {
                eprintln!("cannot look up {service}: {error:#}");
                index = 0;
                sleep(BACKOFF).await;
                continue;
            }
        };
        for url in healthy.urls.difference(&known) {
            match Endpoint::from_shared(url.clone()) {
                Ok(endpoint) => {
                    updates.send(Change::Insert(url.clone(), endpoint.connect_timeout(CONNECT_TIMEOUT))).await?;
                }
                Err(error) => eprintln!("ignoring {url}: {error}"),
            }
        }
        for url in known.difference(&healthy.urls) {
            updates.send(Change::Remove(url.clone())).await?;
        }
        known = healthy.urls;
        // An index can go backwards, for example if the cluster is rebuilt.
        index = if healthy.index < index { 0 } else { healthy.index };
        sleep(LOOKUP_INTERVAL).await;
    }
    Ok(())
}
