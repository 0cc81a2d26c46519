//! Runs the leader's work for ACLs (`tasks/acl.rs`).

use crate::driver::dispatch::Dispatcher;
use lictor_api::tasks;
use std::sync::Arc;

/// Runs for ever.
pub async fn keep(dispatcher: Arc<Dispatcher>) {
    tasks::acl::run(&*dispatcher).await;
}
