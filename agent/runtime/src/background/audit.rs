//! Tells a server's audit log which servers the cluster has.

use crate::driver::dispatch::Dispatcher;
use crate::os::clock;
use lictor_dispatch::host::StateMachine as _;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(5);

pub(crate) async fn follow_servers(dispatcher: Arc<Dispatcher>) {
    while let Some(audit) = dispatcher.audit.as_ref().filter(|audit| audit.is_searchable()) {
        audit.note_servers(&dispatcher.view());
        tokio::time::sleep(clock::now().until_tick(INTERVAL)).await;
    }
}
