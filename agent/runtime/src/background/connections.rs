//! Closes a client agent's idle connections, which leaves the one to its home server.

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);

pub(crate) async fn close_idle(dispatcher: Arc<Dispatcher>) {
    loop {
        tokio::time::sleep(clock::now().until_tick(INTERVAL)).await;
        dispatcher.client.close_idle_connections(dispatcher.handle.local.load().members.len());
    }
}
