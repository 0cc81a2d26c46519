//! Runs the leader's work for ACLs (`tasks/acl.rs`).

use super::dispatch::Dispatcher;
use crate::tasks;
use std::sync::Arc;

/// Runs for ever.
pub async fn keep(dispatcher: Arc<Dispatcher>) {
    tasks::acl::run(&*dispatcher).await;
}
