//! Runs the ACL maintenance that only the leader does (`tasks/acl.rs`).

use crate::driver::dispatch::Dispatcher;
use lictor_dispatch::tasks;
use std::sync::Arc;

/// Does the leader's work for ACLs whenever this server leads. Runs for ever.
pub(crate) async fn keep(dispatcher: Arc<Dispatcher>) {
    tasks::acl::run(&*dispatcher).await;
}
