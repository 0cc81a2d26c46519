//! Serves `/follow`, the subscription of releases without `/subscribe/2`.

use super::subscription::ServerEnd;
use crate::body::BodyError;
use crate::body::channel::ChannelBody;
use crate::driver::dispatch::Dispatcher;
use crate::os::task;
use bytes::Bytes;
use hyper::body::Incoming;
use lictor_api::rpc::views::Duplex;
use lictor_api::rpc::{self, AskedToFollow, BEAT, News};
use lictor_dispatch::cache::views::{self, WATCHES_MAX};
use lictor_dispatch::host::Host as _;
use std::sync::Arc;
use tokio::task::JoinSet;

/// Streams changes to an agent until it disconnects.
pub(super) async fn serve(body: Incoming, dispatcher: &Arc<Dispatcher>) -> Result<ChannelBody, BodyError> {
    let (stream, token, response) = ServerEnd::accept(body).await?;
    task::spawn(send_changes(stream, Arc::from(token), Arc::clone(dispatcher)));
    Ok(response)
}

async fn send_changes(mut stream: impl Duplex<Bytes, AskedToFollow>, token: Arc<str>, dispatcher: Arc<Dispatcher>) {
    let mut waits: JoinSet<Option<Bytes>> = JoinSet::new();
    let mut ticks = tokio::time::interval(BEAT);
    loop {
        let message = tokio::select! {
            _ = ticks.tick() => heartbeat(&dispatcher),
            Some(changed) = waits.join_next() => match changed {
                Ok(Some(message)) => message,
                Ok(None) | Err(_) => return,
            },
            request = stream.receive() => {
                let Ok(request) = request else { return };
                if waits.len() >= WATCHES_MAX {
                    return;
                }
                let dispatcher = Arc::clone(&dispatcher);
                let token = Arc::clone(&token);
                waits.spawn(async move { views::next_follow_message(&*dispatcher, &request, &token).await });
                continue;
            }
        };
        if stream.send(message).await.is_err() {
            return;
        }
    }
}

/// Reports how stale this server's data may be.
fn heartbeat(dispatcher: &Dispatcher) -> Bytes {
    let view = dispatcher.view();
    let ms = if view.caught_up { view.age(dispatcher.now()).as_millis() } else { u128::MAX };
    let ms = u64::try_from(ms).unwrap_or(u64::MAX);
    rpc::write_news(&News::Heard { ms }, &[])
}
